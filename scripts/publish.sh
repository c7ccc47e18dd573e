#!/usr/bin/env bash
# Pushes the images in dist/release and the Helm chart to a registry. scripts/release.sh makes the
# images. It needs Docker and Helm, after `docker login` if the registry requires it.
#
#   scripts/publish.sh TAG REGISTRY     REGISTRY is HOST or HOST/PATH
#
# REGISTRY/paxos-node:VERSION is one manifest for all architectures, and the chart in
# oci://REGISTRY/charts/paxosd uses that image by default.
set -euo pipefail

usage() { sed -n '2,8s/^# \?//p' "${BASH_SOURCE[0]}"; }

fail() {
    printf 'publish.sh: %s\n' "$1" >&2
    exit 1
}

if [[ $* == -h || $* == --help ]]; then
    usage
    exit
elif (($# != 2)); then
    usage >&2
    exit 2
fi

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

# shellcheck source=scripts/lib/release.sh
source scripts/lib/release.sh

check_tag "$1"
version=$(source_version)
# Docker would take a first part that does not look like a host for an account of its default
# registry, and Helm would not.
registry=${2%/}
[[ $registry =~ ^[a-z0-9.-]+(\.[a-z0-9-]+|:[0-9]+)(/[a-z0-9._-]+)*$ ]] ||
    fail "give the registry as HOST or HOST/PATH, in lower case and without a scheme: $2"
repository=$registry/paxos-node
files=(dist/release/paxosd-"$version"-image*.tar.gz)
[[ -f ${files[0]} ]] || fail "dist/release has no image of $version; scripts/release.sh makes one"

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT

# The chart is packaged first, so that an error in the chart publishes nothing.
cp -r k8s/chart "$work/paxosd"
cp LICENSE "$work/paxosd/"
sed -i "s|^image: {repository: paxos-node, tag: latest}$|image: {repository: $repository, tag: \"$version\"}|" \
    "$work/paxosd/templates/_helpers.tpl"
sed -i "s|# repository: paxos-node$|# repository: $repository|; s|# tag: latest$|# tag: $version|" \
    "$work/paxosd/values.yaml"
helm package "$work/paxosd" --version "$version" --app-version "$version" --destination "$work"
chart=$work/paxosd-$version.tgz
objects=$(helm template paxos "$chart" --kube-version 1.29.0)
[[ $objects == *"image: \"$repository:$version\""* ]] || fail "cannot set the chart's default image"

# Every file has an image of the same name, so each image gets its own tag before the next is loaded.
images=()
for file in "${files[@]}"; do
    docker load --input "$file"
    image=$repository:$version-$(docker image inspect --format '{{.Architecture}}' "paxos-node:$version")
    [[ " ${images[*]} " != *" $image "* ]] || fail "$file has the architecture of another file"
    docker tag "paxos-node:$version" "$image"
    images+=("$image")
done
for image in "${images[@]}"; do
    docker push "$image"
done
# An interrupted run leaves its unfinished manifest on this machine.
docker manifest rm "$repository:$version" 2>/dev/null || true
docker manifest create "$repository:$version" "${images[@]}"
docker manifest push --purge "$repository:$version"

helm push "$chart" "oci://$registry/charts"
