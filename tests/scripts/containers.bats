#!/usr/bin/env bats
# Tests paxos-client.sh and monitor.sh with the containers of compose.yaml and compose.three.yaml.
# Needs Docker and Compose. PAXOS_IMAGE names the image. Without it, the tests build one from the
# paxosd under test and the libraries that it needs.

load common

setup_file() {
    export COMPOSE=docker-compose
    ! docker compose version >/dev/null 2>&1 || COMPOSE='docker compose'
    $COMPOSE version
    docker info >/dev/null
    export COMPOSE_PROJECT_NAME=paxosscripts$RANDOM PAXOS_TARGET=compose SEES_S=90
    export FILE=$BATS_FILE_TMPDIR/compose.yaml
    # Without ports of this machine, which others may have.
    sed '/^ *ports:/d' "$ROOT/compose.yaml" >"$FILE"
    if [[ -z ${PAXOS_IMAGE:-} ]]; then
        export PAXOS_IMAGE=$COMPOSE_PROJECT_NAME:test
        make_image "$PAXOS_IMAGE"
    fi
    compose up -d 3>&-
    until_true 120 all_containers_well
}

teardown_file() {
    [[ -n ${FILE:-} ]] || return 0
    compose down --volumes 3>&-
    [[ ${PAXOS_IMAGE:-} != "$COMPOSE_PROJECT_NAME:test" ]] || docker rmi "$PAXOS_IMAGE"
}

teardown() {
    close_terminal
    [[ $COMPOSE_PROJECT_NAME != *three ]] || three down --volumes 3>&-
}

compose() {
    # shellcheck disable=SC2086 # The command may be of two words.
    $COMPOSE --project-directory "$ROOT" -f "$FILE" "$@" >/dev/null 2>&1
}

# make_image NAME: paxosd, its libraries, and a data directory of the user that it runs as.
make_image() {
    local files=$BATS_FILE_TMPDIR/files library
    mkdir -p "$files"/usr/local/bin "$files"/var/lib/paxosd "$files"/tmp
    cp "$PAXOSD_BIN" "$files/usr/local/bin/paxosd"
    for library in $(ldd "$PAXOSD_BIN" | grep -oE '/[^ ]+'); do
        mkdir -p "$files/${library%/*}"
        cp -L "$library" "$files$library"
    done
    tar -C "$files" --owner=65532 --group=65532 -c . | docker import \
        --change 'USER 65532:65532' \
        --change 'ENTRYPOINT ["/usr/local/bin/paxosd"]' --change 'CMD ["run"]' \
        --change 'ENV PAXOSD_CONFIG=/etc/paxosd/cluster.yaml PAXOSD__DATA_DIR=/var/lib/paxosd' \
        --change 'LABEL org.opencontainers.image.title=paxosd' - "$1" >/dev/null
}

all_containers_well() {
    "$ROOT/paxos-client.sh" status | grep -q '^leader.*10 of 10 nodes healthy'
}

container() {
    docker ps -aq --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME" \
        --filter "label=com.docker.compose.service=$1"
}

newest() { "$ROOT/paxos-client.sh" -c client2 read --limit 1 | cut -f2-; }

@test "the menu writes through one container, and another reads it" {
    until_true 60 all_containers_well
    terminal 80x24 pt_BR.UTF-8 ./paxos-client.sh
    sees 'Opção:$'
    on_screen '^Paxos: cliente interativo \(Compose\)'
    on_screen '^líder: proposer[123]; .*10 de 10 nós saudáveis'
    keys 2 Enter
    sees 'Valor para client1'
    typed $'it\'s "typed" $(ok) coração ✓'
    keys Enter
    sees 'gravado por client1: índice [0-9]+, slot'
    [ "$(newest)" = $'"it\'s \\"typed\\" $(ok) coração ✓"' ]
    keys Enter
    sees 'Opção:$'
    keys 8 Enter
    sees '^client2 +cliente +atendendo'
    keys Enter
    sees 'Opção:$'
    keys q Enter
    sees 'ended with 0'
}

@test "the monitor sees a container go and come back, and writes go on meanwhile" {
    until_true 60 all_containers_well
    terminal 80x24 en_US.UTF-8 './monitor.sh -i 1'
    sees '^leader: proposer[123]; .*10 of 10 nodes healthy'
    on_screen '^Paxos monitor \(Compose\)'
    on_screen '^acceptor1 +voting'
    docker kill "$(container acceptor1)"
    sees '^acceptor1 +down'
    on_screen '2 of 3 acceptors vote, 2 needed'
    "$ROOT/paxos-client.sh" write 'with one acceptor missing'
    [ "$(newest)" = '"with one acceptor missing"' ]
    docker start "$(container acceptor1)"
    sees '^acceptor1 +voting'
    sees '^leader: .*10 of 10 nodes healthy'
    keys q
    sees 'ended with 0'
}

# three ARGUMENT...: Compose with compose.three.yaml, in the current directory.
three() { $COMPOSE -f compose.three.yaml "$@"; }

machines_well() { "$ROOT/paxos-client.sh" status | grep -q '^leader.*12 of 12 nodes healthy'; }

@test "the manual's commands and the scripts work with compose.three.yaml" {
    local command advice
    export COMPOSE_PROJECT_NAME=${COMPOSE_PROJECT_NAME}three
    cd "$BATS_TEST_TMPDIR"
    cp -r "$ROOT/config" .
    # Docker chooses the ports of this machine.
    sed -E 's/127.0.0.1:[0-9]+:/127.0.0.1::/' "$ROOT/compose.three.yaml" >compose.three.yaml
    three up -d 3>&-
    until_true 120 machines_well
    command=$(grep -A 1 'compose.three.yaml up -d$' "$ROOT/docs/operate/docker.md" | tail -n 1)
    command=${command/#docker compose/$COMPOSE}
    [[ $(bash -c "${command/ exec / exec -T }") == *'12 of 12 nodes healthy'* ]]
    "$ROOT/paxos-client.sh" -c client3 write 'through a machine'
    [ "$(newest)" = '"through a machine"' ]
    run "$ROOT/monitor.sh" -n -l -v -k
    [[ $output == *learner3*state_hash=*'  | '* && $output != *'is not running'* ]]
    # With Docker, but without a browser.
    ln -s "$(command -v docker)" .
    PATH=$BARE_PATH:$PWD run "$ROOT/paxos-client.sh" open
    [ "$(grep -cE '^  [a-z]+[123] +http://127.0.0.1:[0-9]+/health$' <<<"$output")" -eq 12 ]
    three kill machine1 machine2
    # shellcheck disable=SC2016 # eval expands it.
    until_true 60 eval '"$ROOT/paxos-client.sh" status | grep "start it: .*machine1$" >advice'
    advice=$(sed -n '1s/.*start it: //p' advice)
    bash -c "$advice" 3>&-
    until_true 120 "$ROOT/paxos-client.sh" -c client1 write 'after the advice'
}
