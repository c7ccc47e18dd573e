#!/usr/bin/env bash
# Builds each released program from the git history into target/released/COMMIT/paxosd, for the tests
# of upgrades. It builds each one only once.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source=$(mktemp -d)
# They share the dependencies of today's program, but must not replace the program.
export CARGO_BUILD_BUILD_DIR=${CARGO_TARGET_DIR:-$PWD/target} CARGO_TARGET_DIR=$source/target
units=16
trap 'rm -rf "$source"' EXIT

for released in 6700370 d7d1685; do
    units=$((units + 1))
    program=target/released/$released/paxosd
    [ ! -x "$program" ] || continue
    if ! git cat-file -e "$released^{commit}" 2>/dev/null; then
        printf 'tests/released.sh: commit %s is missing; git fetch --unshallow brings it\n' \
            "$released" >&2
        exit 1
    fi
    git archive --prefix="$released/" "$released" | tar -x -C "$source"
    # All these crates have one name and version. Cargo keeps them apart only if a setting differs.
    # With `--test`, the dependencies have the same features as in `cargo test`.
    cargo build --locked --manifest-path "$source/$released/Cargo.toml" --workspace \
        --bin paxosd --test tidy \
        --config "profile.dev.package.paxosd.codegen-units=$units" \
        --config=profile.dev.package.{paxosd,sim}.opt-level=0
    install -D "$source/target/debug/paxosd" "$program"
done
