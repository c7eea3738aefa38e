# shellcheck shell=sh
# A floating IP of Hetzner Cloud. ADDRESS is its numeric ID. A project may make 3,600 requests an hour.

: "${API_URL:=https://api.hetzner.cloud/v1}"
case $SERVER_ID in *[!0-9]*) fail "SERVER_ID must be the numeric ID of this server" 2 ;; esac

owner() {
    request GET "/floating_ips/$ADDRESS" '.floating_ip | objects | .server // "none"'
}

assign() {
    action=$(request POST "/floating_ips/$ADDRESS/actions/assign" '.action.id | numbers' "{\"server\": $SERVER_ID}") &&
        await_action "/floating_ips/actions/$action" success error
}
