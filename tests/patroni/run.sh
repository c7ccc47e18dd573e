#!/usr/bin/env bash
# Lets Patroni manage three PostgreSQL servers with paxosd, and breaks both; see failover.py. It runs
# on a loopback network of its own, so all ports are free. Needs root, and PostgreSQL.
#
#   tests/patroni/run.sh     PAXOSD_BIN: the paxosd to test; default a built one
#   tests/patroni/run.sh stale     on three members, of which one is cut off
set -euo pipefail

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
root=$(cd -- "$here/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}

die() {
    printf 'tests/patroni/run.sh: %s\n' "$1" >&2
    exit 1
}

[[ $(id -u) -eq 0 ]] || die "only root can make a network and become the user postgres"
id postgres >/dev/null 2>&1 || die "PostgreSQL is missing (Debian: apt-get install postgresql)"
PAXOSD_BIN=$("$root/tests/support/built.sh")
export PAXOSD_BIN PYTHONPATH=$root/tests/python PYTHONDONTWRITEBYTECODE=1

# The system's Python, because the user postgres may not read one in a home directory.
venv=$target/patroni
if ! cmp -s "$here/requirements.txt" "$venv/installed.txt"; then
    /usr/bin/python3 -m venv --clear "$venv" ||
        die "python3-venv is missing (Debian: apt-get install it)"
    "$venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv/installed.txt"
fi
export PATRONI=$venv/bin/patroni
# Whatever is left ends with this shell, which also buries orphans: Patroni waits for the process of
# its PostgreSQL to vanish.
# shellcheck disable=SC2016
exec unshare --net --pid --fork --kill-child --mount-proc -- \
    bash -c 'ip link set lo up && "$@"; exit $?' bash "$venv/bin/python3" "$here/failover.py" "$@"
