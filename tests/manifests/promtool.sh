#!/usr/bin/env bash
# Prints the path of promtool, which checks the alert rules. Where it is missing, it is taken out of
# Debian's package into target/manifests: to install the package would start a server too.
set -euo pipefail

if [ "$#" -gt 0 ]; then
    sed -n '2,3s/^# //p' "$0"
    printf 'Usage: tests/manifests/promtool.sh\n'
    if [ "$1" = --help ] || [ "$1" = -h ]; then exit 0; else exit 2; fi
fi

if command -v promtool; then
    exit
fi

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
dir=${CARGO_TARGET_DIR:-target}/manifests
mkdir -p "$dir"
dir=$(cd "$dir" && pwd)
if [ ! -x "$dir/promtool" ]; then
    if ! command -v apt-get >/dev/null; then
        printf 'tests/manifests/promtool.sh: promtool is missing; install Prometheus\n' >&2
        exit 1
    fi
    package=$(mktemp -d)
    trap 'rm -r "$package"' EXIT
    {
        [ "$(id -u)" -ne 0 ] || apt-get update -q
        # Since Debian 13, promtool has a package of its own.
        name=prometheus
        [ -z "$(apt-cache show promtool 2>/dev/null)" ] || name=promtool
        (cd "$package" && apt-get download -q "$name")
    } >&2
    dpkg-deb --fsys-tarfile "$package"/*.deb | tar -xO ./usr/bin/promtool >"$dir/promtool.new"
    chmod +x "$dir/promtool.new"
    mv "$dir/promtool.new" "$dir/promtool"
fi
printf '%s\n' "$dir/promtool"
