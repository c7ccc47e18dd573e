# shellcheck shell=bash
# A copy of the repository in which the release scripts run without compiling paxosd.

# in_a_copy DIRECTORY: makes the copy in this directory, and changes into the copy.
in_a_copy() {
    # The space is there because the scripts must work in such a path.
    export COPY="$1/a copy" CALLS=$1/calls FAKES=$1/bin
    mkdir -p "$COPY" "$FAKES"
    cp -r "$ROOT"/{.ci,.dockerignore,scripts,packaging,config,k8s} \
        "$ROOT"/{Cargo.toml,CHANGELOG.md,Dockerfile,LICENSE} "$COPY/"
    PATH=$FAKES:$PATH
    unset CARGO_TARGET_DIR CARGO_ENCODED_RUSTFLAGS PACKAGE_{IMAGE,MAINTAINER} REGISTRY
    cd "$COPY" || return
}

# fake COMMAND: replaces the command with the script on the standard input. $CALLS records its calls.
fake() {
    # shellcheck disable=SC2016 # The script expands these.
    printf '%s\n' '#!/usr/bin/env bash' 'set -eu' 'echo "${0##*/} $*" >>"$CALLS"' "$(cat)" \
        >"$FAKES/$1"
    chmod +x "$FAKES/$1"
}

# with_small_program VERSION: gives the copy this version, and makes every build yield a small C
# program. Cargo still answers questions about the real dependencies.
with_small_program() {
    sed -i "0,/^version = \".*/s//version = \"$1\"/" Cargo.toml
    export PAXOSD_BIN=$FAKES/small MUSL_LICENCE=$FAKES/musl-copyright CARGO
    CARGO=$(command -v cargo)
    cc -x c -o "$PAXOSD_BIN" - <<'C'
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int main(int count, char **words) {
    if (count == 3 && strcmp(words[1], "man") == 0) {
        mkdir(words[2], 0755);
        return chdir(words[2]) != 0 || fopen("paxosd.1", "w") == NULL;
    }
    puts("small");
}
C
    echo 'the copyright of musl' >"$MUSL_LICENCE"
    fake musl-gcc </dev/null
    fake rustup </dev/null
    fake cargo <<'SCRIPT'
case $1 in
    tree | metadata) cd "$ROOT" && exec "$CARGO" "$@" ;;
    build) install -D "$PAXOSD_BIN" "target/${*: -1}/dist/paxosd" ;;
esac
SCRIPT
}
