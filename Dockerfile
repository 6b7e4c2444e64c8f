# The conclave binary on Debian. It runs as a non-root user and works with a read-only root file system. The manual
# lists the volumes to mount. A plain `docker build .` compiles the binary. BuildKit skips that stage if PROGRAM names
# an image that contains a built /conclave and its /licences.
ARG PROGRAM=compiled

# Base images are referenced by tag, because Debian rebuilds a tag with security fixes, which a digest would exclude.
# docs/reference/installation.md shows how to pin one.
FROM rust:1.95-slim-bookworm AS toolchain
RUN apt-get update && apt-get install -y --no-install-recommends g++ libclang-dev nodejs npm
WORKDIR /source

# The workspace with empty crates. It changes only with a manifest, so the dependencies' layer survives other edits.
FROM toolchain AS manifests
COPY . .
RUN scripts/write-empty-workspace /manifests

FROM toolchain AS compiled
COPY --from=manifests /manifests .
RUN cargo build --locked --release --bin conclave
COPY . .
# The context has no Git repository. `conclave version` prints this commit, or else "unknown".
ARG CONCLAVE_BUILD_COMMIT
# Copied files keep their times, so without `touch` Cargo would keep the empty crates.
RUN find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
    && CONCLAVE_REQUIRE_CONSOLE=1 cargo build --locked --release --bin conclave \
    && cp target/release/conclave /conclave && scripts/write-licences /licences

FROM ${PROGRAM} AS program

FROM debian:12-slim
LABEL org.opencontainers.image.title="conclave" org.opencontainers.image.version="0.5.0"
# CA roots, for identity providers with public certificates. A base image that has them needs no network here.
RUN dpkg --status ca-certificates >/dev/null 2>&1 || { apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
RUN install -d -o 10001 -g 10001 -m 0700 /var/lib/conclave && install -d -o 10001 -g 10001 -m 0750 /var/log/conclave
COPY --from=program /conclave /usr/bin/conclave
COPY --from=program /licences /usr/share/doc/conclave/licences
ENV CONCLAVE_CONFIG=/etc/conclave/node.toml \
    CONCLAVE_ADDRESSES=https://localhost:8200 \
    CONCLAVE_CA=/etc/conclave/keys/node-ca.pem
USER 10001:10001
VOLUME /var/lib/conclave
EXPOSE 8200 8201 8202
HEALTHCHECK --interval=10s --timeout=10s --start-period=60s CMD ["conclave", "health"]
ENTRYPOINT ["conclave"]
CMD ["server"]
