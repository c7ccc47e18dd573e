# shellcheck shell=bash disable=SC2154 # run.sh sets the variables.
# Containers with systemd that stand for machines, and the commands of the documents on them.

say() { printf 'package: %s\n' "$1"; }

fail() {
    printf 'package: FAILED: %s\n' "$1" >&2
    exit 1
}

clean_up() {
    local result=$? container
    if ((result != 0)); then
        for container in $(containers); do
            docker exec "$container" journalctl --no-pager --lines 10 --unit 'paxosd@*' || true
        done >&2
    fi
    remove_hosts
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

# expect TEXT OUTPUT
expect() {
    [[ $2 == *"$1"* ]] || fail "\"$1\" is not in: $2"
}

containers() { docker ps --all --quiet --filter "label=paxosd-test=$tag"; }

remove_hosts() {
    containers | xargs --no-run-if-empty docker rm --force --volumes >/dev/null
    addresses=
}

# copy PACKAGE MACHINE: by the name that the page gives it.
copy() { docker cp "$1" "$tag-$2:/root/${install##*/}"; }

# add_hosts NAME...: starts them, and installs the package. machineN stands for 10.0.0.N.
add_hosts() {
    local machine address installing=()
    for machine; do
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
    for machine; do
        install_on "$machine" &
        installing+=("$!")
    done
    for machine in "${installing[@]}"; do wait "$machine"; done
}

install_on() {
    local told
    soon docker exec "$tag-$1" systemctl is-system-running >/dev/null
    copy "$package" "$1"
    # Nobody is there to answer its question.
    on "$1" "echo 'APT::Get::Assume-Yes \"true\";' >/etc/apt/apt.conf.d/yes"
    told=$(by_apt "$1" "$install")
    expect 'paxosd init HOST1' "$told"
    ! on "$1" 'grep -x paxosd /proc/[0-9]*/comm' || fail "a node runs that nobody started"
}
