#!/usr/bin/env bats
# Tests the scripts that fetch tools for other tests, on systems that this machine only imitates.

setup() {
    export CARGO_TARGET_DIR=$BATS_TEST_TMPDIR/target
    tools=$CARGO_TARGET_DIR/manifests
    mkdir -p "$BATS_TEST_TMPDIR/bin" "$tools"
    PATH=$BATS_TEST_TMPDIR/bin:$PATH
}

# fake COMMAND: replaces the command with the script on the standard input.
fake() {
    { printf '#!/usr/bin/env bash\nset -eu\n' && cat; } >"$BATS_TEST_TMPDIR/bin/$1"
    chmod +x "$BATS_TEST_TMPDIR/bin/$1"
}

@test "on arm64, tools.sh accepts the kubectl that it has asked for" {
    fake uname <<<'echo Linux aarch64'
    mkdir "$tools/venv"
    touch "$tools/venv/complete"
    for version in 1.21 1.37; do
        run "$ROOT/tests/manifests/tools.sh"
        [[ $status -eq 1 && $output == *"$tools/kubectl-$version" ]]
        install /bin/true "$tools/kubectl-$version"
    done
    [[ $("$ROOT/tests/manifests/tools.sh") == "$tools" ]]
}
