#!/usr/bin/env bash
# Builds each released program from the git history into target/released/COMMIT/paxosd, for the tests
# of upgrades. It builds each one only once.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
# The same directory as for today's program, because most dependencies are the same.
target=${CARGO_TARGET_DIR:-$PWD/target}
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT

for released in 6700370 d7d1685; do
    program=target/released/$released/paxosd
    [ ! -x "$program" ] || continue
    if ! git cat-file -e "$released^{commit}" 2>/dev/null; then
        printf 'tests/released.sh: commit %s is missing; git fetch --unshallow brings it\n' \
            "$released" >&2
        exit 1
    fi
    git archive --prefix="$released/" "$released" | tar -x -C "$source"
    (cd "$source/$released" && CARGO_TARGET_DIR="$target" cargo build --locked --bin paxosd)
    install -D "$target/debug/paxosd" "$program"
done
