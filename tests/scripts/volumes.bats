#!/usr/bin/env bats
# Tests that cleanup-paxos-k8s.sh deletes the data of volumes, or names what is left.

load common

KEPT=/tmp/hostpath-provisioner/paxos

# A Minikube that has restarted: it deletes no volume by itself.
setup() {
    local name
    with_stand_ins
    touch "$STANDIN"/{namespace,minikube}
    printf minikube >"$STANDIN/context"
    printf 'other|theirs|learner1-data|Bound|Delete|%s\n' "${KEPT%/*}/other/learner1-data" >"$STANDIN/volumes"
    for name in acceptor{1..3} learner{1,2}; do
        printf '%s 1 1\n' "$name" >>"$STANDIN/deployments"
        printf 'persistentvolumeclaim/%s-data\n' "$name" >>"$STANDIN/claims"
        printf '%s-data\n' "$name" >>"$STANDIN/objects"
        printf 'paxos|pv-%s|%s-data|Bound|Delete|%s\n' "$name" "$name" "$KEPT/$name-data" >>"$STANDIN/volumes"
    done
}

# What `paxosd status` says of a ready pod that nobody reaches.
answer() { printf 'node\tacceptor2\t5\tacceptor\t-\t-\tfalse\n'; }

cleanup() { "$ROOT/cleanup-paxos-k8s.sh" "$@" </dev/null; }

@test "the cleanup deletes Minikube's directories on each machine" {
    run cleanup --yes
    [[ $status -eq 0 && $output == *'everything was removed'* ]]
    in_order 'delete persistentvolumeclaims' "--node minikube -- sudo rm -rf $KEPT/acceptor1-data .*learner2-data$" \
        '--node minikube-m02 ' 'delete persistentvolumes pv-acceptor1' 'delete namespace'
    no_calls 'theirs|/other/'
}

@test "it finds them after the namespace is gone, and names a retained volume" {
    rm "$STANDIN"/{namespace,claims}
    sed -i 's/Bound/Released/; /learner2/s/Delete/Retain/' "$STANDIN/volumes"
    run cleanup --yes
    [[ $status -eq 0 && $output == *'still hold data'*"$KEPT/learner2-data"*'everything else was'* ]]
    calls 'rm -rf .*learner1-data'
    no_calls 'rm -rf .*learner2-data'
}

@test "a restore stops if the old data would come back" {
    touch "$STANDIN/no_ssh"
    run cleanup --data --yes
    [[ $status -eq 1 && $output == *"$KEPT/acceptor1-data"*'gives this data to the next claims'* ]]
    rm "$STANDIN/no_ssh"
    cleanup --data --yes
    [ "$(wc -l <"$STANDIN/volumes")" -eq 1 ]
    no_calls 'delete (deployments|configmaps|namespace)'
}

@test "one node loses its data only if the others can replace it, and somebody says yes" {
    exits() { run cleanup "${@:2}" && [ "$status" -eq "$1" ]; }
    sed -i 's/^learner2 1 1/learner2 1 /' "$STANDIN/deployments"
    exits 4 --yes --data-of learner1
    exits 4 --yes --data-of acceptor1 --data-of acceptor2
    exits 2 --yes --data-of ''
    exits 2 --yes --data --keep-data
    exits 2 --yes --keep-data --minikube delete
    export -f answer
    exits 4 --yes --data-of acceptor1
    exits 1 --data-of learner2
    mv "$STANDIN"/deployments{,.away}
    exits 4 --yes --data-of learner2
    mv "$STANDIN"/deployments{.away,}
    no_calls 'delete|scale|ssh'
    exits 0 --yes --data-of learner2
    in_order 'scale .*learner2 --replicas=0' 'delete pods' "rm -rf $KEPT/learner2-data$"
    no_calls '(delete|scale|ssh) .*(acceptor|learner1)'
}
