#!/usr/bin/env bats
# Tests the live view of `paxosd top` with ten real nodes, as a person sees it.

load common

setup() {
    until_true 60 well
    export PAXOSD_CONFIG=$PAXOSD_DATA/cluster.dev.yaml
}
teardown() { close_terminal; }

@test "the live view fits 80 columns, opens a folder, and gives the terminal back" {
    paxosd keys put shop/orders/7 paid
    terminal 80x24 C.UTF-8 "modes=\$(stty -g); '$PAXOSD_BIN' top shop --caller nobody; [ \$modes = \$(stty -g) ]"
    sees '^Load of .nobody. in .shop/.: 0 writes/s'
    keys BSpace
    sees '^  shop/ '
    nothing_wraps
    keys s s s s s
    sees 'sort \(size\)'
    keys q
    sees 'ended with 0'
    on_screen '^before'

    close_terminal
    terminal 80x24 C.UTF-8 "'$PAXOSD_BIN' top shop"
    sees '^  shop/orders/ '
    keys Down Down
    sees '^> shop/orders/ '
    keys Enter
    sees '^Load in .shop/orders/.'
    keys C-c
    sees 'ended with 0'
}
