#!/usr/bin/env bash
# Installs the package of dist/ on three clean containers with systemd, and uses their cluster by
# the commands of the documents. If dist/ has the archive, it also runs its static program in an
# empty container. Needs Docker, root, and what scripts/package.sh has built.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."

# shellcheck source=tests/scripts/blocks.bash
source tests/scripts/blocks.bash
pages=(docs/operate/{install,members,backup,docker,security,upgrades}.md)
image=${IMAGE:-paxosd-test-debian}
tag=paxosd-package-$$
machines=(machine1 machine2 machine3)
work=$(mktemp -d)
# For a machine that others use as well. It is also the change that an upgrade must not undo.
patience='election: {heartbeat_ms: 300, timeout_ms: 3000}'

say() { printf 'package: %s\n' "$1"; }

fail() {
    printf 'package: FAILED: %s\n' "$1" >&2
    exit 1
}

clean_up() {
    local result=$? containers
    if ((result != 0)); then
        for machine in "${machines[@]}"; do
            docker exec "$tag-$machine" journalctl --no-pager --lines 10 --unit 'paxosd@*' || true
        done >&2
    fi
    mapfile -t containers < <(docker ps --all --quiet --filter "label=paxosd-test=$tag")
    ((${#containers[@]} == 0)) || docker rm --force --volumes "${containers[@]}" >/dev/null
    docker network rm "$tag" >/dev/null || true
    docker image rm --force "$tag" "$tag:systemd" >/dev/null 2>&1 || true
    rm -rf -- "$work"
}

# on MACHINE COMMAND: runs a command of the shell there.
on() {
    docker exec --interactive --env PAXOSD_CONFIG=/etc/paxosd/cluster.yaml --workdir /root \
        "$tag-$1" bash -euo pipefail -c "$2"
}

is_shown() {
    grep -qF -- "$1" "${pages[@]}" || fail "no page shows this command: $1"
    printf '%s\n' "$1" >>"$work/ran"
}

# as_shown MACHINE COMMAND: runs a command of the documents there, with the addresses of these
# machines.
as_shown() {
    is_shown "$2"
    on "$1" "$(sed "$addresses" <<<"$2")"
}

# on_each COMMAND: on each machine, where the document shows it for the first.
on_each() {
    local number
    is_shown "$1"
    for number in 1 2 3; do
        on "machine$number" "${1//\}1/\}$number}"
    done
}

# by_apt MACHINE COMMAND: the same for apt, which says much; all of it is shown when it fails.
by_apt() {
    local output
    output=$(as_shown "$1" "$2" 2>&1) || fail "$2: $output"
    printf '%s\n' "$output"
}

# soon COMMAND...: repeats it until it succeeds, and prints what it printed then.
soon() {
    local deadline=$((SECONDS + 120)) output
    until output=$("$@" 2>&1); do
        ((SECONDS < deadline)) || fail "this does not succeed: ${*}: $output"
        sleep 0.2
    done
    printf '%s\n' "$output"
}

# is_well MACHINE: whether all twelve nodes are, as the page says.
is_well() {
    as_shown "$1" 'paxosd status' | grep '12 of 12 nodes'
}

# expect TEXT OUTPUT
expect() {
    [[ $2 == *"$1"* ]] || fail "\"$1\" is not in: $2"
}

version=$(sed -n '/^version = "/{s///;s/".*//p;q}' Cargo.toml)
package=dist/paxosd_${version}_$(dpkg --print-architecture).deb
[[ -f $package ]] || fail "$package is missing; scripts/package.sh deb builds it"
install="sudo apt install ./paxosd_${version}_amd64.deb"
trap clean_up EXIT

# copy PACKAGE MACHINE: by the name that the page gives it.
copy() { docker cp "$1" "$tag-$2:/root/${install##*/}"; }

docker network create "$tag" >/dev/null
docker build --quiet --tag "$tag:systemd" - >/dev/null <<DOCKERFILE
FROM $image
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive \\
    apt-get install -qy --no-install-recommends iptables sudo systemd ufw
DOCKERFILE
addresses=
for machine in "${machines[@]}"; do
    # What systemd needs in a container. It makes control groups, but sees only its own.
    docker run --detach --label "paxosd-test=$tag" --name "$tag-$machine" --hostname "$machine" \
        --network "$tag" --network-alias "$machine" --env container=docker \
        --cap-add SYS_ADMIN --cgroupns private --security-opt seccomp=unconfined \
        --security-opt apparmor=unconfined --tmpfs /sys/fs/cgroup \
        --tmpfs /run --tmpfs /run/lock --tmpfs /tmp \
        "$tag:systemd" /lib/systemd/systemd >/dev/null
    address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' \
        "$tag-$machine")
    addresses+="s/10\.0\.0\.${machine#machine}\b/$address/g;"
done
write_addresses="sudo sed -i 's/machine1/10.0.0.1/; s/machine2/10.0.0.2/; s/machine3/10.0.0.3/'"
write_addresses+=' /etc/paxosd/cluster.yaml'
for machine in "${machines[@]}"; do
    soon docker exec "$tag-$machine" systemctl is-system-running >/dev/null
    copy "$package" "$machine"
    # Nobody is there to answer its question.
    on "$machine" "echo 'APT::Get::Assume-Yes \"true\";' >/etc/apt/apt.conf.d/yes"
    by_apt "$machine" "$install" >/dev/null
    as_shown "$machine" "$write_addresses"
    as_shown "$machine" 'paxosd check /etc/paxosd/cluster.yaml'
    on "$machine" "echo '$patience' >>/etc/paxosd/cluster.yaml"
    ! on "$machine" 'grep -x paxosd /proc/[0-9]*/comm' || fail "a node runs that nobody started"
done
as_shown machine1 \
    'sudo ufw allow proto tcp from 10.0.0.0/24 to any port 3001,4001,5001,6001,8001:8004'
say "installed on ${#machines[@]} machines; no node runs"

for number in 3 1 2; do
    as_shown "machine$number" \
        "sudo systemctl enable --now paxosd@{proposer,acceptor,learner,client}$number"
done
soon is_well machine1
soon as_shown machine1 'paxosd send "hello"'
expect '"hello"' "$(soon as_shown machine2 'paxosd read')"
expect 'paxosd' "$(as_shown machine1 'journalctl -u paxosd@acceptor1')"
expect 'paxosd' "$(as_shown machine2 "journalctl -u 'paxosd@*' --since today")"
say "started in any order; a value is written on one machine and read on another"

# The same package with a higher version.
dpkg-deb --raw-extract "$package" "$work/next"
sed -i 's/^Version: .*/&+next/' "$work/next/DEBIAN/control"
dpkg-deb --build --root-owner-group -Znone "$work/next" "$work/next.deb" >/dev/null
for machine in "${machines[@]}"; do
    copy "$work/next.deb" "$machine"
    expect 'still run the old version' "$(by_apt "$machine" "$install")"
    as_shown "$machine" "sudo systemctl restart 'paxosd@*'"
    soon on machine1 "paxosd send 'while $machine starts again'"
    soon is_well "$machine"
    on "$machine" "grep -qx '$patience' /etc/paxosd/cluster.yaml"
done
say "upgraded one machine after the other"

as_shown machine1 'sudo systemctl disable --now paxosd@{proposer,acceptor,learner,client}1'
as_shown machine1 'sudo systemctl enable --now paxosd-host@10.0.0.1'
soon is_well machine1
expect 'node{name=learner1}' "$(as_shown machine1 'journalctl -u paxosd-host@10.0.0.1')"
say "moved the nodes of a machine into one process"

on machine1 "systemctl stop 'paxosd-host@*'; rm -r /var/lib/paxosd/{acceptor,learner}1"
on machine1 "echo 'acceptor: {replace_on_root_disk: true}' >>/etc/paxosd/cluster.yaml"
as_shown machine1 'sudo systemctl enable --now paxosd-host@10.0.0.1'
soon on machine1 "paxosd status | grep '3 of 3 acceptors vote'"
expect '"hello"' "$(soon on machine1 'paxosd read --node learner1')"
on machine1 "systemctl stop 'paxosd-host@*'"
on_each 'sudo systemctl enable --now paxosd@{proposer,acceptor,learner,client}1'
soon is_well machine1
say "replaced a lost machine with one command, and went back to four processes"

as_shown machine1 'sudo install -d -o paxosd -m 700 /srv/backup'
nightly=$(sed -n 's/^30 2 \* \* \*  paxosd  //p' docs/operate/backup.md)
on machine1 "sudo -u paxosd sh -c '$nightly'"
on machine1 'sudo sh -c "cd /srv/backup && mv -- *.backup made && mv made Mon.backup"'
soon on machine1 'paxosd send "after the backup"'
on_each "sudo systemctl stop 'paxosd@*'"
on_each 'sudo mkdir /var/lib/paxosd/old'
on_each 'sudo mv /var/lib/paxosd/{acceptor,learner}1 /var/lib/paxosd/old/'
restore='sudo -u paxosd paxosd restore /srv/backup/Mon.backup'
as_shown machine1 "$restore --config /etc/paxosd/cluster.yaml --name learner1"

# While no node runs, TLS and tokens are a change of the files alone.
as_shown machine1 '(umask 077; paxosd token > node.key)'
token=$(as_shown machine1 'paxosd token orders --may read,write --file tokens.yaml')
on machine1 'paxosd certs . --config /etc/paxosd/cluster.yaml --host machine1' >/dev/null
for machine in machine2 machine3; do
    on machine1 'tar -c node.key tokens.yaml ca.crt {proposer,acceptor,learner,client}*' |
        docker exec --interactive "$tag-$machine" tar -C /root -x
done
on_each 'sudo install -o paxosd -m 400 node.key /etc/paxosd/'
on_each 'sudo install -m 644 tokens.yaml /etc/paxosd/'
on_each 'sudo install -D -m 644 -t /etc/paxosd/tls ca.crt {proposer,acceptor,learner,client}1.crt'
on_each 'sudo install -o paxosd -m 400 -t /etc/paxosd/tls {proposer,acceptor,learner,client}1.key'
# tests/e2e/security.rs has callers with certificates. Here any CA will do.
on machine1 'install -D -m 644 ca.crt callers/ca.crt'
as_shown machine1 'sudo install -m 644 callers/ca.crt /etc/paxosd/tls/callers.crt'
for machine in "${machines[@]}"; do
    on "$machine" 'cat >>/etc/paxosd/cluster.yaml' <<'YAML'
api: {node_key_file: /etc/paxosd/node.key, tokens_file: /etc/paxosd/tokens.yaml}
tls:
  mode: required
  ca_file: /etc/paxosd/tls/ca.crt
  certificate_file: /etc/paxosd/tls/{name}.crt
  key_file: /etc/paxosd/tls/{name}.key
YAML
done
on_each 'sudo systemctl enable --now paxosd@{proposer,acceptor,learner,client}1'
soon is_well machine1
expect '12 of 12 nodes' "$(as_shown machine2 \
    'sudo -u paxosd paxosd status --config /etc/paxosd/cluster.yaml')"
as_shown machine1 'sudo -u paxosd paxosd check /etc/paxosd/cluster.yaml'
values=$(on machine3 'paxosd read')
expect 'while machine3 starts again' "$values"
[[ $values != *'after the backup'* ]] || fail "the backup has a newer value: $values"
! on machine1 'sudo -u nobody paxosd read --config /etc/paxosd/cluster.yaml' ||
    fail "somebody reads without a token"
say "restored a backup into a new cluster, which has TLS and tokens"

by_apt machine3 'sudo apt remove paxosd' >/dev/null
! on machine3 'grep -x paxosd /proc/[0-9]*/comm' || fail "a node runs whose program is removed"
on machine3 'test -f /etc/paxosd/cluster.yaml -a -d /var/lib/paxosd/acceptor3'
expect 'stays in /var/lib/paxosd' "$(by_apt machine3 'sudo apt purge paxosd')"
on machine3 'test ! -e /etc/paxosd/cluster.yaml -a -d /var/lib/paxosd/acceptor3'
soon on machine1 'paxosd send "with one machine missing"'
say "removed from one machine, which keeps its data; the others go on"

for machine in machine1 machine2; do
    on "$machine" 'rm -r /var/lib/paxosd/old'
    as_shown "$machine" "sudo systemctl stop 'paxosd@*'"
    as_shown "$machine" 'sudo mkdir /var/lib/paxosd/old'
    as_shown "$machine" \
        "sudo sh -c 'mv /var/lib/paxosd/acceptor* /var/lib/paxosd/learner* /var/lib/paxosd/old/'"
    # A new name, and without the nodes of the third machine.
    on "$machine" "sed -i 's/^  name: paxos$/  name: paxos-2/; /name: [a-z]*3,/d' \$PAXOSD_CONFIG"
done
# With two of three acceptors, the old cluster could go on.
on machine2 'rm -r /var/lib/paxosd/old/acceptor2'
# The containers have no ssh: what it would send comes out here.
copy_old='sudo tar -C /var/lib/paxosd -c old | ssh root@10.0.0.1 tar -C /var/lib/paxosd -x'
is_shown "$copy_old"
on machine2 "${copy_old% | ssh*}" | on machine1 "${copy_old#*10.0.0.1 }"
# In a script, nobody can answer its question.
recover='sudo -u paxosd paxosd recover /var/lib/paxosd/old'
recover+=' --config /etc/paxosd/cluster.yaml --name learner1'
is_shown "$recover"
on machine1 "$recover --yes"
for number in 1 2; do
    as_shown "machine$number" \
        "sudo systemctl enable --now paxosd@{proposer,acceptor,learner,client}$number"
done
expect 'with one machine missing' "$(soon as_shown machine1 'paxosd read')"
say "began a new cluster with what two machines have"

# That one is on no machine, but on that of somebody who uses containers.
on machine1 'mkdir -p config/tls'
as_shown machine1 'sudo chown -R 65532 config/tls'

archive=$(find dist -name "paxosd-$version-linux-*.tar.gz")
directory=paxosd-0.1.0-linux-x86_64
if [[ -z $archive ]]; then
    # Only scripts/long.sh builds it. The commands that install it also work with the other program.
    mkdir "$work/$directory"
    cp "$work"/next/usr/{bin/paxosd,lib/systemd/system/paxosd{,-host}@.service} \
        "$work/next/etc/paxosd/cluster.yaml" "$work/$directory/"
    tar -C "$work" -czf "$work/archive" "$directory"
fi
docker cp "${archive:-$work/archive}" "$tag-machine3:/root/$directory.tar.gz"
# The package has left the user that the page creates.
on machine3 'userdel paxosd'
while IFS= read -r -d $'\036' block <&4; do
    [[ $block != *"tar -xzf $directory"* ]] || on machine3 "$(tee -a "$work/ran" <<<"$block")"
done 4< <(blocks docs/operate/install.md)
expect 'paxosd run' "$(on machine3 'paxosd --version; systemctl cat paxosd@acceptor3')"
expect '--host' "$(on machine3 'systemctl cat paxosd-host@10.0.0.3')"
say "installed from an archive"

if [[ -n $archive ]]; then
    tar -xzf "$archive" -C "$work" --strip-components=1
    tar -C "$work" -c paxosd | docker import - "$tag" >/dev/null
    on machine1 'cat ca.crt' >"$work/ca.crt"
    soon docker run --rm --label "paxosd-test=$tag" --network "$tag" --volume "$work:/work:ro" \
        --env PAXOSD_CA_FILE=/work/ca.crt --env "PAXOSD_TOKEN=$token" "$tag" \
        /paxosd send "from an empty image" --url https://machine1:6001
    say "the static program finds a machine by its name in an empty image"
fi

for page in "${pages[@]}"; do
    blocks "$page" | tr -d '\036' | sed -nE 's/ +#.*//; /^(sudo|journalctl) /p'
done >"$work/shown"
! grep -vxFf <(sed -E 's/ +#.*//' "$work/ran") "$work/shown" ||
    fail "the documents show these commands, and this test does not run them"
