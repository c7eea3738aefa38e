# shellcheck shell=sh
# A reserved IP of DigitalOcean. ADDRESS is the IPv4 address itself. A token may make 5,000 requests an hour, and 250 a minute.

: "${API_URL:=https://api.digitalocean.com/v2}"
case $SERVER_ID in *[!0-9]*) fail "SERVER_ID must be the numeric ID of this Droplet" 2 ;; esac

owner() {
    request GET "/reserved_ips/$ADDRESS" '.reserved_ip | objects | .droplet.id // "none"'
}

assign() {
    action=$(request POST "/reserved_ips/$ADDRESS/actions" '.action.id | numbers' "{\"type\": \"assign\", \"droplet_id\": $SERVER_ID}") &&
        await_action "/reserved_ips/$ADDRESS/actions/$action" completed errored
}
