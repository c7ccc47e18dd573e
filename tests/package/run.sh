#!/usr/bin/env bash
# Installs the package of dist/ on clean containers with systemd, and uses their clusters by the
# commands of the documents. If dist/ has the archive, it also runs its static program in an empty
# container. Needs Docker, root, and what scripts/package.sh has built.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."

# shellcheck source=scripts/lib/release.sh
source scripts/lib/release.sh
# shellcheck source=tests/scripts/blocks.bash
source tests/scripts/blocks.bash
# shellcheck source=tests/package/hosts.bash
source tests/package/hosts.bash
pages=(docs/operate/{install,nodes,members,backup,archive,docker,security,upgrades}.md)
image=${IMAGE:-paxosd-test-debian}
tag=paxosd-package-$$
work=$(mktemp -d)
addresses=
# A change of the configuration, which an upgrade must not undo.
own_setting='events: {ring: 5000}'

version=$(source_version)
package=dist/paxosd_${version}_$(dpkg --print-architecture).deb
[[ -f $package ]] || fail "$package is missing; scripts/package.sh deb builds it"
install="sudo apt install ./paxosd_${version}_amd64.deb"
trap clean_up EXIT

docker network create "$tag" >/dev/null
docker build --quiet --tag "$tag:systemd" - >/dev/null <<DOCKERFILE
FROM $image
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive \\
    apt-get install -qy --no-install-recommends curl etcd-client iproute2 iptables sudo systemd ufw
DOCKERFILE

# shellcheck source=tests/package/machines.bash
source tests/package/machines.bash
remove_hosts
# shellcheck source=tests/package/nodes.bash
source tests/package/nodes.bash

for page in "${pages[@]}"; do
    blocks "$page" | tr -d '\036' | sed -nE 's/ +#.*//; /^(sudo|journalctl) /p'
done >"$work/shown"
! grep -vxFf <(sed -E 's/ +#.*//' "$work/ran") "$work/shown" ||
    fail "the documents show these commands, and this test does not run them"
