#!/usr/bin/env bash
# MinIO, the S3 server of the tests. It comes from conda-forge into target/minio.
#
#   minio.sh                  installs it
#   minio.sh HOST:PORT DIR    serves the bucket `backups` to `tester` with `test-secret`
set -euo pipefail

prefix=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.." && pwd)/target/minio
if (($# == 0)); then
    [[ -x $prefix/bin/minio ]] ||
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge minio-server
    exit
fi
mkdir -p "$2/backups"
# It must not look for updates. MINIO_CI_CD makes it take less memory, and any disk.
HOME=$2.home MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on \
    MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=test-secret \
    exec "$prefix/bin/minio" server --quiet --address "$1" "$2"
