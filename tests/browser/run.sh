#!/usr/bin/env bash
# Tests the live page in a real Chromium: against `paxosd dev`, which needs its ports free, and in
# states that are hard to cause. Screenshots are in target/browser afterwards.
#
#   tests/browser/run.sh [ARGUMENT OF PYTEST...]     PAXOSD_BIN: the paxosd to test; default a built one
#   tests/browser/run.sh picture                     also renews the pictures in the README and the manual
#   tests/browser/run.sh lint                        only checks all Python with ruff and mypy
#   tests/browser/run.sh install                     only installs the Python packages
set -euo pipefail

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
root=$(cd -- "$here/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}

die() {
    printf 'tests/browser/run.sh: %s\n' "$1" >&2
    exit 1
}

export PYTHONDONTWRITEBYTECODE=1 PICTURES=$target/browser
venv=$PICTURES/venv
if ! cmp -s "$here/requirements.txt" "$venv/installed.txt"; then
    python3 -m venv --clear "$venv" || die "python3-venv is missing (Debian: apt-get install it)"
    "$venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv/installed.txt"
fi
[[ ${1:-} != install ]] || exit 0

cd -- "$here"
if [[ ${1:-} == lint ]]; then
    others=("$root"/scripts/*.py "$root"/tests/{patroni,python,support}/*.py
        "$root"/tests/manifests/{chart_upgrades,fake_kubernetes}.py)
    "$venv/bin/ruff" check --no-cache --config pyproject.toml . "${others[@]}"
    "$venv/bin/ruff" format --no-cache --config pyproject.toml --check . "${others[@]}"
    exec "$venv/bin/mypy" --cache-dir "$PICTURES/mypy" . "${others[@]}"
fi

PAXOSD_BIN=$("$root/tests/support/built.sh")
export PAXOSD_BIN
command -v chromium >/dev/null || die "chromium is missing (Debian: apt-get install chromium)"
picture=
if [[ ${1:-} == picture ]]; then
    picture=yes
    shift
fi
"$venv/bin/pytest" "$@"
if [[ -n $picture ]]; then
    cp "$PICTURES/readme.png" "$root/docs/images/page.png"
    cp "$PICTURES/load.png" "$root/docs/images/page-load.png"
fi
