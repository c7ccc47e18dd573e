#!/usr/bin/env bash
# Builds released programs from the git history, for the tests of upgrades. It keeps them in the
# user's cache, so each is built once for all clones, and links them to target/released/COMMIT/paxosd.
#
#   tests/released.sh [COMMIT...]      without a commit, all releases
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/paxosd/released
source=$(mktemp -d)
# They share the dependencies of today's program, but must not replace the program.
export CARGO_BUILD_BUILD_DIR=${CARGO_TARGET_DIR:-$PWD/target} CARGO_TARGET_DIR=$source/target
trap 'rm -rf "$source"' EXIT

# build COMMIT: puts its program into the cache.
build() {
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        printf 'tests/released.sh: commit %s is missing; git fetch --unshallow brings it\n' "$1" >&2
        exit 1
    fi
    git archive --prefix="$1/" "$1" | tar -x -C "$source"
    sed -i '/^\[profile\./,$d' "$source/$1/Cargo.toml"
    sed -n '/^\[profile\./,$p' Cargo.toml >>"$source/$1/Cargo.toml"
    # The crates of all releases have the same names and versions. Cargo keeps them apart only if a
    # setting differs. With `--test`, the dependencies have the same features as in `cargo test`.
    CARGO_INCREMENTAL=0 cargo build --locked --manifest-path "$source/$1/Cargo.toml" --workspace \
        --bin paxosd --test tidy \
        --config=profile.dev.package.{paxosd,paxosd-core,sim}.{opt-level=0,codegen-units=$((16#${1:0:2}))}
    install -D "$source/target/debug/paxosd" "$cache/$1/paxosd.$$"
    mv "$cache/$1/paxosd"{".$$",}
}

(($# > 0)) || set -- 6700370 d7d1685 29557ec 30bc9f6
for released in "$@"; do
    [[ -x $cache/$released/paxosd ]] || build "$released"
    mkdir -p "target/released/$released"
    ln -sf "$cache/$released/paxosd" "target/released/$released/"
done
