#!/usr/bin/env bats
# Tests the screens of monitor.sh with ten real nodes, as a person sees them.

load common

setup() { until_true 60 well; }
teardown() { close_terminal; }

monitor() { "$ROOT/monitor.sh" "$@"; }

# fits WIDTH HEIGHT: the screen is full to its last line at most, and nothing scrolled or wrapped.
fits() {
    [[ $(screen | head -n 1) =~ ^(Paxos\ monitor|Monitor\ do\ Paxos) ]]
    [[ $(screen | grep -cE '^(Paxos monitor|Monitor do Paxos)') -eq 1 ]]
    [[ $(screen | wc -l) -eq $2 ]]
    narrow "$1" "$(screen)"
}

# Questions that a test asks until the answer is yes.
three_blocks() { (($(grep -c '^Paxos monitor' "$1") >= 3)); }
no_longer_first() { [[ $(screen | head -n 1) != "$1" ]]; }
shows_in_pieces() { [[ $(screen | tr -d ' \n') == *"$1"* ]]; }
fuller_than() { (($(screen | grep -c .) > $1)); }

@test "one look in plain lines" {
    run monitor --no-follow
    [ "$status" -eq 0 ]
    [[ ${lines[0]} =~ ^Paxos\ monitor\ \(local\ cluster\)\ +20[0-9-]+\ [0-9:]+\ UTC$ ]]
    [[ ${lines[1]} =~ ^leader:\ proposer[123]\; ]]
    [[ ! ${output//$'\n'/} =~ [[:cntrl:]] ]]
    for name in {proposer,acceptor}{1..3} {learner,client}{1,2}; do
        grep -q "^$name " <<<"$output"
    done
    [ "$(grep -cE '^(PROPOSERS|ACCEPTORS|LEARNERS|CLIENTS) ' <<<"$output")" -eq 4 ]
}

@test "flags of roles combine" {
    run monitor -n --acceptors --learners
    [[ $output == *ACCEPTORS* && $output == *LEARNERS* ]]
    [[ $output != *PROPOSERS* && $output != *CLIENTS* ]]
    run monitor -n -p -c
    [[ $output == *PROPOSERS* && $output == *CLIENTS* && $output != *ACCEPTORS* ]]
}

@test "verbose shows what a node says of itself, and -k what it printed" {
    run monitor -n -l -v
    [[ $output == *state_hash=* && $output != *'| 20'* ]]
    run monitor -n -l -k
    [[ $output == *'  | 20'* && $output != *state_hash=* ]]
}

@test "-k shows the logs of the local cluster only while it watches that cluster" {
    PAXOSD_CONFIG=$SUITE/cluster.yaml run monitor -n -l -k
    [[ $output == *'  | 20'* ]]
    # Nodes of the same names: at other addresses, and of another cluster.
    local edit
    for edit in 's/host: 127.0.0.1/host: localhost/' 's/^  name: .*/  name: elsewhere/'; do
        sed "$edit" "$SUITE/cluster.yaml" >"$BATS_TEST_TMPDIR/other.yaml"
        PAXOSD_CONFIG=$BATS_TEST_TMPDIR/other.yaml run monitor -n -l -k
        [[ $output == *'has not started this learner1'* && $output != *'  | 20'* ]]
    done
    # What a cluster at the same addresses has left behind.
    cp -r "$PAXOSD_DATA"/{cluster.dev.yaml,logs} "$BATS_TEST_TMPDIR/"
    PAXOSD_DATA=$BATS_TEST_TMPDIR PAXOSD_CONFIG=$SUITE/cluster.yaml run monitor -n -l -k
    [[ $output == *'has not started this learner1'* && $output != *'  | 20'* ]]
}

@test "without a terminal each look is a block, every interval" {
    # Without the function between: what is killed is the script, and not a shell that waits for it.
    "$ROOT/monitor.sh" -p -i 1 >"$BATS_TEST_TMPDIR/out" 3>&- &
    local pid=$!
    until_true 60 three_blocks "$BATS_TEST_TMPDIR/out"
    kill "$pid"
    wait "$pid" || true
    run grep -q $'\e' "$BATS_TEST_TMPDIR/out"
    [ "$status" -eq 1 ]
}

@test "a steady screen of 80x24, in place, and the old one back at the end" {
    terminal 80x24 en_US.UTF-8 './monitor.sh --interval 1'
    sees '^q or Ctrl-C quits'
    fits 80 24
    on_screen '^CLIENTS +STATE +IN FLIGHT'
    on_screen '^client2 +serving'
    until_true 15 no_longer_first "$(screen | head -n 1)"
    fits 80 24
    keys C-c
    sees 'ended with 0'
    screen | head -n 2 | tail -n 1 | grep -q '^ended with 0'
    [ "$(screen | head -n 1)" = before ]
}

@test "at 80 columns no letter is lost" {
    local value
    printf -v value 'abcdefghij%.0s' {1..12}
    paxosd send "$value-end"
    terminal 80x40 en_US.UTF-8 './monitor.sh -a -v -i 1'
    sees '^q or Ctrl-C quits'
    fits 80 40
    # It is longer than a line, and stands on two.
    until_true 30 shows_in_pieces "$value-end"
}

@test "what is printed on a terminal of 80 columns does not wrap" {
    terminal 80x60 en_US.UTF-8 './monitor.sh -n'
    sees 'ended with 0'
    # A line that wrapped would begin in the middle of a word.
    [[ $(screen | grep -cvE '^(before|Paxos|leader|[A-Z]+ |[a-z]+[123] | {31}|ended|$)') -eq 0 ]]
}

@test "at 80 columns the events of a value are not cut" {
    local slot
    terminal 80x24 en_US.UTF-8 './monitor.sh -i 1'
    sees '^q or Ctrl-C quits'
    slot=$(paxosd send 'short enough' | sed 's/.*slot \([0-9]*\).*/\1/')
    sees "accepts slot $slot( at ballot [0-9]{15})?\$"
    sees "slot $slot is chosen( at ballot [0-9]{15})?\$"
}

@test "nodes of another cluster are shown as such" {
    sed 's/^  name: .*/  name: elsewhere/' "$PAXOSD_DATA/cluster.dev.yaml" >"$BATS_TEST_TMPDIR/other.yaml"
    PAXOSD_CONFIG=$BATS_TEST_TMPDIR/other.yaml run monitor -n
    [ "$(grep -c ' other cluster ' <<<"$output")" -eq 10 ]
}

@test "the reader reaches every line of a long screen" {
    terminal 80x24 en_US.UTF-8 './monitor.sh --verbose'
    sees '^lines 1-21 of '
    keys Down PageDown
    sees '^lines 23-43 of '
    keys End
    sees '^lines [0-9]+-([0-9]+) of \1;'
    on_screen '^leader: '
    fits 80 24
    keys Home Up
    sees '^proposer1 '
}

@test "a typo in the file is shown above the nodes" {
    local file=$PAXOSD_DATA/cluster.dev.yaml
    printf 'elektion: {}\n' >>"$file"
    run monitor -n
    sed -i '$d' "$file"
    [ "$status" -eq 0 ]
    [[ $output == *'leader: '*'last good configuration'*elektion*client2* ]]
}

@test "q ends it too" {
    terminal 80x24 en_US.UTF-8 './monitor.sh'
    sees '^q or Ctrl-C quits'
    keys q
    sees 'ended with 0'
}

@test "a value's way is seen at proposers, acceptors, learners and clients" {
    terminal 132x45 pt_BR.UTF-8 './monitor.sh -i 1'
    sees '^q ou Ctrl-C sai'
    fits 132 45
    local slot
    slot=$(paxosd send 'seen by the monitor' | sed 's/.*slot \([0-9]*\).*/\1/')
    sees "slot $slot is chosen at ballot"
    sees "accepts slot $slot at ballot"
    sees "delivers slot $slot, through index"
    sees "answers the callers of slot $slot"
    on_screen '^líder: proposer[123]'
    on_screen '^ACCEPTORS +ESTADO +SLOT +APARADO'
    on_screen '^acceptor1 +votando'
}

@test "a window that changes its size is filled again" {
    terminal 80x24 en_US.UTF-8 './monitor.sh -i 5'
    sees '^q or Ctrl-C quits'
    resize 120 40
    until_true 20 fuller_than 30
    fits 120 40
    resize 70 12
    sees '^lines 1-9 of '
    fits 70 12
}

@test "a node that is gone and the lack of a leader are seen at once" {
    terminal 80x24 en_US.UTF-8 './monitor.sh -i 1'
    sees '^leader: '
    node kill acceptor2
    sees '^acceptor2 +down'
    on_screen '2 of 3 acceptors vote'
    node kill acceptor1
    sees '^no leader elected; 1 of 3 acceptors vote'
    all_well
    sees '^leader: .*10 of 10 nodes healthy'
}

@test "the loss of the leader is seen, whoever it is" {
    local leader
    leader=$(paxosd status | sed -n '1s/^leader: \([^;]*\);.*/\1/p')
    terminal 80x24 en_US.UTF-8 './monitor.sh -p -i 1'
    sees "^leader: $leader"
    node kill "$leader"
    sees "^$leader +down"
    sees '^leader: proposer'
    not_on_screen "^leader: $leader"
    all_well
}
