# shellcheck shell=bash disable=SC2154 # run.sh sets the variables.
# A cluster of `paxosd init`. Under load, it replaces a lost machine, grows and shrinks.

# as_admin COMMAND: a command of the documents on the administrator's machine.
as_admin() {
    is_shown "$1"
    admin "$(sed "$addresses" <<<"$1")"
}

# shellcheck disable=SC2016 # The shell in the container expands it.
admin() { on admin '. paxosd-cluster/admin/env; token=$(cat "$PAXOSD_TOKEN_FILE"); '"$1"; }

# bring PATH MACHINE: the containers have no ssh, so this does the work of scp.
bring() { on admin "tar -C ${1%/*} -hc ${1##*/}" | on "$2" 'tar -x'; }

# start_machines NAME...: as the page shows it for the first.
start_machines() {
    local machine command
    is_shown 'scp -r paxosd-cluster/machine1 10.0.0.1:'
    for machine; do
        bring "paxosd-cluster/$machine" "$machine"
        for command in 'sudo install -o paxosd -m 400 -t /etc/paxosd machine1/*' \
            'sudo systemctl enable --now paxosd@machine1'; do
            is_shown "$command"
            on "$machine" "${command//machine1/$machine}"
        done
    done
}

# give_file NAME...: gives them the administrator's configuration.
give_file() {
    local machine
    for machine; do
        bring paxosd-cluster/admin/cluster.yaml "$machine"
        as_shown "$machine" 'sudo install -o paxosd -m 400 -t /etc/paxosd cluster.yaml'
    done
}

# says COMMAND TEXT: waits until the command prints it.
says() { soon admin "{ $1 || true; } | tee /dev/stderr | grep -F -- '$2'" >/dev/null; }

# are_members NAMES: waits until it is so, all is well, and the writer gets further.
are_members() {
    says 'paxosd members' "machines that are members: $1"
    says 'paxosd why' 'All is well.'
    soon admin "((\$(wc -l <confirmed) > $(admin 'wc -l <confirmed') + 5))" >/dev/null
}

add_hosts admin machine{1..6}
as_shown admin 'paxosd init 10.0.0.1 10.0.0.2 10.0.0.3' >/dev/null
on admin "echo '$own_setting' | tee -a paxosd-cluster/*/cluster.yaml" >/dev/null
start_machines machine3 machine1 machine2
is_shown '. paxosd-cluster/admin/env'
says 'paxosd status' '3 of 3 machines healthy'
for machine in machine{1..3}; do
    ports=$(on "$machine" "ss -Hltne | grep -w uid:\$(id -u paxosd)" | awk '{ print $4 }' |
        sed 's/.*://' | sort | xargs)
    [[ $ports == '6001 7001' ]] || fail "$machine listens at: $ports"
done
soon as_admin 'paxosd keys put hello world' >/dev/null
for program in curl etcdctl; do
    as_admin "$(grep "^$program " docs/operate/install.md)" >/dev/null
    expect "$program" "$(admin 'paxosd keys get hello')"
done
expect 'node{name=acceptor1}' "$(as_shown machine1 'journalctl -u paxosd@machine1')"
say "three machines with TLS, tokens and two ports take writes of paxosd, curl and etcdctl"

# shellcheck disable=SC2016 # The shell in the container expands it.
admin 'touch confirmed
    for ((key = 0; SECONDS < 900; key++)); do
        [[ ! -e enough ]] || break
        ! paxosd keys put "load/$key" x &>/dev/null || echo "load/$key" >>confirmed
        sleep 0.05
    done' &
writer=$!
are_members 'machine1, machine2, machine3'
docker rm --force "$tag-machine3" >/dev/null
says 'paxosd why' 'Warning: machine3 is down. If one more machine fails, nothing can be written.'
as_admin 'paxosd init 10.0.0.4 --replace machine3' >/dev/null
start_machines machine4
give_file machine1 machine2
are_members 'machine1, machine2, machine4'

as_admin 'paxosd init 10.0.0.5 10.0.0.6 --add' >/dev/null
start_machines machine5 machine6
give_file machine1 machine2 machine4
are_members 'machine1, machine2, machine4, machine5, machine6'

as_admin 'paxosd members remove machine1 machine2' >/dev/null
for machine in machine1 machine2; do on "$machine" "systemctl disable --now paxosd@$machine"; done
admin "! grep 'name: machine[12],' \$PAXOSD_CONFIG"
give_file machine4 machine5 machine6
are_members 'machine4, machine5, machine6'
admin 'touch enough'
wait "$writer"
lost=$(admin 'comm -23 <(sort confirmed) <(paxosd keys list load/ | sort)')
[[ -z $lost ]] || fail "these confirmed writes are lost: $lost"
say "replaced a machine, grew to five and shrank to three; $(admin 'wc -l <confirmed') writes are kept"

as_admin 'mkdir -m 700 archiver'
as_admin 'paxosd token > archiver/archive.key'
as_admin 'paxosd users add archiver --may backup > archiver/archive.token'
admin 'echo ARCHIVE=/srv/archive >archiver/archive.env'
bring ./archiver machine4
on machine4 'install -d -o paxosd /srv/archive'
as_shown machine4 'sudo install -o paxosd -m 400 -t /etc/paxosd archiver/*'
as_shown machine4 'sudo systemctl enable --now paxosd-archive'
says 'paxosd status' 'The archive was last known to be complete'
admin 'paxosd keys put hello archive' >/dev/null
archiver_pid='systemctl show --property MainPID paxosd-archive'
old_archiver=$(on machine4 "$archiver_pid")
on machine4 '/var/lib/dpkg/info/paxosd.postinst configure 0.4.0' >/dev/null
on machine4 "systemctl is-active --quiet paxosd-archive && [ \"\$($archiver_pid)\" != '$old_archiver' ]"
say "an upgrade of the package restarts the archiver"
for machine in machine{4..6}; do
    on "$machine" "systemctl stop paxosd-archive; systemctl stop 'paxosd@*'; rm -r /var/lib/paxosd/*"
done
restore=$(grep '^sudo .* paxosd restore ' docs/operate/archive.md)
is_shown "$restore"
on machine4 "${restore/NAME/machine4}" >/dev/null
for machine in machine{4..6}; do on "$machine" "systemctl start paxosd@$machine"; done
says 'paxosd keys get hello' archive
say "the unit of the archiver has stored what a restore brings back"

admin 'paxosd backup monday.backup; paxosd keys put hello lost; paxosd init --restore' >/dev/null
bring ./monday.backup machine4
restore='sudo paxosd restore monday.backup --install machine4'
is_shown "$restore"
for machine in machine{4..6}; do
    bring "paxosd-cluster/$machine" "$machine"
    on "$machine" "${restore/machine4/$machine}" >/dev/null
done
for machine in machine{4..6}; do on "$machine" "systemctl enable --now paxosd@$machine"; done
says 'paxosd keys get hello' archive
say "one command on each running machine has restored a backup"
