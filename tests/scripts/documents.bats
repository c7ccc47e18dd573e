#!/usr/bin/env bats
# Runs the commands that the documents show, in their order, in a copy of the repository with a
# cluster of ten nodes. A command that needs more than this machine is in ELSEWHERE, or is for
# Kubernetes: tests/kubernetes runs those.

# bats file_tags=documents

load common
load blocks

# Pairs: a pattern of commands, and what runs them, or what they need.
# shellcheck disable=SC2016 # The patterns are for commands as the documents show them.
ELSEWHERE=(
    'cargo *' '.ci/run or scripts/long.sh runs them, or the whole that they are a part of'
    'PAXOSD_E2E_*=[14] cargo *' 'scripts/long.sh suites year'
    'AWS_LC_* cargo install *' 'scripts/long.sh runs it'
    'scripts/test.sh' '.ci/run tests'
    'scripts/check.sh' '.ci/run runs its commands'
    '.ci/run*' 'this test is a part of it'
    'scripts/long.sh *' 'too long for the gate'
    'scripts/package.sh deb' '.ci/run package'
    'rustup component add llvm-tools' 'scripts/long.sh packages'
    'scripts/optimize.sh' 'the same'
    'target/optimized/release/paxosd *' 'the same'
    'sudo kubeadm *' 'tests/kubernetes/run.sh'
    'sudo * /etc/kubernetes/*' 'a machine that kubeadm sets up'
    'while pgrep -x kube-apiserver*' 'the same; here it would wait for the test of Kubernetes'
    'sudo *' 'tests/package/run.sh, on three containers with systemd'
    'journalctl *' 'the same'
    'paxosd init *' 'the same'
    '* paxosd-cluster/*' 'the same'
    'etcdctl member remove *' 'tests/e2e/machines/calls.rs makes these calls'
    'etcdctl member add *' 'the same'
    'paxosd certs paxosd-cluster*' 'tests/e2e/machines/certificates.rs'
    '*"$PAXOSD_TOKEN_FILE"*' 'the same'
    '* --cacert "$PAXOSD_CA_FILE" *' 'the same'
    '*paxosd users *' 'tests/e2e/machines/archive.rs'
    '*paxosd login *' 'the same'
    'PAXOSD_TOKEN_FILE=orders.token *' 'the same'
    '* archiver*' 'the same'
    'paxosd keys import before.backup *' 'the same'
    'paxosd etcd*' 'tests/e2e/machines/etcd_flags.rs, on other ports'
    'etcdctl put greeting hello' 'the same'
    'paxosd why --url *:2379' 'the same'
    'etcdctl snapshot save etcd.db' 'the same'
    'paxosd restore etcd.db * --name NAME' 'the same'
    'tar -xzf paxosd-*' 'tests/package/run.sh'
    'cd paxosd-*' 'the same'
    'docker *' 'tests/containers builds the image, and starts and stops compose.yaml'
    './paxos-client.sh --target compose *' 'containers.bats'
    './setup-kubernetes-wsl.sh' 'setup.bats'
    'curl */requests/*' 'the name of a write in another cluster; tests/e2e/http_api/routes.rs asks for its own'
    'etcdctl * --user "team-a:*' 'tests/e2e/security/rollout.rs, on a cluster with tokens and TLS'
    'etcdctl *--cert callers/*' 'the same'
    'paxosd keys get a/colour *' 'the same'
    'curl */members[?]*' 'tests/e2e/configuration/members.rs'
    'paxosd members [ar]*' 'the last test of this file'
    'helm *' 'tests/kubernetes/helm.sh'
    '* paxos-secrets*' 'the same'
)

# Pairs: a pattern of commands that go on until somebody stops them, and how they run here.
ENDLESS=(
    'paxosd logs * --follow' for_a_while
    './monitor.sh *' for_a_while
    'curl -sN *' for_a_while
    'paxosd dev --tls' as_the_cluster
)

# In etcd 3.4, etcdctl does its work.
ETCDUTL=$(command -v etcdutl || echo etcdctl)

setup() {
    started=()
    with_stand_ins
    export COPY=$BATS_TEST_TMPDIR/repository
    mkdir -p "$COPY"/{config,home,target/debug}
    ln -s "$ROOT"/*.sh "$ROOT/scripts" "$COPY/"
    cp -r "$ROOT/k8s" "$COPY/"
    # Each port has a 1 before it, so that this cluster disturbs no other.
    awk '/^  - \{name:/ {
        sub(/api_port: /, "&1")
        sub(/monitor_port: .*/, "monitor_port: " 18000 + ++n "}")
    }
    /^  # replace_after_ms:/ { $0 = "  replace_after_ms: 0" }
    { print }' "$ROOT/config/cluster.yaml" >"$COPY/config/cluster.yaml"
    # It finds this cluster, as paxosd finds one with the usual ports.
    cat >"$COPY/target/debug/paxosd" <<'PAXOSD'
#!/usr/bin/env bash
[[ $1 == dev ]] || export PAXOSD_CONFIG=${PAXOSD_CONFIG:-$COPY/data/cluster.dev.yaml}
exec "$PAXOSD_BIN" "$@"
PAXOSD
    chmod +x "$COPY/target/debug/paxosd"
    # The fake kubectl asks the cluster in this directory.
    export SUITE=$COPY HOME=$COPY/home PATH=$COPY/target/debug:$PATH
    unset PAXOSD_DATA
    # The one of common.bash asks the cluster of the other tests.
    unset -f paxosd
    # An HTTP error is an error.
    printf 'fail\n' >"$HOME/.curlrc"
    paxosd token >"$HOME/.paxosd-token"
    ln -s data/tls/ca.crt "$COPY/ca.crt"
    cd "$COPY" || return
}

teardown() {
    ((${#started[@]} == 0)) || kill "${started[@]}"
    "$PAXOSD_BIN" dev stop --data "$COPY/data" >/dev/null 2>&1 || true
}

# is_elsewhere COMMAND: the first pattern that fits is in use.
is_elsewhere() {
    local i
    for ((i = 0; i < ${#ELSEWHERE[@]}; i += 2)); do
        # shellcheck disable=SC2053 # These are patterns.
        if [[ $1 == ${ELSEWHERE[i]} ]]; then
            used[$i]=yes
            return
        fi
    done
    return 1
}

# as_here COMMAND: with the addresses and files of this cluster.
as_here() {
    local i
    for ((i = 0; i < ${#ENDLESS[@]}; i += 2)); do
        # shellcheck disable=SC2053
        [[ $1 != ${ENDLESS[i]} ]] || printf '%s ' "${ENDLESS[i + 1]}"
    done
    sed -E 's#(127\.0\.0\.1|10\.0\.0\.1):#127.0.0.1:1#g
        s#/etc/paxosd/cluster.yaml#data/cluster.dev.yaml#g; s#/tmp/#./#g
        s#old-etcd:2379#127.0.0.1:19379#g' <<<"${1/#etcdutl/$ETCDUTL}"
}

# for_a_while COMMAND...: it must print something, and not end by itself.
for_a_while() {
    local pid tries=0
    timeout 60 "$@" >printed &
    pid=$!
    sleep 3
    # A slow machine needs longer for the first output.
    until [[ -s printed ]] || ((++tries > 150)); do sleep 0.2; done
    kill "$pid" || return
    wait "$pid" || true
    [[ -s printed ]]
}

# as_the_cluster COMMAND...: in place of the one that runs, until the end of the test.
as_the_cluster() {
    paxosd dev stop
    "$@" >dev.log 2>&1 &
    timeout 60 bash -c 'until paxosd status | grep "^leader: .*10 of 10 nodes"; do sleep 0.2; done'
}
export -f for_a_while as_the_cluster

runs() { "$PAXOSD_BIN" dev status --data data >/dev/null 2>&1; }

# run_block PAGE BLOCK: runs what can run here, in one shell, which ends at the first error.
run_block() {
    local command commands script=
    split "$2" || return
    for command in "${commands[@]}"; do
        [[ -z $command || $command == '#'* ]] || is_for_kubernetes "$command" ||
            is_elsewhere "$command" ||
            script+=$(as_here "$command")$'\n'
    done
    [[ -n $script ]] || return 0
    [[ $script == ./run.sh* ]] || runs || ./run.sh >/dev/null 3>&-
    printf '\n%s (after %s s):\n%s' "$1" "$SECONDS" "$script"
    # Without `export`, only curl gets this token.
    bash -euo pipefail -c "PAXOSD_TOKEN=any; $script" 3>&-
}

# The one that a page imports from.
start_old_etcd() {
    etcd --data-dir old.etcd --listen-peer-urls http://127.0.0.1:19380 \
        --{listen,advertise}-client-urls=http://127.0.0.1:19379 >etcd.log 2>&1 3>&- &
    started+=("$!")
}

@test "every command of the documents runs" {
    local page block value i failed=()
    local -A seen=() used=()
    start_old_etcd
    for page in $(cd "$ROOT" && pages); do
        # Two pages make the same tokens.
        rm -f tokens.yaml
        while IFS= read -r -d $'\036' block <&4; do
            [[ -z ${seen[$block]:-} ]] || continue
            seen[$block]=yes
            run_block "$page" "$block" || failed+=("$page: $block")
        done 4< <(blocks "$ROOT/$page")
    done
    for ((i = 0; i < ${#ELSEWHERE[@]}; i += 2)); do
        [[ -n ${used[$i]:-} ]] || {
            printf 'no document shows a command like: %s\n' "${ELSEWHERE[i]}"
            return 1
        }
    done
    ((${#failed[@]} == 0)) || {
        printf 'this fails: %s\n' "${failed[@]}"
        return 1
    }
    # What they send twice under one key, or right after an outage, is there once.
    for value in '"invoice 17"' '"pedido 18"' '{"order": 3}' '"written again"'; do
        [ "$(paxosd read --all | grep -cxF -- "$value")" -eq 1 ]
    done
}

@test "the tutorial writes again after an outage" {
    local block
    ./run.sh 3>&-
    while IFS= read -r -d $'\036' block <&4; do
        [[ $block != *'written again'* ]] || run_block tutorial "$block"
    done 4< <(blocks "$ROOT/docs/start/tutorial.md")
    paxosd read | grep -xF '"written again"'
}

@test "the script of the page about locks writes only while it has the lock" {
    ./run.sh 3>&-
    # shellcheck disable=SC2016 # These are the fences of a block.
    as_here "$(sed -n '/^```sh$/,/^```$/{/^```/!p}' "$ROOT/docs/use/locks.md")" >write.sh
    paxosd lock report -- sh -c 'export -p >held; sh write.sh' | grep '"succeeded":true'
    sh -c '. ./held; sh write.sh' | grep '"succeeded":false'
}

@test "the cron job of the page about locks runs once" {
    ./run.sh 3>&-
    sed -n '/^paxosd lock report/,/date/p' "$ROOT/docs/use/locks.md" >job.sh
    [ "$(for _ in 1 2 3; do sh job.sh; done | grep -c 'the report of')" = 1 ]
}

@test "the example in Python prints what its page says" {
    ./run.sh 3>&-
    "$ROOT/tests/examples.sh" python 1600
}

# shown COMMAND: runs a command of the page about operations. No file lists the new acceptors here, so
# they are called by their ids.
shown() {
    grep -qxF -- "$1" "$ROOT/docs/operate/members.md"
    bash -c "$(sed 's/acceptor4/11/; s/acceptor5/12/' <<<"$1")" 3>&-
}

# more ID: starts one more acceptor.
more() {
    NODE_ID=$1 NODE_ROLE=acceptor PORT=140$1 PAXOSD_HOST=127.0.0.1 PAXOSD_MONITOR_PORT=180$1 \
        paxosd run >"$1.log" 2>&1 3>&- &
    started+=("$!")
}

@test "the commands of the documents replace and add acceptors" {
    ./run.sh 3>&-
    paxosd dev kill acceptor1
    rm -r data/acceptor1
    paxosd dev start acceptor1 3>&-
    paxosd status | grep ' 2 of 3 acceptors vote'
    shown 'paxosd members replace acceptor1'
    paxosd members | grep -x 'acceptors that vote: acceptor1, acceptor2, acceptor3'
    more 11
    more 12
    until_true 10 eval 'paxosd status | grep "^acceptor12 .* 12 "'
    shown 'paxosd members replace acceptor1 acceptor4'
    shown 'paxosd members add acceptor4 acceptor5'
    paxosd members | grep -x 'acceptors that vote: acceptor2, acceptor3, acceptor11, acceptor12'
    paxosd send 'with other acceptors'
}
