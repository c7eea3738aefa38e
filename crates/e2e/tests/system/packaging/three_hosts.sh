# The cluster of the floating address in "Concepts": three network namespaces on a bridge. The shell that reads this
# has mount, PID and network namespaces of its own, so nothing needs to be removed afterwards.

on() { ip netns exec "$@"; }

# Usage: boot NAME ADDRESS [AGENT_FLAG...]
boot() {
    ip netns add "$1"
    ip link add "$1" type veth peer name eth0 netns "$1"
    ip link set "$1" master br0 up
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" link set eth0 up
    ip -n "$1" link set lo up

    mkdir -p "$1/etc"
    on "$1" busybox httpd -p 80 -h "$1/etc"
    ip netns exec "$1" villein agent -node="$1" -bind="$2" -snapshot="$1/snapshot" -config-dir="$1/etc" "${@:3}" >"$1.log" 2>&1 &
    disown
    on "$1" villein wait
}

offer_address() { cp vip.json "$1/etc/" && on "$1" villein reload; }

# The link goes first, so that no peer sees a connection close.
cut_power() {
    ip link set "$1" nomaster
    ip netns pids "$1" | xargs kill -KILL
    true
}

ip link add br0 up type bridge
