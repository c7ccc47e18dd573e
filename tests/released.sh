#!/usr/bin/env bash
# Builds the released program from the git history into target/released/paxosd, for the tests of
# upgrades. Builds it once: a second run finds it there.
set -euo pipefail

released=6700370

cd "$(dirname "${BASH_SOURCE[0]}")/.."
program=$PWD/target/released/paxosd
if [ -x "$program" ] && [ "$(cat "$program.commit" 2>/dev/null)" = "$released" ]; then
    exit
fi
if ! git cat-file -e "$released^{commit}" 2>/dev/null; then
    printf 'tests/released.sh: commit %s is missing: fetch the whole history (git fetch --unshallow)\n' \
        "$released" >&2
    exit 1
fi
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$released" | tar -x -C "$source"
# In the same place as today's program, because most dependencies are the same.
target=${CARGO_TARGET_DIR:-$PWD/target}
(cd "$source" && CARGO_TARGET_DIR="$target" cargo build --locked --bin paxosd)
mkdir -p "$(dirname "$program")"
cp "$target/debug/paxosd" "$program"
printf '%s' "$released" > "$program.commit"
