# shellcheck shell=bash
# What the tests here share. A test that sources this file goes on in a network of its own, in a
# copy of the repository. Only one such test can run at a time.

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.." && pwd)
if [[ -z ${KUBERNETES:-} ]]; then
    export KUBERNETES=$root/tests/kubernetes
    missing=$("$KUBERNETES/cluster.sh" missing)
    if [[ -n $missing ]]; then
        printf 'kubernetes: FAILED: %s\n' "$missing" >&2
        exit 1
    fi
    "$root/tests/containers/base.sh"
    "$root/tests/support/minio.sh"
    TOOLS=$("$KUBERNETES/tools.sh")
    export TOOLS
    # In a network of its own, the commands can open any port, and reach nobody else.
    exec unshare --net "$BASH" "$0"
fi
# shellcheck source=tests/scripts/blocks.bash
source "$root/tests/scripts/blocks.bash"
# shellcheck source=tests/kubernetes/load.bash
source "$KUBERNETES/load.bash"

copy=$(mktemp -d)
program=$(realpath -- "${PAXOSD_BIN:-$root/target/release/paxosd}")
export PAXOSD_BIN=$program
# The documents whose commands the test runs, and the blocks that have run.
pages=()
ran=
images=(paxos-node:{latest,0.5.0,0.6.0} registry.example.com/team/paxos-node:0.6.0)

say() { printf '\nkubernetes, after %s s:\n%s\n' "$SECONDS" "$1"; }

fail() {
    failure=$1
    printf 'kubernetes: FAILED: %s\n' "$1" >&2
    exit 1
}

clean_up() {
    local result=$?
    if ((result != 0)) && [[ -e $TOOLS/cluster ]]; then
        kubectl get pods -A -o wide || true
        kubectl get events -A --sort-by=.lastTimestamp | tail -n 20 || true
        kubectl logs -n paxos paxos-controller-0 --tail=20 || true
        tail -n 3 "$TOOLS"/cluster/*/{output,run/log/*} || true
        # CI keeps only the end.
        printf '\nThe failure again:\n%s\n' "$(tail -n 40 <<<"${failure:-a command has failed}")"
    fi >&2
    [[ -z ${writer:-} ]] || kill "$writer" || true
    [[ -z ${s3:-} ]] || kill "$s3" || true
    "$KUBERNETES/cluster.sh" stop
    docker image rm "${images[@]}" >/dev/null 2>&1 || true
    rm -rf -- "$copy"
}

# repository: a new copy of it, with a program that is built already.
repository() {
    rm -rf -- "${copy:?}"/*
    mkdir "$copy"/{bin,dist}
    ln -s "$root"/*.sh "$root/scripts" "$copy/"
    cp -r "$root"/{k8s,config,.dockerignore} "$copy/"
    ln -s "$program" "$copy/bin/paxosd"
    cp "$program" "$copy/dist/paxosd"
    # Nobody can pull the usual base images here.
    sed 's/^ARG RUST_IMAGE=.*/ARG RUST_IMAGE=paxosd-test-debian/
        s/^ARG RUNTIME_IMAGE=.*/ARG RUNTIME_IMAGE=paxosd-test-bare/' \
        "$root/Dockerfile" >"$copy/Dockerfile"
}

# stop_quickly: nobody calls while nodes stop, so they need not wait for callers.
stop_quickly() {
    cat >>k8s/base/kustomization.yaml <<YAML
patches:
  - target: {kind: Deployment, labelSelector: role!=acceptor}
    patch: '[{"op": "remove", "path": "/spec/template/spec/containers/0/lifecycle"}]'
YAML
}

# find_block LINE: sets `block` to the first block of the documents that has this line.
find_block() {
    local page
    for page in "${pages[@]}"; do
        # A README only repeats single commands, and every_command_ran checks that.
        [[ $page != README* ]] || continue
        while IFS= read -r -d $'\036' block <&4; do
            [[ $'\n'$block == *$'\n'"$1"$'\n'* ]] || continue
            say "$block"
            ran+=$'\n'$block
            return
        done 4< <(blocks "$root/$page")
    done
    fail "no page shows: $1"
}

# shown LINE: runs that block, in one shell, and sets `output`.
shown() {
    local block
    find_block "$1"
    output=$(timeout 600 bash -euo pipefail -c "$block" 2>&1) || fail "$output"
}

# soon TEXT COMMAND...: repeats the command until it prints this text, and sets `output`.
soon() {
    local deadline=$((SECONDS + 120))
    until output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]]; do
        ((SECONDS < deadline)) || fail "\"$1\" is never in what ${*:2} prints: $output"
        sleep 0.2
    done
}

# expect TEXT: the last output has it.
expect() { [[ $output == *"$1"* ]] || fail "\"$1\" is not in: $output"; }

# paxosd_in NODE ARGUMENT...: as the documents call it.
paxosd_in() { kubectl exec -n paxos "deploy/$1" -- /usr/local/bin/paxosd "${@:2}"; }

# node_key SECRET OPTION...
node_key() { kubectl get secret "$@" -o 'jsonpath={.data.token}' | base64 --decode; }

# expect_closed ADDRESS: this proposer lets no caller without credentials change the members, or
# gossip as a node of the last release.
expect_closed() {
    local call=(curl --silent --no-fail --noproxy '*' -o /dev/null -w '%{http_code}' -H 'content-type: application/json')
    soon 403 "${call[@]}" "http://$1/members/apply" -d '{}'
    soon 403 "${call[@]}" "http://$1/members" -d '{"acceptors": ["nobody"]}'
    soon 403 "${call[@]}" "http://$1/gossip" -H 'paxos-node: 1' -H 'paxos-incarnation: 7' \
        -d '{"sender_id": 1, "leader": {"proposal_number": 101, "leader_id": 1}}'
}

all_well() { soon '10 of 10 nodes healthy' paxosd_in client1 status; }

# deploy CODE OPTION...: the script ends with this code. Sets `output`.
deploy() {
    local code=0
    say "./deploy-paxos-k8s.sh ${*:2}"
    output=$(./deploy-paxos-k8s.sh "${@:2}" 2>&1) || code=$?
    ((code == $1)) || fail "exit code $code: $output"
    printf '%s\n' "$output"
}

pods() { kubectl get pods -n paxos -l role -o name | sort; }

# add_nodes PATTERN: with their lines on the page.
add_nodes() {
    grep -E "^  - \{name: ($1)" "$root/docs/operate/kubernetes.md" >entries
    sed -i '/^  - {name: client2, /r entries' config/cluster.yaml
}

# start_s3: starts an S3 server on this computer, and writes the files of an archiver for it.
start_s3() {
    local machine server=198.18.77.1:9000
    "$root/tests/support/minio.sh" "$server" "$copy/s3" >"$copy/s3.log" 2>&1 &
    s3=$!
    for machine in 1 2 3; do ip route replace "10.244.$machine.0/24" via "198.18.77.1$machine"; done
    soon '' curl --fail --silent --noproxy '*' "http://$server/minio/health/cluster"
    mkdir archiver
    paxosd token >archiver/archive.key
    printf '%s\n' ARCHIVE=s3://backups/paxos "AWS_ENDPOINT_URL=http://$server" \
        AWS_ACCESS_KEY_ID=tester AWS_SECRET_ACCESS_KEY=test-secret >archiver/archive.env
}

# every_command_ran: all that the documents show for Kubernetes.
every_command_ran() {
    local page block command commands
    for page in "${pages[@]}"; do
        while IFS= read -r -d $'\036' block <&4; do
            split "$block"
            for command in "${commands[@]}"; do
                ! is_for_kubernetes "$command" || [[ $ran == *$'\n'"$command"$'\n'* ]] ||
                    fail "$page shows a command that this test does not run: $command"
            done
        done 4< <(blocks "$root/$page")
    done
}

# has_writes NAME...: these learners have each confirmed write.
has_writes() {
    local name port
    for name in "$@"; do
        port=$(kubectl get service "$name" -n paxos -o 'jsonpath={.spec.ports[0].port}')
        soon 'lost: nothing' has_all_writes "$(address_of "$name" -n paxos):$port" /keys
    done
}

ip link set lo up
trap clean_up EXIT
cd -- "$copy" || exit
export HOME=$copy MINIKUBE_HOME=$copy/minikube KUBECONFIG=$TOOLS/cluster/kubeconfig
export PATH=$copy/bin:$KUBERNETES/bin:$TOOLS/bin:$PATH
# An HTTP error is an error.
printf 'fail\n' >.curlrc
repository
