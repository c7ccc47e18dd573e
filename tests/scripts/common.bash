# shellcheck shell=bash
# What the tests share: fake tools, a terminal, and requests to the real cluster.

# with_stand_ins: uses the fake kubectl, minikube and docker of bin/. They describe a cluster with the
# real nodes, and record how they were called in $STANDIN/calls.
with_stand_ins() {
    export STANDIN=$BATS_TEST_TMPDIR/standin
    mkdir -p "$STANDIN/bin"
    : >"$STANDIN/calls"
    cp "$BATS_TEST_DIRNAME"/bin/* "$STANDIN/bin/"
    export PATH=$STANDIN/bin:$BARE_PATH
}

calls() { grep -E -- "$1" "$STANDIN/calls"; }

# no_calls PATTERN: fails where there was one. Bats does not notice a command that ! made fail.
no_calls() { if calls "$1"; then return 1; fi; }

# paxosd VERB ARG...: asks the real cluster.
paxosd() {
    PAXOSD_CONFIG=$PAXOSD_DATA/cluster.dev.yaml "$PAXOSD_BIN" "$@"
}

# node ORDER NAME: kill or start.
node() { "$PAXOSD_BIN" dev "$1" "$2" --data "$PAXOSD_DATA"; }

# all_well: starts whom a test has killed, and waits for them.
all_well() {
    local name
    for name in {proposer,acceptor}{1..3} {learner,client}{1,2}; do
        node start "$name" >/dev/null 2>&1 3>&- || true
    done
    until_true 60 well
}

well() { paxosd status | grep -q '^leader.*10 of 10 nodes healthy'; }

# until_true SECONDS COMMAND...: fails where it stays untrue so long.
until_true() {
    local end=$((SECONDS + $1))
    shift
    until "$@" 2>/dev/null; do
        ((SECONDS < end)) || return 1
        sleep 0.1
    done
}

# terminal WIDTHxHEIGHT LANG COMMAND: runs it in a terminal of its own, as a person would.
terminal() {
    # The server of an earlier terminal may still be exiting, and would drop the new session.
    tmux_socket=$(mktemp -u "$BATS_TEST_TMPDIR/tmux.XXXX")
    # A locale that this machine may lack, as a user may have it: only its name matters.
    tmux -S "$tmux_socket" -f /dev/null -u new-session -d -s test \
        -x "${1%x*}" -y "${1#*x}" \
        "cd '$ROOT'; export LANG=$2; printf 'before\n'; $3; printf 'ended with %s\n' \$?; cat" 3>&-
}

close_terminal() {
    [[ -z ${tmux_socket:-} ]] || tmux -S "$tmux_socket" kill-server 2>/dev/null || true
}

screen() { tmux -S "$tmux_socket" capture-pane -p -t test; }

# nothing_wraps: every line of the screen is a line that was printed.
nothing_wraps() {
    diff <(screen) <(tmux -S "$tmux_socket" capture-pane -pJ -t test | sed 's/ *$//')
}

# keys KEY...: as tmux names them. typed TEXT: letter by letter.
keys() { tmux -S "$tmux_socket" send-keys -t test "$@"; }
typed() { tmux -S "$tmux_socket" send-keys -t test -l -- "$1"; }

# paste TEXT: at once, as a terminal does. resize WIDTH HEIGHT: as who pulls at the window.
paste() {
    tmux -S "$tmux_socket" set-buffer -- "$1"
    tmux -S "$tmux_socket" paste-buffer -p -t test
}
resize() { tmux -S "$tmux_socket" resize-window -t test -x "$1" -y "$2"; }

# sees PATTERN: waits until the screen shows it, and shows the screen where it does not.
sees() {
    until_true "${SEES_S:-30}" on_screen "$1" && return
    printf 'the screen never showed %s:\n' "$1"
    screen
    return 1
}

# narrow WIDTH TEXT: no line has more letters. Bash counts them, for awk may count bytes.
narrow() {
    local line LC_ALL=C.UTF-8
    while IFS= read -r line; do
        ((${#line} <= $1)) || {
            printf 'too wide: %s\n' "$line"
            return 1
        }
    done <<<"$2"
}

not_on_screen() { if on_screen "$1"; then return 1; fi; }

on_screen() { screen | grep -qE -- "$1"; }

# own_cluster: `./run.sh --local` starts one beside that of the suite.
own_cluster() {
    export PAXOSD_DATA=$BATS_TEST_TMPDIR/data PAXOSD_CONFIG=$BATS_TEST_TMPDIR/cluster.yaml
    # Ports between and above those of the suite.
    awk '/_port: /{ while (match($0, /_port: [0-9]+/)) {
        port = substr($0, RSTART + 7, RLENGTH - 7)
        $0 = substr($0, 1, RSTART - 1) "_gate: " port + 10 substr($0, RSTART + RLENGTH) }
        gsub(/_gate/, "_port") } { print }' "$SUITE/cluster.yaml" >"$PAXOSD_CONFIG"
}

# in_order PATTERN...: each of the calls came, each after the one before.
in_order() {
    local pattern at=0 next
    for pattern in "$@"; do
        next=$(tail -n "+$((at + 1))" "$STANDIN/calls" | grep -nE -m 1 -- "$pattern" | cut -d: -f1)
        if [[ -z $next ]]; then
            printf 'after call %s there was no %s\n' "$at" "$pattern"
            cat "$STANDIN/calls"
            return 1
        fi
        at=$((at + next))
    done
}
