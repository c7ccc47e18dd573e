#!/usr/bin/env bats
# Tests the scripts that build the files of a release. Nothing is compiled with Cargo: a small C
# program stands in for paxosd. tests/package tests the real package, and publishing to a registry.

setup() {
    # The space is there because the scripts must work in such a path.
    export COPY="$BATS_TEST_TMPDIR/a copy" CALLS=$BATS_TEST_TMPDIR/calls
    mkdir -p "$COPY" "$BATS_TEST_TMPDIR/bin"
    cp -r "$ROOT"/{.ci,scripts,packaging,config,k8s,Cargo.toml,CHANGELOG.md,LICENSE} "$COPY/"
    PATH=$BATS_TEST_TMPDIR/bin:$PATH
    unset CARGO_TARGET_DIR CARGO_ENCODED_RUSTFLAGS
    cd "$COPY" || return
}

# fake COMMAND: replaces the command with the script on the standard input. $CALLS records its calls.
fake() {
    # shellcheck disable=SC2016 # The script expands these.
    printf '%s\n' '#!/usr/bin/env bash' 'set -eu' 'echo "${0##*/} $*" >>"$CALLS"' "$(cat)" \
        >"$BATS_TEST_TMPDIR/bin/$1"
    chmod +x "$BATS_TEST_TMPDIR/bin/$1"
}

@test "optimize.sh passes a path with a space to the compiler as one flag" {
    install -D /bin/true sysroot/lib/rustlib/host/bin/llvm-profdata
    fake rustc <<'SCRIPT'
if [[ $1 == -vV ]]; then echo 'host: host'; else echo "$COPY/sysroot"; fi
SCRIPT
    # It splits the flags as Cargo does, and then ends the build.
    fake cargo <<'SCRIPT'
if [[ -v CARGO_ENCODED_RUSTFLAGS ]]; then
    tr '\037' '\n' <<<"$CARGO_ENCODED_RUSTFLAGS"
else
    printf '%s\n' $RUSTFLAGS
fi >flags
exit 1
SCRIPT
    counts=-Cprofile-generate=$COPY/target/counting/counts
    RUSTFLAGS=' -C  target-cpu=native' run scripts/optimize.sh
    diff flags <(printf '%s\n' -C target-cpu=native "$counts")
    RUSTFLAGS='' run scripts/optimize.sh
    diff flags <(printf '%s\n' "$counts")
}
