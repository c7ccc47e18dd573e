#!/usr/bin/env bash
# Runs the tests of the scripts, with ten real nodes on this machine, a real terminal in tmux, and fake
# versions of kubectl, minikube and docker. Says what is missing, and installs nothing.
#
#   tests/scripts/run.sh [OPTION OF BATS...] [FILE.bats...]
#
# PAXOSD_BIN is the paxosd to test; the default is a built one.
set -euo pipefail

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
root=$(cd -- "$here/../.." && pwd)

missing=()
for tool in bats jq tmux timeout; do
    command -v "$tool" >/dev/null || missing+=("$tool")
done
# Older ones know no tags.
if command -v bats >/dev/null &&
    ! printf 'Bats 1.8.0\n%s\n' "$(bats --version)" | sort --version-sort --check=quiet; then
    missing+=("bats 1.8 or newer")
fi
if ((${#missing[@]} > 0)); then
    printf 'tests/scripts/run.sh: missing: %s (Debian: apt-get install bats jq tmux coreutils)\n' \
        "${missing[*]}" >&2
    exit 1
fi

PAXOSD_BIN=$("$root/tests/support/built.sh")
export PAXOSD_BIN

cd -- "$here"
if [[ $* != *.bats* ]]; then
    printf '# left out, because it needs Docker: tests/scripts/run.sh containers.bats\n'
    shopt -s extglob
    files='!(containers).bats'
    # shellcheck disable=SC2086 # It is a pattern.
    set -- "$@" $files
fi
exec bats "$@"
