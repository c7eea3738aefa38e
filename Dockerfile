# A conventional image, built from base images in a registry: `docker build -t villein .`
# `cargo xtask image` builds a smaller image and needs no registry.
ARG BUILDER=rust:1-bookworm
ARG BASE=debian:bookworm-slim

FROM ${BUILDER} AS builder
# The bundled io_uring library is written in C, and its build runs git.
RUN apt-get update \
    && apt-get install -y --no-install-recommends gcc git libc6-dev make \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /villein
COPY . .
RUN cargo build --locked --profile packaged --package villein-cli

FROM ${BASE}
# Tools for handlers: the base image has bash, and procps adds `uptime` and `ps`.
RUN apt-get update \
    && apt-get install -y --no-install-recommends procps \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --create-home --home-dir /var/lib/villein --shell /bin/bash villein
COPY --from=builder /villein/target/packaged/villein /usr/local/bin/villein

# All ports are above 1024, so neither the agent nor its handlers need privileges.
# The user is numeric so that Kubernetes can verify that it is not root.
USER 10001:10001
WORKDIR /var/lib/villein

# Gossip and multicast discovery. RPC is only for commands inside the container.
EXPOSE 7946/tcp 7946/udp 5353/udp

# Make `docker stop` a graceful leave: SIGINT leaves the cluster, whereas SIGTERM exits immediately.
STOPSIGNAL SIGINT

# If the agent uses -rpc-addr or -rpc-auth, set SERF_RPC_ADDR and SERF_RPC_AUTH so that this check can connect.
HEALTHCHECK CMD ["villein", "info"]

ENTRYPOINT ["villein"]
CMD ["agent", "-iface=eth0"]
