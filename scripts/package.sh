#!/usr/bin/env bash
# Builds the packages into dist/: a Debian package, and an archive with a static program for all
# other Linux systems.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

# shellcheck source=scripts/lib/release.sh
source scripts/lib/release.sh

usage() {
    cat <<TEXT
Usage: scripts/package.sh [deb | archive]

Builds into dist/; without a word, both:
  deb       paxosd_VERSION_ARCHITECTURE.deb, for Debian and Ubuntu
  archive   paxosd-VERSION-linux-ARCHITECTURE.tar.gz, whose program needs no libraries

Both need Rust, a C compiler and Python 3. The package also needs dpkg-deb and dpkg-shlibdeps
(Debian: apt-get install dpkg-dev). The archive also needs musl-gcc (Debian: apt-get install
musl-tools) and the Rust target ARCHITECTURE-unknown-linux-musl, which rustup adds.

Environment:
  PAXOSD_BIN         a finished program for the package; without it, scripts/optimize.sh builds one
  PACKAGE_MAINTAINER the package's maintainer, as NAME <ADDRESS>; default the user of Git
  MUSL_LICENCE       musl's copyright file, for the archive; default the one in /usr/share
  CARGO_TARGET_DIR   where Cargo builds; default target
TEXT
}

fail() {
    printf 'package.sh: %s\n' "$1" >&2
    exit 1
}

case $#:${1:-} in
    0:) kinds=(deb archive) ;;
    1:deb | 1:archive) kinds=("$1") ;;
    1:-h | 1:--help)
        usage
        exit
        ;;
    *)
        usage >&2
        exit 2
        ;;
esac

target=${CARGO_TARGET_DIR:-target}
version=$(source_version)
SOURCE_DATE_EPOCH=$(source_date)
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT

# texts PROGRAM: writes man/ and completions/ into the working directory, with PROGRAM.
texts() {
    local shell
    "$1" man "$work/man"
    mkdir -p "$work/completions"
    for shell in bash zsh fish; do
        "$1" completions "$shell" >"$work/completions/paxosd.$shell"
    done
}

# Prints the maintainer of the package. dpkg installs a package whose maintainer has no address, but
# Debian's policy requires an address.
find_maintainer() {
    local pattern='^[^<>[:cntrl:]]+ <[^<>@[:space:]]+@[^<>@[:space:]]+>$'
    if [[ -n ${PACKAGE_MAINTAINER:-} ]]; then
        [[ $PACKAGE_MAINTAINER =~ $pattern ]] ||
            fail "PACKAGE_MAINTAINER must have the form NAME <ADDRESS>"
        printf '%s\n' "$PACKAGE_MAINTAINER"
    elif ! git_user; then
        printf 'package.sh: warning: the maintainer has no address; set PACKAGE_MAINTAINER\n' >&2
        printf 'The paxosd authors\n'
    fi
}

deb() {
    local root=$work/debian/paxosd program=${PAXOSD_BIN:-} architecture maintainer needs
    maintainer=$(find_maintainer)
    command -v dpkg-shlibdeps >/dev/null || fail "dpkg-shlibdeps is missing; install dpkg-dev"
    scripts/notices.py >"$work/THIRD-PARTY-NOTICES"
    if [[ -z $program ]]; then
        scripts/optimize.sh
        program=$target/optimized/release/paxosd
    fi
    texts "$program"

    install -D -m 0755 -t "$root/DEBIAN" packaging/debian/*
    install -D -m 0755 "$program" "$root/usr/bin/paxosd"
    install -D -m 0644 -t "$root/usr/lib/systemd/system" packaging/*.service
    install -D -m 0644 -t "$root/etc/paxosd" packaging/cluster.yaml
    install -D -m 0644 -t "$root/usr/share/doc/paxosd/examples" config/{cluster,three}.yaml \
        k8s/monitoring/{alerts.yaml,dashboard.json}
    install -D -m 0644 LICENSE "$root/usr/share/doc/paxosd/copyright"
    install -D -m 0644 -t "$root/usr/share/doc/paxosd" CHANGELOG.md "$work/THIRD-PARTY-NOTICES"
    install -D -m 0644 -t "$root/usr/share/man/man1" "$work"/man/*
    gzip -9n "$root/usr/share/doc/paxosd/CHANGELOG.md" "$root"/usr/share/man/man1/*
    local share=$root/usr/share
    install -D -m 0644 "$work/completions/paxosd.bash" "$share/bash-completion/completions/paxosd"
    install -D -m 0644 "$work/completions/paxosd.zsh" "$share/zsh/vendor-completions/_paxosd"
    install -D -m 0644 -t "$share/fish/vendor_completions.d" "$work/completions/paxosd.fish"

    # dpkg-shlibdeps finds the libraries that the program needs. It wants to see a source package;
    # this is the smallest one.
    printf 'Source: paxosd\n\nPackage: paxosd\nArchitecture: any\n' >"$work/debian/control"
    needs=$(cd "$work" && dpkg-shlibdeps -O debian/paxosd/usr/bin/paxosd)
    architecture=$(dpkg --print-architecture)
    printf '/etc/paxosd/cluster.yaml\n' >"$root/DEBIAN/conffiles"
    # A tilde sorts before the end: 1.0.0-rc.1 comes before 1.0.0.
    cat >"$root/DEBIAN/control" <<TEXT
Package: paxosd
Version: ${version/-/\~}
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$root" | cut -f 1)
Depends: passwd, ${needs#shlibs:Depends=}
Recommends: ca-certificates
Section: database
Priority: optional
Description: replicated log and key-value store with the API of etcd
 paxosd keeps keys, locks and an ordered list of values the same on several
 machines, while some of them fail. It is Multi-Paxos as a service: one program,
 with plain HTTP and the API of etcd.
TEXT
    dpkg-deb --build --root-owner-group -Zxz "$root" dist
}

# Prints the path of the licence of musl, which the static program contains.
find_musl_licence() {
    local file
    for file in /usr/share/{doc,licenses}/musl*/{copyright,COPYRIGHT}; do
        [[ -f $file ]] || continue
        printf '%s\n' "$file"
        return
    done
    fail "musl's copyright file is missing; put its path into MUSL_LICENCE"
}

archive() {
    local architecture name musl_licence
    architecture=$(rustc -vV | sed -n 's/^host: \([^-]*\)-.*/\1/p')
    name=paxosd-$version-linux-$architecture
    command -v musl-gcc >/dev/null || fail "musl-gcc is missing; Debian has it in musl-tools"
    rustup target add "$architecture-unknown-linux-musl" ||
        fail "Rust cannot build static programs here: its target for musl is missing"
    musl_licence=${MUSL_LICENCE:-$(find_musl_licence)}
    scripts/notices.py --target "$architecture-unknown-linux-musl" --musl-licence "$musl_licence" \
        >"$work/THIRD-PARTY-NOTICES"
    cargo build --profile dist --locked --bin paxosd --target "$architecture-unknown-linux-musl"
    local program=$target/$architecture-unknown-linux-musl/dist/paxosd
    texts "$program"

    mkdir "$work/$name"
    cp -r "$program" "$work"/{man,completions,THIRD-PARTY-NOTICES} \
        packaging/{cluster.yaml,*.service} k8s/monitoring/{alerts.yaml,dashboard.json} \
        LICENSE CHANGELOG.md "$work/$name"
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mode=go=rX \
        --mtime="@$SOURCE_DATE_EPOCH" -c "$name" | gzip -9n >"dist/$name.tar.gz"
    printf 'package.sh: built dist/%s.tar.gz\n' "$name"
}

command -v python3 >/dev/null || fail "python3 is missing; it collects the licence notices"
mkdir -p dist
for kind in "${kinds[@]}"; do
    "$kind"
done
