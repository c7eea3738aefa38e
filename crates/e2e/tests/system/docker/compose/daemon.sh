# Runs in namespaces of its own. See daemon.rs for the variables.
set -eux
trap 'tail -n 15 ./*.log' EXIT

retry() {
    for _ in $(seq 200); do
        if eval "$1" >last.log 2>&1; then return; fi
        sleep 0.5
    done
    return 1
}

start_docker() {
    dockerd --config-file=daemon.json --storage-driver=vfs --data-root=/run/data >>dockerd.log 2>&1 &
    daemon=$!
    retry 'docker info'
}

# What the load balancer's host knows.
shop_is() {
    "$VILLEIN" services -rpc-addr=127.0.0.1:7374 -state="$1" shop | grep web1
}

mount -t tmpfs tmpfs /run
ip link set lo up
ip address add 10.0.0.11 dev lo
ip address add 10.0.0.12 dev lo
iptables -P INPUT DROP
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
eval "$FIREWALL"

export DOCKER_CONFIG="$PWD" DOCKER_HOST=unix:///run/docker.sock
mkdir cli-plugins state
ln -s "$COMPOSE" cli-plugins/docker-compose
echo '{}' >daemon.json
start_docker
tar -C "$IMAGE" -c . | docker import --change='CMD ["/bin/server"]' - app

# Only the agent on web1 can take its instance out in time.
echo '{"failure_after": "10m", "retry_interval": "1s"}' >state/common.json
echo '{"docker": "/run/docker.sock", "dns_addr": ["172.17.0.1:53"], "snapshot_path": "/state/snapshot"}' >state/web1.json
"$VILLEIN" agent -node=lb -bind=10.0.0.12 -rpc-addr=127.0.0.1:7374 -config-file=state/common.json >lb.log &
docker run -d --name=agent --restart=always --network=host -v "$VILLEIN:/villein" -v /lib:/lib:ro -v /usr/lib64:/lib64:ro \
    -v /run/docker.sock:/run/docker.sock -v "$PWD/state:/state" app /villein agent -node=web1 -bind=10.0.0.11 -retry-join=10.0.0.12 -config-dir=/state
retry '"$VILLEIN" members | grep lb'

cat >compose.yaml <<'END'
name: shop
services:
  shop: {image: app, dns: [172.17.0.1], environment: [NAME], labels: {villein.service: shop, villein.port: 80}}
END
"$VILLEIN" compose publish
NAME=1 docker compose up -d
retry 'shop_is healthy'
NAME=2 "$VILLEIN" compose rollout -grace=0s
port=$(docker port shop-shop-2 80 | cut -d: -f2)
test "$(timeout 30 docker exec shop-shop-2 wget -qO- "http://shop.service.cluster.internal:$port/cgi-bin/name")" = 2

docker stop agent
shop_is healthy
docker start agent
retry '"$VILLEIN" status'

kill $daemon
wait $daemon
retry '! shop_is healthy'

# It has no restart policy, and has exited with status 0.
start_docker
retry '"$VILLEIN" status | grep "while Docker was away"'
