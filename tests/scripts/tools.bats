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

# with_promtool_in PACKAGE: imitates a Debian in which this package has promtool. The package
# prometheus exists in every Debian.
with_promtool_in() {
    ! command -v promtool || skip 'promtool is installed, so nothing would be fetched'
    export OWNER=$1
    fake apt-cache <<'SCRIPT'
[[ ${*: -1} == "$OWNER" ]] && echo "Package: $OWNER"
SCRIPT
    fake apt-get <<'SCRIPT'
[[ $1 == download ]] || exit 0
package=${*: -1}
[[ $package == prometheus || $package == "$OWNER" ]]
mkdir -p root/{DEBIAN,usr/bin}
printf '%s\n' "Package: $package" 'Version: 1' 'Architecture: all' >root/DEBIAN/control
[[ $package != "$OWNER" ]] || install /bin/true root/usr/bin/promtool
dpkg-deb --build root "$package.deb" 2>/dev/null
SCRIPT
}

@test "promtool.sh finds promtool in the package prometheus of Debian 12" {
    with_promtool_in prometheus
    "$("$ROOT/tests/manifests/promtool.sh")"
}

@test "promtool.sh finds promtool in the package promtool of Debian 13" {
    with_promtool_in promtool
    "$("$ROOT/tests/manifests/promtool.sh")"
}
