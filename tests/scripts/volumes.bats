#!/usr/bin/env bats
# Tests that cleanup-paxos-k8s.sh deletes the data of volumes, or names what is left, and that it
# removes the controller first.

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
    no_calls 'delete (deployments|namespace|.*paxos-config)'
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

with_controller() {
    printf '%s\n' statefulset/paxos-controller pod/paxos-controller-0 configmap/paxos-accepted \
        >"$STANDIN/controller_objects"
}

# controller_went_first: its pod was gone before its other objects, and before anything else changed.
controller_went_first() {
    diff <(calls '^kubectl (delete|scale|annotate)' | head -n 7 | sed 's/^kubectl delete //; s/ -n .*//') - <<'CALLS'
statefulset paxos-controller --cascade=foreground
pod paxos-controller-0
configmap/paxos-controller
lease/paxos-rollout
serviceaccount/paxos-controller
role/paxos-controller
rolebinding/paxos-controller
CALLS
}

@test "the full removal begins with the controller, and the accepted file goes with the volumes" {
    with_controller
    cleanup --yes --keep-data
    controller_went_first
    no_calls 'delete .*paxos-accepted'
    : >"$STANDIN/calls"
    cleanup --yes
    controller_went_first
    in_order 'delete persistentvolumeclaims' 'delete configmaps .*paxos-accepted'
}

@test "a restore removes the controller after the question, and the data of one node does not" {
    with_controller
    run cleanup --data
    [ "$status" -eq 1 ]
    no_calls 'delete'
    cleanup --yes --data-of learner2
    no_calls 'delete .*paxos-(controller|rollout|accepted)'
    : >"$STANDIN/calls"
    printf 'persistentvolumeclaim/learner1-data\n' >"$STANDIN/claims"
    cleanup --data --yes
    controller_went_first
    in_order 'scale ' 'delete persistentvolumeclaims' 'delete configmaps paxos-accepted'
}

@test "a restore removes the controller also if the claims are gone already" {
    rm "$STANDIN"/{claims,volumes}
    cleanup --data
    with_controller
    run cleanup --data
    [[ $status -eq 1 && $output == *'Remove the controller'* ]]
    no_calls 'delete'
    cleanup --data --yes
    controller_went_first
    calls 'delete configmaps paxos-accepted'
}

@test "missing permissions stop the cleanup only if a controller would keep running" {
    printf '^(get|delete) (statefulset |lease|role|serviceaccount)\n' >"$STANDIN/denied"
    run cleanup --yes --keep-data
    [[ $status -eq 0 && $output != *orbidden* ]]
    with_controller
    : >"$STANDIN/calls"
    run cleanup --yes --data
    [[ $status -eq 1 && $output == *'controller could not be removed'*Forbidden* ]]
    no_calls 'scale|delete (pod|persistent|configmap)'
    printf '^delete role/\n' >"$STANDIN/denied"
    run cleanup --yes
    [[ $status -eq 0 && $output == *'role/paxos-controller was not deleted'* ]]
}

@test "the controller's record says whether a node without a Deployment is still needed" {
    sed -i '/^learner2 /d' "$STANDIN/deployments"
    # The controller has added learner2, which the annotation does not know.
    printf 'learner1' >"$STANDIN/paxosd-nodes"
    local stage
    for stage in planned created; do
        printf 'learner1 7 learner created\nlearner2 8 learner %s\n' "$stage" >"$STANDIN/accepted_nodes"
        run cleanup --yes --data-of learner2
        [ "$status" -eq 4 ]
    done
    printf 'paxos-accepted\n' >"$STANDIN/denied"
    run cleanup --yes --data-of learner2
    [ "$status" -eq 3 ]
    rm "$STANDIN"/{denied,accepted_nodes}
    printf 'learner1 learner2' >"$STANDIN/paxosd-nodes"
    run cleanup --yes --data-of learner2
    [ "$status" -eq 4 ]
    no_calls 'delete'
    # The controller has removed learner2, which the annotation still lists.
    printf 'learner1 7 learner created\nlearner2 8 learner removed\n' >"$STANDIN/accepted_nodes"
    cleanup --yes --data-of learner2
    calls 'delete persistentvolumeclaims learner2-data'
}
