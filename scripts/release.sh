#!/usr/bin/env bash
# Makes the files of a release in dist/release: the Debian package, the archive, the image, and
# their checksums. dist/notes.md gets this version's part of the changelog. It publishes nothing.
#
#   scripts/release.sh TAG      needs Docker, and what `scripts/package.sh --help` names
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

version=$(sed -n '/^version = "/{s///;s/".*//p;q}' Cargo.toml)
if [[ $* != "v$version" ]]; then
    printf 'release.sh: Cargo.toml has version %s; run scripts/release.sh v%s\n' "$version"{,} >&2
    exit 2
fi

rm -rf dist/release
scripts/package.sh
mkdir dist/release
architecture=$(dpkg --print-architecture)
# GitHub replaces a tilde in the name of a file, and SHA256SUMS would then name a missing file.
mv "dist/paxosd_${version/-/\~}_$architecture.deb" "dist/release/paxosd_${version}_$architecture.deb"
mv dist/paxosd-"$version"-linux-*.tar.gz dist/release/

# The image takes the program of the package. Left there, it would get into later images too.
work=$(mktemp -d)
trap 'rm -rf -- "$work" dist/{paxosd,THIRD-PARTY-NOTICES}' EXIT
dpkg-deb --extract dist/release/*.deb "$work"
scripts/strip.sh "$work/usr/bin/paxosd" dist/paxosd
cp "$work/usr/share/doc/paxosd/THIRD-PARTY-NOTICES" dist/
docker build --tag "paxos-node:$version" .
docker save "paxos-node:$version" | gzip -n >"dist/release/paxosd-$version-image.tar.gz"

(cd dist/release && sha256sum paxosd* >SHA256SUMS)
awk -v version="$version" '/^## / { is_it = $2 == version; next } is_it' CHANGELOG.md >dist/notes.md
cat >>dist/notes.md <<TEXT
To use the image with Compose or the manifests:

    docker load --input paxosd-$version-image.tar.gz
    docker tag paxos-node:$version paxos-node:latest
TEXT
