#!/usr/bin/env bash
# Runs cargo on a released commit, with the libraries that today's build has compiled.
#
#   tests/support/cargo-at.sh COMMIT FOLDER ARG...      the results go into FOLDER/target
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
commit=$1 folder=$2
manifest=$folder/$commit/Cargo.toml

if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    printf 'commit %s is missing; git fetch --unshallow brings it\n' "$commit" >&2
    exit 1
fi
git archive --prefix="$commit/" "$commit" | tar -x -C "$folder"
sed -i '/^\[profile\./,$d' "$manifest"
sed -n '/^\[profile\./,$p' Cargo.toml >>"$manifest"
mapfile -t packages < <(sed -n 's/^name = "\(paxosd.*\)"$/\1/p' "$folder/$commit/Cargo.lock")
# Today's lock file gives the release the same versions of the libraries, where its manifest allows
# them. The releases held object_store back only to support an older Rust.
cp Cargo.lock "$folder/$commit/"
sed -i '/^object_store = /s/"=/"/' "$manifest"
# Releases before object_store have too few of today's libraries to share their features.
if grep -q '^object_store' "$manifest"; then
    # Today's crate `features` replaces the release's own, which would choose other features.
    features="features = { path = '$PWD/crates/features' }"
    if [[ -d $folder/$commit/crates/features ]]; then
        rm -r "${folder:?}/$commit/crates/features"
        sed -i "s|^features = { path = .*|$features|" "$manifest"
    fi
    sed -i "/^\[dependencies\]/a $features" "$manifest"
fi
# The crates of several releases have the same names and versions. Cargo keeps them apart only if a
# setting differs.
options=()
for package in "${packages[@]}"; do
    options+=(--config=profile.dev.package."$package".{opt-level=0,codegen-units=$((16#${commit:0:2}))})
done
export CARGO_BUILD_BUILD_DIR=${CARGO_TARGET_DIR:-$PWD/target} CARGO_TARGET_DIR=$folder/target
CARGO_INCREMENTAL=0 cargo "${@:3}" --manifest-path "$manifest" "${options[@]}"
