#!/usr/bin/env bash
# Runs scripts/package.sh in a container of Debian 12, so that the packages do not depend on the
# compiler and the C library of this machine. It builds for this machine's architecture, into dist/.
#
#   scripts/package-in-container.sh     needs Docker and dpkg-deb
#
# PACKAGE_MAINTAINER: as for scripts/package.sh. PACKAGE_IMAGE: another Debian image with rustup.
set -euo pipefail

if (($# > 0)); then
    sed -n '2,7s/^# \?//p' "$0"
    if [[ $1 == -h || $1 == --help ]]; then exit 0; else exit 2; fi
fi

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

# shellcheck source=scripts/lib/release.sh
source scripts/lib/release.sh

# The version of Rust is that of .github/workflows/gate.yaml.
image=${PACKAGE_IMAGE:-rust:1.100.1-bookworm}
# The glibc of Ubuntu 22.04, the oldest system on which docs/operate/install.md installs the package.
glibc_max=2.35

# Git in the container has no configuration, and refuses a repository of another user.
SOURCE_DATE_EPOCH=$(source_date)
PACKAGE_MAINTAINER=${PACKAGE_MAINTAINER:-$(git_user || true)}
export SOURCE_DATE_EPOCH PACKAGE_MAINTAINER

# The container runs as root. If it created the directory, the user could not empty it.
mkdir -p dist
docker run --rm --init --volume "$PWD:/source" --workdir /source --env CARGO_TARGET_DIR=/target \
    --env SOURCE_DATE_EPOCH --env PACKAGE_MAINTAINER "$image" sh -ec '
    apt-get update -q
    apt-get install -qy --no-install-recommends dpkg-dev musl-tools python3
    rustup component add llvm-tools
    scripts/package.sh'

# Debian 12 has glibc 2.36, so a dependency could begin to use a function that Ubuntu 22.04 lacks.
version=$(source_version)
package=dist/paxosd_${version/-/\~}_$(dpkg --print-architecture).deb
glibc=$(dpkg-deb --field "$package" Depends | sed -n 's/.*libc6 (>= \([^)]*\)).*/\1/p')
if dpkg --compare-versions "$glibc" gt "$glibc_max"; then
    printf 'package-in-container.sh: %s needs glibc %s, but must run with %s\n' \
        "$package" "$glibc" "$glibc_max" >&2
    exit 1
fi
