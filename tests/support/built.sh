#!/usr/bin/env bash
# Prints the full path of the paxosd to test: PAXOSD_BIN, or else a built one.
set -euo pipefail

target=${CARGO_TARGET_DIR:-$(dirname -- "${BASH_SOURCE[0]}")/../../target}
for built in "${PAXOSD_BIN:-$target/debug/paxosd}" "${PAXOSD_BIN:-$target/release/paxosd}"; do
    [[ ! -x $built ]] || exec realpath --no-symlinks -- "$built"
done
printf 'no paxosd to test; run cargo quick, or set PAXOSD_BIN\n' >&2
exit 1
