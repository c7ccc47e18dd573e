#!/usr/bin/env bats
# Tests how monitor.sh and run.sh show the report of the Kubernetes controller. The nodes are real,
# and kubectl is fake.

load common

setup() {
    until_true 60 well
    with_stand_ins
    touch "$STANDIN/namespace"
    printf '%s 1 1\n' {proposer,acceptor}{1..3} {learner,client}{1,2} >"$STANDIN/deployments"
    export PAXOS_TARGET=k8s
}

teardown() {
    close_terminal
    sed -i '/^elektion:/d' "$PAXOSD_DATA/cluster.dev.yaml"
}

# report AGE STATE REASON: what the controller wrote AGE seconds ago.
report() { printf '%s|%s|%s' "$(($(date +%s) - $1))" "$2" "$3" >"$STANDIN/controller_report"; }

monitor() { "$ROOT/monitor.sh" -n -c; }

start() { "$ROOT/run.sh" --k8s --timeout 1; }

@test "both scripts show the state, and the reason unless the file is applied" {
    local script
    for script in monitor start; do
        rm -f "$STANDIN/controller_report"
        run "$script"
        [[ $status -eq 0 && $output != *controller* ]]
        report 150 applied 'All nodes run.'
        : >"$STANDIN/calls"
        run "$script"
        [[ $status -eq 0 && $output == *'controller: applied'* ]]
        [[ $output != *'All nodes run'* && $output != *describe* ]]
        [ "$(calls paxos-controller | wc -l)" -eq 1 ]
        report 0 waiting $'A Secret is missing.\nRun a | b.'
        run "$script"
        [[ $output == *$'controller: waiting\n  A Secret is missing.\n  Run a | b.\n'* ]]
        [[ $status -eq 0 && $output == *'kubectl describe configmap paxos-controller -n paxos'* ]]
        LANG=pt_BR.UTF-8 run "$script"
        [[ $output == *$'controlador: aguardando\n  A Secret is missing.'* ]]
    done
    [[ $(PAXOS_TARGET=local monitor) != *controller* ]]
}

@test "a report on an earlier version of the ConfigMap is not shown as the present state" {
    local script
    report 0 applied ''
    sed -i 's/|/ 7|/' "$STANDIN/controller_report"
    for script in monitor start; do
        printf 7 >"$STANDIN/version"
        [[ $("$script" 2>&1) == *'controller: applied'* ]]
        printf 8 >"$STANDIN/version"
        run "$script"
        [[ $output == *'has not reported on the present file'* && $output != *applied* ]]
    done
}

@test "a stale report is shown with a warning" {
    local script
    report 200 applied ''
    for script in monitor start; do
        run "$script"
        [[ $output == *'controller: applied'*'three minutes, or the clock'*'describe pod paxos-controller-0'* ]]
    done
}

@test "the report is shown when no node answers" {
    report 0 rejected 'Line 7 has a mistake.'
    sed -i 's/ 1$/ /' "$STANDIN/deployments"
    run monitor
    [[ $status -eq 3 && $output == *'no node answers'*'controller: rejected'*'Line 7'* ]]
    run start
    [[ $status -eq 3 && $output == *'controller: rejected'*'Line 7'* ]]
    sed -i 's/ .*/ 0 /' "$STANDIN/deployments"
    run start
    [[ $status -eq 3 && $output == *'controller: rejected'*'every node is scaled to 0'* ]]
}

@test "a report with control characters or malformed fields is shown as plain text" {
    local script
    printf 'soon|new\e[2J|a\e[31m\r%%s %02000d' 0 >"$STANDIN/controller_report"
    for script in monitor start; do
        run "$script"
        [[ $status -eq 0 && $output == *'controller: new?[2J'*'a?[31m?%s 000'*'0…'*'three minutes'* ]]
        [[ ! ${output//$'\n'/} =~ [[:cntrl:]] && ! $output =~ 0{1000} ]]
    done
}

@test "a mistake in the file is shown once" {
    local mistake
    printf 'elektion: {}\n' >>"$PAXOSD_DATA/cluster.dev.yaml"
    # The events below the header also mention the mistake.
    report 0 rejected 'The last line has the unknown key elektion.'
    run monitor
    [[ $output == *'The last line'* && $(grep -c elektion <<<"${output%%CLIENTS*}") -eq 1 ]]
    # A controller that has stopped may have seen the same mistake, or an earlier one.
    mistake=$("$PAXOSD_BIN" check "$PAXOSD_DATA/cluster.dev.yaml" 2>&1 | sed -n 's#^/.*/##p')
    report 200 rejected "$mistake"
    run monitor
    [[ $output != *'last good'* && $(grep -c elektion <<<"${output%%CLIENTS*}") -eq 1 ]]
    report 200 rejected 'An earlier mistake.'
    [[ $(monitor) == *'last good configuration'*elektion*'An earlier mistake.'* ]]
    report 0 applied "$mistake"
    [[ $(monitor) == *'last good configuration'*elektion*'controller: applied'* ]]
}

@test "a long reason fits on a screen of 80x24, and goes with the report" {
    report 0 rejected "$(printf 'Correct the line. %.0s' {1..12})Done."
    terminal 80x24 en_US.UTF-8 './monitor.sh -i 1'
    sees 'Done\.'
    on_screen '^controller: rejected'
    on_screen '^client2 +serving'
    rm "$STANDIN/controller_report"
    until_true 30 not_on_screen controller
}
