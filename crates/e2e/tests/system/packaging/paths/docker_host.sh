# Turns the shell's namespaces into the host web1, with the package's settings and a Docker daemon. containers.rs sets the variables.

# Changes to the directory stay in this mount namespace.
make_private() {
    mkdir -p "/run/upper$1" "/run/work$1" &&
        mount -t overlay -o "lowerdir=$1,upperdir=/run/upper$1,workdir=/run/work$1" overlay "$1"
}

start_agent() {
    villein agent -node=web1 -config-dir=/etc/villein >>agent.log 2>&1 &
    agent=$!
    villein wait
}

# The host has no systemd.
systemctl() {
    [ "$*" = 'restart villein' ] && kill "$agent" || return
    wait "$agent"
    start_agent
}

start_docker() {
    echo '{}' >daemon.json
    dockerd --config-file=daemon.json --storage-driver=vfs --data-root=/run/data >dockerd.log 2>&1 &
    dockerd=$!
    until docker info >/dev/null 2>&1; do sleep 0.5; done
}

import_image() { tar -C "$IMAGE" -c . | docker import --change='CMD ["/bin/server"]' --change="ENV NAME=$1" - "shop:$1"; }

make_private /etc && make_private /usr/share && make_private /var/lib &&
    rm -rf /etc/villein /etc/traefik /usr/share/villein /var/lib/villein &&
    mkdir /etc/villein /etc/traefik /usr/share/villein /var/lib/villein /run/villein &&
    cp "$PACKAGE/agent.json" /etc/villein && cp -r "$PACKAGE/examples" /usr/share/villein &&
    ip link add eth0 up type bridge && ip address add 10.0.0.11/24 dev eth0 &&
    start_agent && start_docker && import_image 1.4 && import_image 1.5
