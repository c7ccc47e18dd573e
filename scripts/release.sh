#!/usr/bin/env bash
# Makes the files of a release for this machine's architecture in dist/release: the Debian package,
# the archive, the image, and their checksums. dist/notes.md gets this version's part of the
# changelog. It publishes nothing.
#
#   scripts/release.sh TAG                  needs Docker, and what `scripts/package.sh --help` names
#   scripts/release.sh --in-container TAG   compiles with scripts/package-in-container.sh instead
#   scripts/release.sh --describe TAG       only writes the checksums and the notes again, after the
#                                           files of another architecture were added to dist/release
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

# shellcheck source=scripts/lib/release.sh
source scripts/lib/release.sh

option=
if [[ ${1:-} == --in-container || ${1:-} == --describe ]]; then
    option=$1
    shift
fi
check_tag "$*" || exit 2
version=$(source_version)

# build SCRIPT: builds the packages with this script, and the image from the Debian package.
build() {
    local architecture package image_file=paxosd-$version-image
    architecture=$(dpkg --print-architecture)
    rm -rf dist/release
    "$1"
    mkdir dist/release
    # GitHub replaces a tilde in the name of a file, and SHA256SUMS would then name a missing file.
    package=dist/release/paxosd_${version}_$architecture.deb
    mv "dist/paxosd_${version/-/\~}_$architecture.deb" "$package"
    mv dist/paxosd-"$version"-linux-*.tar.gz dist/release/

    # The image takes the program of the package. Left there, it would get into later images too.
    work=$(mktemp -d)
    trap 'rm -rf -- "$work" dist/{paxosd,THIRD-PARTY-NOTICES}' EXIT
    dpkg-deb --extract "$package" "$work"
    scripts/strip.sh "$work/usr/bin/paxosd" dist/paxosd
    cp "$work/usr/share/doc/paxosd/THIRD-PARTY-NOTICES" dist/
    # With attestations, the image would be a manifest list, which cannot be part of another list.
    BUILDX_NO_DEFAULT_ATTESTATIONS=1 docker build --tag "paxos-node:$version" .
    docker run --rm --network none "paxos-node:$version" --version
    [[ $architecture == amd64 ]] || image_file+=-$architecture
    docker save "paxos-node:$version" | gzip -n >"dist/release/$image_file.tar.gz"
}

describe() {
    local file
    (cd dist/release && sha256sum paxosd* >SHA256SUMS)
    {
        awk -v version="$version" '/^## / { is_it = $2 == version; next } is_it' CHANGELOG.md
        printf 'To use the image with Compose or the manifests, load the file for your machine:\n\n'
        for file in dist/release/paxosd-"$version"-image*.tar.gz; do
            [[ $file =~ -image-(.*)\.tar\.gz$ ]] || true
            printf '    docker load --input %s    # %s\n' "${file##*/}" "${BASH_REMATCH[1]:-amd64}"
        done
        printf '    docker tag paxos-node:%s paxos-node:latest\n' "$version"
    } >dist/notes.md
}

case $option in
    '') build scripts/package.sh ;;
    --in-container) build scripts/package-in-container.sh ;;
esac
describe
