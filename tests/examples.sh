#!/usr/bin/env bash
# Runs an example of docs/use/clients.md against a cluster that runs on this machine.
#
#   tests/examples.sh python [PORTS]     PAXOSD_PYTHON: a Python with etcd3gw; default python3
#   tests/examples.sh go [PORTS]         in the directory of a Go module that has etcd's client
#
# PORTS is the port of client1 without its last digit; 600 by default.
set -euo pipefail

page=$(dirname -- "${BASH_SOURCE[0]}")/../docs/use/clients.md
case ${1:-} in
    python) file=example.py run=("${PAXOSD_PYTHON:-python3}") ;;
    go) file=example.go run=(go run) ;;
    *)
        sed -n '2,7s/^# \?//p' "${BASH_SOURCE[0]}" >&2
        exit 2
        ;;
esac

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$page" |
    sed -E "s/\b600([12])\b/${2:-600}\1/g" >"$work/$file"
timeout 600 "${run[@]}" "$work/$file" | diff - <(printf '%s\n' blue green locked)
