#!/usr/bin/env bash
# Builds released programs from the git history, for the tests of upgrades. It keeps them in the
# user's cache, so each is built once for all clones, and links them to target/released/COMMIT/paxosd.
#
#   tests/support/released.sh [COMMIT...]      without a commit, the last release
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/paxosd/released
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT

# build COMMIT: puts its program into the cache.
build() {
    tests/support/cargo-at.sh "$1" "$source" build --bin paxosd
    install -D "$source/target/debug/paxosd" "$cache/$1/paxosd.$$"
    mv "$cache/$1/paxosd"{".$$",}
}

(($# > 0)) || set -- 0ac8c190
for released in "$@"; do
    [[ -x $cache/$released/paxosd ]] || build "$released"
    mkdir -p "target/released/$released"
    ln -sf "$cache/$released/paxosd" "target/released/$released/"
done
