#!/usr/bin/env bash
# Builds two images without an image registry, and prints their ids, one on each line:
#   paxosd-test-etcd     the etcd on the PATH, laid out like the official image of etcd
#   paxosd-test-as-etcd  the target `etcd` of the Dockerfile, with the tools of the first image
#
#   etcd-images.sh PAXOSD
set -euo pipefail

program=$(realpath -- "$1")
cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."
tests/containers/base.sh >&2
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
mkdir -p "$work"/{etcd/bin,paxosd/dist}

tools=$(dirname -- "$(command -v etcd)")
cp -- "$tools"/{etcd,etcdctl} "$work/etcd/bin"
[[ ! -e $tools/etcdutl ]] || cp -- "$tools/etcdutl" "$work/etcd/bin"
cat >"$work/etcd/Dockerfile" <<'DOCKERFILE'
FROM paxosd-test-bare
COPY bin/ /usr/local/bin/
WORKDIR /var/etcd
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
DOCKERFILE
etcd_image=$(docker build --quiet --label paxosd-test --tag paxosd-test-etcd "$work/etcd")
printf '%s\n' "$etcd_image"

cp Dockerfile .dockerignore "$work/paxosd"
strip -o "$work/paxosd/dist/paxosd" "$program"
docker build --quiet --label paxosd-test --tag paxosd-test-as-etcd --target etcd \
    --build-arg "ETCD_IMAGE=$etcd_image" --build-arg RUST_IMAGE=paxosd-test-debian \
    --build-arg RUNTIME_IMAGE=paxosd-test-bare "$work/paxosd"
