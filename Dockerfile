# One image for every role. Which node a container is, PAXOSD_NAME or NODE_ID says; the configuration
# is mounted at /etc/paxosd, and what acceptors and learners keep lies in /var/lib/paxosd.
#
#   docker build -t paxos-node:latest .
#
# Where there is no image registry or no crates.io:
#   --build-arg RUST_IMAGE=…      an image with Rust and a C linker, and with Python 3 for the
#                                 licence notices
#   --build-arg RUNTIME_IMAGE=…   an image with the C library that the program is linked with; it
#                                 needs no shell
#   vendor/                       as `cargo vendor` makes it: the crates come from there
#   dist/paxosd                   a finished program: nothing is compiled, and any image with a
#                                 shell may be the RUST_IMAGE
#   dist/THIRD-PARTY-NOTICES      the output of scripts/notices.py for that finished program
#
# For a faster program, scripts/optimize.sh builds twice, and runs a cluster in between:
#   --build-arg OPTIMIZE=yes      rustup must be able to add llvm-tools
#
# The target `etcd` stands in for etcd's image. It gets etcdctl and etcdutl from that image:
#   docker build --target etcd --build-arg ETCD_IMAGE=… -t paxosd-etcd:latest .
#
# It keeps to what the classic builder of Docker 20.10 knows, so that every builder takes it.

# The program is linked with the C library of Debian 12, as in the Debian package. It therefore also
# runs if RUNTIME_IMAGE names an image of Debian 12. The tag names the version of Rust, because Docker
# would reuse an older `rust:1` image from its cache, which cannot compile paxosd.
ARG RUST_IMAGE=rust:1.100-bookworm
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian13:nonroot
# No default: the classic builder runs the stages of the target `etcd` for the default image too,
# and that build must not need etcd's image.
ARG ETCD_IMAGE=
ARG OPTIMIZE=no

# Sorts what was sent. The stages below depend on the files that they copy from here, not on this
# stage, so a change in a source file leaves the layer of the dependencies as it is.
FROM ${RUST_IMAGE} AS context
WORKDIR /context
COPY . .
RUN set -eu; \
    mkdir /dependencies /sources; \
    [ ! -e LICENSE ] || mv LICENSE /sources/; \
    if [ -e dist/paxosd ]; then \
        mv dist /sources/; \
    else \
        mv Cargo.lock /dependencies/; \
        install -D -t /dependencies/scripts scripts/notices.py; \
        # Cargo wants a program in each package before it builds what they depend on.
        for package in . crates/*; do \
            mkdir -p "/dependencies/$package/src"; \
            mv "$package/Cargo.toml" "/dependencies/$package/"; \
            : >"/dependencies/$package/src/lib.rs"; \
            echo 'fn main() {}' >"/dependencies/$package/src/main.rs"; \
        done; \
        if [ -d vendor ]; then \
            mv vendor /dependencies/; \
            mkdir /dependencies/.cargo; \
            printf '[source.%s]\n%s\n' \
                crates-io 'replace-with = "vendor"' \
                vendor 'directory = "vendor"' >/dependencies/.cargo/config.toml; \
        fi; \
        mv src crates scripts /sources/; \
    fi

FROM ${RUST_IMAGE} AS build
ARG OPTIMIZE
# As in .cargo/config.toml, which is not copied.
ENV AWS_LC_SYS_NO_JITTER_ENTROPY=1
WORKDIR /build
COPY --from=context /dependencies/ ./
RUN if [ -e Cargo.toml ] && command -v python3; then \
        mkdir dist && scripts/notices.py >dist/THIRD-PARTY-NOTICES; \
    fi
# By a profile, the dependencies too are built anew each time.
RUN if [ -e Cargo.toml ] && [ "$OPTIMIZE" = no ]; then \
        cargo build --profile dist --locked --bin paxosd; \
    fi
COPY --from=context /sources/ ./
# The files carry the time of their last change, which may lie before the build above: without a
# new one, Cargo would take the empty program for the real one.
RUN set -eu; \
    if [ ! -e dist/paxosd ]; then \
        find src crates/*/src -type f -exec touch {} +; \
        mkdir -p dist; \
        if [ "$OPTIMIZE" = no ]; then \
            cargo build --profile dist --locked --bin paxosd; \
            scripts/strip.sh target/dist/paxosd dist/paxosd; \
        else \
            rustup component add llvm-tools; \
            scripts/optimize.sh; \
            scripts/strip.sh target/optimized/release/paxosd dist/paxosd; \
        fi; \
    fi; \
    install -D -m 0755 dist/paxosd /image/usr/local/bin/paxosd; \
    ln -s paxosd /image/usr/local/bin/etcd; \
    install -d -m 0755 /image/etc/paxosd /image/var/lib /image/usr/share/doc/paxosd; \
    [ ! -e LICENSE ] || install -m 0644 LICENSE /image/usr/share/doc/paxosd/copyright; \
    if [ -e dist/THIRD-PARTY-NOTICES ]; then \
        install -m 0644 dist/THIRD-PARTY-NOTICES /image/usr/share/doc/paxosd/; \
    else \
        echo 'warning: this image has no licence notices; see the top of the Dockerfile' >&2; \
    fi; \
    mkdir /data

FROM ${ETCD_IMAGE:-context} AS etcd-source

# Picks etcd's tools in a stage with a shell, because etcd's image may have none. etcd 3.4 has no
# etcdutl.
FROM ${RUST_IMAGE} AS etcd-tools
ARG ETCD_IMAGE
COPY --from=etcd-source /usr/local/bin/ /source/
RUN set -eu; \
    install -d -m 0755 /image/usr/local/bin /image/var/etcd /image/var/lib/etcd; \
    if [ -n "$ETCD_IMAGE" ]; then \
        if [ ! -e /source/etcdctl ]; then \
            echo "$ETCD_IMAGE has no /usr/local/bin/etcdctl; name an official image of etcd" >&2; \
            exit 1; \
        fi; \
        install -m 0755 /source/etcdctl /image/usr/local/bin/; \
        [ ! -e /source/etcdutl ] || install -m 0755 /source/etcdutl /image/usr/local/bin/; \
    fi

# Like etcd's image, it has no entry point and no health check, and it runs as root, who owns the
# files that etcd has written. The default data directory depends on the working directory.
FROM ${RUNTIME_IMAGE} AS etcd
LABEL org.opencontainers.image.title="paxosd-etcd" \
    org.opencontainers.image.description="paxosd in place of etcd, with the tools of etcd" \
    org.opencontainers.image.licenses="MIT AND Apache-2.0"
USER 0
COPY --from=etcd-tools /image/ /
COPY --from=build /image/usr/ /usr/
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# The default image. It must be the last stage.
FROM ${RUNTIME_IMAGE}
LABEL org.opencontainers.image.title="paxosd" \
    org.opencontainers.image.description="A Multi-Paxos consensus service: one daemon, four roles, plain HTTP" \
    org.opencontainers.image.version="0.6.0" \
    org.opencontainers.image.licenses="MIT"
ENV PAXOSD_CONFIG=/etc/paxosd/cluster.yaml \
    PAXOSD__DATA_DIR=/var/lib/paxosd
# A number, so that Kubernetes can see that it is not root.
USER 65532:65532
# A leader hands over before it goes.
STOPSIGNAL SIGTERM
# It gives up by itself after 2 s; on a busy machine it takes longer than that to begin.
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s --retries=3 \
    CMD ["/usr/local/bin/paxosd", "health"]
ENTRYPOINT ["/usr/local/bin/paxosd"]
CMD ["run"]
COPY --from=build /image/ /
# A named volume takes over its owner from here when it is first mounted.
COPY --from=build --chown=65532:65532 /data/ /var/lib/paxosd/
