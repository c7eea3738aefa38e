# The image that `cargo xtask image` builds without a registry: villein, glibc, busybox and bash.
# src/image.rs stages the build context. If you can pull base images, the Dockerfile in the repository root works too.
FROM scratch
COPY root /

# Shell utilities for handlers, an unprivileged user (all of the agent's ports are above 1024), and the directories that
# this user may write to.
RUN ["/bin/busybox", "sh", "-ec", "\
    busybox --install -s /bin; \
    mkdir -m 1777 /tmp; \
    mkdir -p /etc /var/lib/villein; \
    echo 'root:x:0:0:root:/:/bin/bash' > /etc/passwd; \
    echo 'villein:x:10001:10001:villein:/var/lib/villein:/bin/bash' >> /etc/passwd; \
    echo 'root:x:0:' > /etc/group; \
    echo 'villein:x:10001:' >> /etc/group; \
    echo 'hosts: files dns' > /etc/nsswitch.conf; \
    chown villein:villein /var/lib/villein"]
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
WORKDIR /var/lib/villein

# Gossip and multicast discovery. RPC is only for commands inside the container.
EXPOSE 7946/tcp 7946/udp 5353/udp

# Makes `docker stop` leave the cluster. On SIGTERM the agent would exit without leaving.
STOPSIGNAL SIGINT

# If you change -rpc-addr or set an RPC token, set SERF_RPC_ADDR or SERF_RPC_AUTH for this check.
HEALTHCHECK CMD ["villein", "info"]

ENTRYPOINT ["villein"]
CMD ["agent", "-iface=eth0"]
