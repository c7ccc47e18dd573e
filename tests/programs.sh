#!/usr/bin/env bash
# Runs Vault, Traefik and CoreDNS on `paxosd etcd`; see python/programs.py. They come from
# conda-forge into target/programs, and get a loopback network of their own. Needs root.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd)
prefix=$root/target/programs
[[ -x $prefix/bin/vault ]] ||
    micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge vault traefik coredns
PAXOSD_BIN=$("$root/tests/support/built.sh")
export PAXOSD_BIN PATH=$PATH:$prefix/bin PYTHONDONTWRITEBYTECODE=1
exec unshare --net --pid --fork --kill-child --mount-proc -- \
    sh -c 'ip link set lo up && exec python3 "$@"' - "$root/tests/python/programs.py"
