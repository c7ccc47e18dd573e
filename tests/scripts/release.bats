#!/usr/bin/env bats
# Tests the scripts that build the files of a release. Nothing is compiled with Cargo: a small C
# program stands in for paxosd. tests/package tests the real package, and publishing to a registry.

load release

setup() { in_a_copy "$BATS_TEST_TMPDIR"; }

@test "optimize.sh passes a path with a space to the compiler as one flag" {
    install -D /bin/true sysroot/lib/rustlib/host/bin/llvm-profdata
    fake rustc <<'SCRIPT'
if [[ $1 == -vV ]]; then echo 'host: host'; else echo "$COPY/sysroot"; fi
SCRIPT
    # It splits the flags as Cargo does, and then ends the build.
    fake cargo <<'SCRIPT'
if [[ -v CARGO_ENCODED_RUSTFLAGS ]]; then
    tr '\037' '\n' <<<"$CARGO_ENCODED_RUSTFLAGS"
else
    printf '%s\n' $RUSTFLAGS
fi >flags
exit 1
SCRIPT
    counts=-Cprofile-generate=$COPY/target/counting/counts
    RUSTFLAGS=' -C  target-cpu=native' run scripts/optimize.sh
    diff flags <(printf '%s\n' -C target-cpu=native "$counts")
    RUSTFLAGS='' run scripts/optimize.sh
    diff flags <(printf '%s\n' "$counts")
}

@test "the notices list the linked crates, and say where the source of imbl is" {
    "$ROOT/scripts/notices.py" >notices
    version=$(sed -n '/^name = "imbl"$/{n;s/.*"\(.*\)"/\1/p}' "$ROOT/Cargo.lock")
    entry=$(grep -A6 -xF "imbl $version" notices)
    [[ $entry == *'Licence: MPL-2.0'*'Source: https://'*'source code of this library'* ]]
    number=$(sed -n 's/^  Texts: //p' <<<"$entry")
    grep -A3 -x "Text $number" notices | grep 'Mozilla Public License Version 2.0'
    # kube and mimalloc have no licence file. mimalloc's C library has one in a subdirectory.
    grep -A2 '^kube [0-9]' notices | grep '^  Texts: [0-9]'
    grep -A2 '^mimalloc [0-9]' notices | grep '^  Texts: [0-9]'
    grep 'Microsoft Corporation, Daan Leijen' notices
    run grep -E '^(criterion|proptest|serde_derive|cc|paxosd-core) [0-9]' notices
    [[ $status -eq 1 ]]
}

@test "the notices are refused if a crate's licence text or MPL source is unknown" {
    mkdir crate
    fake cargo <<'SCRIPT'
[[ $1 == metadata ]] || exec echo 'bare v1.0.0'
jq -n '{workspace_members: [], packages: [{id: "bare", name: "bare", version: "1.0.0",
    license: "MPL-2.0", license_file: null, repository: null, homepage: null,
    manifest_path: "crate/Cargo.toml"}]}'
SCRIPT
    run scripts/notices.py
    [[ $status -eq 1 && $output == *'bare 1.0.0 (MPL-2.0) has no licence file' ]]
    echo text >crate/LICENSE
    run scripts/notices.py
    [[ $status -eq 1 && $output == *'names no repository' ]]
}

@test "the package and the archive have the notices" {
    with_small_program 1.2.3
    scripts/package.sh
    dpkg-deb --extract dist/paxosd_1.2.3_*.deb package
    grep '^imbl ' package/usr/share/doc/paxosd/THIRD-PARTY-NOTICES
    tar -xzf dist/paxosd-1.2.3-linux-*.tar.gz
    grep '^imbl ' paxosd-1.2.3-linux-*/THIRD-PARTY-NOTICES
    grep 'the copyright of musl' paxosd-1.2.3-linux-*/THIRD-PARTY-NOTICES
}

@test "the package names the maintainer from PACKAGE_MAINTAINER, or else from Git" {
    with_small_program 1.2.3
    export GIT_CONFIG_GLOBAL=$COPY/gitconfig GIT_CONFIG_NOSYSTEM=1
    maintainer() { dpkg-deb --field dist/paxosd_1.2.3_*.deb Maintainer; }

    run scripts/package.sh deb
    [[ $status -eq 0 && $output == *'set PACKAGE_MAINTAINER'* ]]
    git config --global user.name 'From Git'
    git config --global user.email git@example.com
    scripts/package.sh deb
    [[ $(maintainer) == 'From Git <git@example.com>' ]]
    PACKAGE_MAINTAINER='Given <given@example.com>' scripts/package.sh deb
    [[ $(maintainer) == 'Given <given@example.com>' ]]
    PACKAGE_MAINTAINER='No Address' run scripts/package.sh deb
    [[ $status -eq 1 && $output == *'NAME <ADDRESS>'* ]]
}

# with_fake_docker ARCHITECTURE: imitates Docker and dpkg on a machine of this architecture.
with_fake_docker() {
    export ARCHITECTURE=$1 DPKG=${DPKG:-$(command -v dpkg)}
    fake docker <<'SCRIPT'
[[ $1 != build ]] || grep -q '^imbl ' dist/THIRD-PARTY-NOTICES
# The container has the repository as its working directory.
[[ $* != *scripts/package.sh ]] || scripts/package.sh
SCRIPT
    fake gh </dev/null
    fake dpkg <<'SCRIPT'
if [[ $1 == --print-architecture ]]; then echo "$ARCHITECTURE"; else exec "$DPKG" "$@"; fi
SCRIPT
}

@test "the checksums of a release candidate hold after GitHub has renamed its files" {
    with_small_program 1.2.3-rc.1
    with_fake_docker amd64
    scripts/release.sh v1.2.3-rc.1
    mkdir downloads
    for file in dist/release/*; do
        name=${file##*/}
        cp "$file" "downloads/${name//[^A-Za-z0-9._-]/.}"
    done
    (cd downloads && sha256sum --check SHA256SUMS)
    [[ $(dpkg-deb --field downloads/*.deb Version) == '1.2.3~rc.1' ]]
}

@test "the workflow's steps make one draft with the files of both architectures" {
    with_small_program 1.2.3
    mkdir artifacts
    for architecture in amd64 arm64; do
        with_fake_docker "$architecture"
        .ci/release build v1.2.3
        mv dist/release/paxosd* artifacts/
        [[ ! -e dist/paxosd && ! -e dist/THIRD-PARTY-NOTICES ]]
    done
    rm -r dist/*
    mv artifacts dist/release
    run .ci/release publish v1.2.3
    [[ $status -eq 0 && $output == *'REGISTRY is not set'* ]]

    draft=$(grep '^gh release create v1.2.3 --draft ' "$CALLS")
    [[ $draft == *SHA256SUMS* && $draft != *--prerelease* ]]
    for file in paxosd_1.2.3_{amd64,arm64}.deb paxosd-1.2.3-image{,-arm64}.tar.gz; do
        [[ $draft == *"$file"* ]]
        grep -F "$file" dist/release/SHA256SUMS
    done
    grep 'image.tar.gz *# amd64$' dist/notes.md
    grep 'image-arm64.tar.gz *# arm64$' dist/notes.md
    [[ $(<dist/notes.md) != *'docker pull'* ]]
}

@test ".ci/release with only a tag runs all steps, and compiles with the gate's Rust on Debian 12" {
    with_small_program 1.2.3-rc.1
    with_fake_docker amd64
    .ci/release v1.2.3-rc.1
    rust=$(sed -n 's/.*rustup default \([0-9.]*\).*/\1/p' "$ROOT/.github/workflows/gate.yaml")
    [[ $(<"$CALLS") == *'cargo deny check'*" rust:$rust-bookworm "*'gh release '*--prerelease* ]]
}

@test "the first step of a release refuses a tag that differs from the version" {
    with_small_program 1.2.3
    run .ci/release check v1.2.4
    [[ $status -eq 1 && $output == *'the tag must be v1.2.3, not "v1.2.4"'* && ! -e $CALLS ]]
}

@test "the image is compiled with the oldest Rust that Cargo.toml allows" {
    rust=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    grep -Fx "ARG RUST_IMAGE=rust:$rust-bookworm" Dockerfile
}

@test "a package that needs a newer C library than Ubuntu 22.04 has is not released" {
    with_small_program 1.2.3
    with_fake_docker amd64
    fake dpkg-shlibdeps <<<"echo 'shlibs:Depends=libc6 (>= 2.36), libgcc-s1 (>= 4.2)'"
    run .ci/release build v1.2.3
    [[ $status -eq 1 && $output == *'needs glibc 2.36'* && ! -e dist/release ]]
}

@test "publish.sh pushes nothing after a wrong tag or registry, or without images" {
    with_small_program 1.2.3
    fake docker </dev/null
    fake helm </dev/null
    run scripts/publish.sh v1.2.4 127.0.0.1:1/team
    [[ $status -eq 1 && $output == *'Cargo.toml has version 1.2.3'* ]]
    for registry in '' team https://127.0.0.1:1 127.0.0.1:1/Team; do
        run scripts/publish.sh v1.2.3 "$registry"
        [[ $status -eq 1 && $output == *'HOST or HOST/PATH'* ]]
    done
    run scripts/publish.sh v1.2.3 127.0.0.1:1/team
    [[ $status -eq 1 && $output == *'has no image'* && ! -e $CALLS ]]
}

@test "the archiver's unit encrypts, unless archive.env says otherwise" {
    unit=packaging/paxosd-archive.service
    fake paxosd </dev/null
    # start VARIABLES: runs the unit's command. As in systemd, archive.env overrides the unit.
    start() {
        sh -c "$(sed -n 's/^Environment=//p' "$unit"); $1; $(sed -n 's|^ExecStart=/usr/bin/||p' "$unit")"
        tail -n 1 "$CALLS"
    }
    [[ $(start ARCHIVE=/a) == 'paxosd archive run /a --key-file'?/etc/paxosd/archive.key ]]
    [[ $(start 'ARCHIVE=/a ENCRYPTION=--no-encryption') == 'paxosd archive run /a --no-encryption' ]]
}
