#!/usr/bin/env bash
# Runs the quick tests: the units, the simulator's seeds, the manual, and the
# end-to-end tests in tests/e2e/quick.txt. They use the build of run.sh --quick.
#
#   scripts/test.sh             the quick tests
#   scripts/test.sh --rest      all other tests of `cargo test --workspace`
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
mapfile -t quick < <(grep -oE '^[a-z0-9_:]+' tests/e2e/quick.txt)
# The unit tests of these belong to the rest.
tools=(compare costs fuzz sim testkit)

cargo_test() { cargo test --locked "$@"; }

run_quick() {
    local packages=(--workspace "${tools[@]/#/--exclude=}") unknown
    local targets=(--lib --test={cli,manual})
    cargo_test "${packages[@]}" "${targets[@]}" --test e2e --no-run
    unknown=$(comm -23 <(printf '%s: test\n' "${quick[@]}" | sort) \
        <(cargo_test --quiet --test e2e -- --list --format terse | sort))
    if [[ -n $unknown ]]; then
        printf 'tests/e2e/quick.txt names tests that do not exist:\n%s\n' "$unknown" >&2
        exit 1
    fi
    cargo_test "${packages[@]}" "${targets[@]}"
    cargo_test --package={sim,tidy} --test '*'
    cargo_test --test e2e -- --exact "${quick[@]}"
    printf 'The quick tests have passed. scripts/test.sh --rest runs the others.\n'
}

# The pattern repeats some short programs, but cannot miss a new one.
run_rest() {
    cargo_test "${tools[@]/#/--package=}" --lib
    cargo_test --workspace --bins
    cargo_test --workspace --doc
    cargo_test --workspace --exclude={sim,tidy} --test '*' -- --exact "${quick[@]/#/--skip=}"
}

case $* in
    '') run_quick ;;
    --rest) run_rest ;;
    -h | --help) sed -n '2,/^set/s/^# \?//p' scripts/test.sh ;;
    *)
        printf 'Usage: scripts/test.sh [--rest]\n' >&2
        exit 2
        ;;
esac
