#!/usr/bin/env bash
# Tests the image of a release, and publishing it: builds the image with the real Docker, and pushes
# two architectures and the chart to a real registry on the loopback, with a password. A small C
# program stands in for paxosd. Needs Docker, root, and Debian's package repository.
#
#   tests/package/publish.sh      HELM: another Helm than that of tests/kubernetes/tools.sh
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."
export ROOT=$PWD
# shellcheck source=tests/scripts/release.bash
source tests/scripts/release.bash

helm=${HELM:-$(tests/kubernetes/tools.sh)/bin/helm}
tests/containers/base.sh
work=$(mktemp -d)
host=127.0.0.71:5000
repository=$host/team/paxos-node
version=0.0.1-rc.1
server=

clean_up() {
    [[ -z $server ]] || kill "$server"
    docker image rm "paxos-node:$version" "$repository:$version"{,-amd64,-arm64} &>/dev/null || true
    rm -rf -- "$work"
}
trap clean_up EXIT

fail() {
    printf 'publish: FAILED: %s\n' "$1" >&2
    exit 1
}

# Unpacks the registry instead of installing it, because the package would start a service.
start_registry() {
    apt-cache show docker-registry &>/dev/null || apt-get update -q
    (cd "$work" && apt-get download -q docker-registry)
    dpkg-deb --extract "$work"/docker-registry_*.deb "$work/registry"
    # shellcheck disable=SC2016 # This is the bcrypt hash of the password "test-secret".
    printf 'tester:%s\n' '$2b$04$abcdefghijklmnopqrstuuJWEtnDvZqoBF8SQxzfeB.9m.INtpuwK' >"$work/users"
    cat >"$work/registry.yaml" <<YAML
version: 0.1
storage: {filesystem: {rootdirectory: $work/storage}}
http: {addr: "$host"}
auth: {htpasswd: {realm: test, path: $work/users}}
YAML
    "$work/registry/usr/bin/docker-registry" serve "$work/registry.yaml" &>"$work/registry.log" &
    server=$!
    curl --noproxy '*' --retry 20 --retry-delay 1 --retry-connrefused "http://$host/v2/" &>/dev/null ||
        fail "the registry does not start: $(<"$work/registry.log")"
}

# expect_notices IMAGE
expect_notices() {
    local container files
    container=$(docker create "$1" none)
    files=$(docker cp "$container:/usr/share/doc/paxosd" - | tar -xO) || true
    docker rm "$container" >/dev/null
    [[ $files == *'The paxosd authors'* && $files == *$'\nimbl '* ]] || fail "$1 lacks the notices"
}

# write_image ARCHITECTURE FILE: writes what `docker save` would on a machine of that architecture.
# The image has no program. Docker 20.10 cannot import an image for another architecture.
write_image() {
    local directory=$work/image digest
    mkdir "$directory"
    tar -cf "$directory/layer.tar" LICENSE
    read -r digest _ < <(sha256sum "$directory/layer.tar")
    jq -n --arg architecture "$1" --arg layer "sha256:$digest" >"$directory/config.json" \
        '{$architecture, os: "linux", config: {}, rootfs: {type: "layers", diff_ids: [$layer]}}'
    jq -n --arg name "paxos-node:$version" >"$directory/manifest.json" \
        '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]'
    tar -C "$directory" -czf "$2" manifest.json config.json layer.tar
}

start_registry
export DOCKER_CONFIG=$work/docker HELM_CONFIG_HOME=$work/helm HELM_CACHE_HOME=$work/helm
in_a_copy "$work"
with_small_program "$version"
# `docker manifest push` never uses TLS on the loopback, so this registry has none. These wrappers add
# the options that Docker and Helm then need.
DOCKER=$(command -v docker)
export DOCKER HELM=$helm
fake docker <<'SCRIPT'
[[ $1 != manifest || $2 == rm ]] || set -- "$@" --insecure
exec "$DOCKER" "$@"
SCRIPT
fake helm <<'SCRIPT'
[[ $1 != registry && $* != *oci://* ]] || set -- "$@" --plain-http
exec "$HELM" "$@"
SCRIPT
hash -r
fake gh </dev/null
sed -i 's/^ARG RUST_IMAGE=.*/ARG RUST_IMAGE=paxosd-test-debian/
    s/^ARG RUNTIME_IMAGE=.*/ARG RUNTIME_IMAGE=paxosd-test-bare/' Dockerfile

scripts/release.sh "v$version"
expect_notices "paxos-node:$version"

other=arm64 file=paxosd-$version-image-arm64.tar.gz
[[ $(dpkg --print-architecture) == amd64 ]] || other=amd64 file=paxosd-$version-image.tar.gz
write_image "$other" "dist/release/$file"

export REGISTRY=$host/team REGISTRY_USER=tester
! REGISTRY_PASSWORD=wrong .ci/release publish "v$version" || fail 'a wrong password is accepted'
! grep '^gh ' "$CALLS" || fail 'there is a draft although nothing was pushed'
REGISTRY_PASSWORD=test-secret .ci/release publish "v$version"
grep '^gh release create ' "$CALLS"
# A job that failed halfway is run again.
scripts/publish.sh "v$version" "$REGISTRY"

platforms=$(docker manifest inspect "$repository:$version" | jq -r '.manifests[].platform.architecture')
[[ $(sort <<<"$platforms" | xargs) == 'amd64 arm64' ]] || fail "the manifest is for: $platforms"

# The commands in the notes of the release fetch what was pushed.
docker image rm "paxos-node:$version" "$repository:$version"-{amd64,arm64}
bash -ec "$(grep '^    docker pull ' dist/notes.md)"
[[ $(docker run --rm --network none "$repository:$version" --version) == small ]] ||
    fail "the registry's image does not run"
expect_notices "$repository:$version"
objects=$(bash -ec "$(sed -n 's/^    helm install /helm template --kube-version 1.29.0 /p' dist/notes.md)")
images=$(grep -o 'image: ".*"' <<<"$objects" | sort -u)
[[ $images == "image: \"$repository:$version\"" ]] || fail "the chart uses: $images"
printf 'publish: the registry has both architectures and the chart\n'
