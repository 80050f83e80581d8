#!/bin/sh
# A script for the type provider-address: assigns a Floating IP of Hetzner Cloud to a server.
# NOT RUN AT HETZNER. It needs curl and jq. A project may make 3,600 requests an hour.
#
#   targets       a=SERVER_ID,b=SERVER_ID
#   environment   FLOATING_IP=ID;TOKEN=secret-file:/etc/wolfpack/hetzner.token
set -eu
: "${FLOATING_IP:?}" "${TOKEN:?}"
url=${ENDPOINT:-https://api.hetzner.cloud/v1}/floating_ips/$FLOATING_IP

# Every user could read the token among the arguments.
api() { printf 'Authorization: Bearer %s\n' "$TOKEN" | curl --fail-with-body -sS -H @- "$@"; }

case $1 in
    get)
        answer=$(api "$url")
        printf '%s' "$answer" | jq -r .floating_ip.server
        ;;
    set)
        # A failed action may come with a status of success.
        answer=$(api -H 'Content-Type: application/json' -d "{\"server\": $WOLFPACK_TARGET}" "$url/actions/assign") || [ -n "$answer" ]
        printf '%s' "$answer" | jq '(.error // .action.error // empty).message | halt_error(1)'
        ;;
    *) exit 2 ;;
esac
