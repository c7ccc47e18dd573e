# shellcheck shell=bash disable=SC2154 # run.sh sets the variables.
# Twelve nodes with ports of their own: start, upgrade, restore, secure, recover and remove them.

machines=(machine1 machine2 machine3)

# on_each COMMAND: on each machine, where the document shows it for the first.
on_each() {
    local number
    is_shown "$1"
    for number in 1 2 3; do
        on "machine$number" "${1//\}1/\}$number}"
    done
}

# is_well MACHINE: whether all twelve nodes are, as the page says.
is_well() {
    as_shown "$1" 'paxosd status' | grep '12 of 12 nodes'
}

add_hosts "${machines[@]}"
write_addresses="sudo sed -i 's/machine1/10.0.0.1/; s/machine2/10.0.0.2/; s/machine3/10.0.0.3/'"
write_addresses+=' /etc/paxosd/cluster.yaml'
for machine in "${machines[@]}"; do
    as_shown "$machine" "$write_addresses"
    as_shown "$machine" 'paxosd check /etc/paxosd/cluster.yaml'
    on "$machine" "echo '$own_setting' >>/etc/paxosd/cluster.yaml"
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
log='journalctl -u paxosd@machine1'
is_shown "$log"
expect 'paxosd' "$(on machine1 "${log/machine1/acceptor1}")"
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
    on "$machine" "grep -qx '$own_setting' /etc/paxosd/cluster.yaml"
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
# tests/e2e/security/rollout.rs has callers with certificates. Here any CA will do.
on machine1 'install -D -m 644 ca.crt callers/ca.crt'
as_shown machine1 'sudo install -D -m 644 callers/ca.crt /etc/paxosd/tls/callers.crt'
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
values=$(on machine3 'paxosd read --all')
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
expect 'with one machine missing' "$(soon on machine1 'paxosd read --all')"
say "began a new cluster with what two machines have"

# That one is on no machine, but on that of somebody who uses containers.
on machine1 'mkdir -p config/tls'
as_shown machine1 'sudo chown -R 65532 config/tls'

archive=$(find dist -name "paxosd-$version-linux-*.tar.gz")
directory=paxosd-0.6.0-linux-x86_64
if [[ -z $archive ]]; then
    # Only scripts/long.sh builds it. The commands that install it also work with the other program.
    mkdir "$work/$directory"
    cp "$work"/next/usr/{bin/paxosd,lib/systemd/system/*.service} \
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
expect 'archive run' "$(on machine3 'systemctl cat paxosd-archive')"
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
