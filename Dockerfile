# One program on Debian, for a user without rights and a root file system that is not written to.
# docs/install.md tells what to mount where. A plain `docker build .` compiles the program. BuildKit leaves
# that out when PROGRAM names an image that holds a built one as /conclave, and /licences of what is in it.
ARG PROGRAM=compiled

# Images stand here by tag: Debian's are built anew under it with security mends, which a digest would keep out.
# docs/install.md has the command that pins one.
FROM rust:1.95-slim-bookworm AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends g++ libclang-dev
WORKDIR /source
COPY . .
RUN cargo build --locked --profile distribution --bin conclave && cp target/distribution/conclave /conclave \
    && scripts/write-licences /licences

FROM ${PROGRAM} AS program

FROM debian:12-slim
# CA roots, for identity providers with public certificates. A base image that has them needs no network here.
RUN dpkg --status ca-certificates >/dev/null 2>&1 || { apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
RUN install -d -o 10001 -g 10001 -m 0700 /var/lib/conclave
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
