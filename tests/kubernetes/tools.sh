#!/usr/bin/env bash
# Fetches the programs of Kubernetes from conda-forge into target/kubernetes, where they are missing.
# Prints the directory.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."
directory=${CARGO_TARGET_DIR:-target}/kubernetes
packages=(kubernetes-{client,node,server}"=1.34" "kubernetes-helm=4" cni-plugins coredns minikube "traefik=3.7")

command -v micromamba >/dev/null || {
    printf 'tests/kubernetes/tools.sh: micromamba is missing\n' >&2
    exit 1
}
if [[ $(cat "$directory/packages" 2>/dev/null) != "${packages[*]}" ]]; then
    rm -rf -- "$directory"
    micromamba create --yes --quiet --prefix "$directory" --channel conda-forge \
        "${packages[@]}" >&2
    printf '%s\n' "${packages[*]}" >"$directory/packages"
fi
cd -- "$directory"
pwd
