#!/bin/bash
# The stories of pair.rs. The third machine is only the clients' gateway, and a client.

SITE=10.77.0.50

within() {
    local end=$((SECONDS + $1))
    shift
    until "$@" > /run/said 2>&1; do
        [ $SECONDS -lt $end ] || { cat /run/said; wolfpack status; wolfpack events | tail -n 20; return 1; } >&2
        sleep 0.2
    done
}

status_says() { wolfpack status | says "$@"; }
event_says() { wolfpack events -a --severity warning | says "$@"; }
has_site() { ip -br address | grep -qF "$SITE/"; }
is_served() { within 30 curl -fsm 1 $SITE; }
serves() { within 60 has_site; }
stays_idle() { sleep "$1"; ! has_site; }
note_server() { systemctl show -p MainPID nginx > /run/server; }
has_same_server() { has_site && systemctl show -p MainPID nginx | cmp - /run/server; }

drop_heartbeats() {
    nft 'table inet lab {
        chain in { type filter hook input priority 0; udp dport 3343 drop; }
        chain out { type filter hook output priority 0; udp dport 3343 drop; }
    }'
}

use_gateway() {
    printf '%s\n' '[Service]' "ExecStartPre=+ip route replace default via $1" |
        install -D /dev/stdin /etc/systemd/system/wolfpackd.service.d/gateway.conf
    ip route replace default via "$1"
    systemctl daemon-reload
}

brings_site() { has_site || wolfpack group move site --to "$HOSTNAME" --wait; }

# Both are members, and this node runs the site with the deciding vote. So many losses have a node avoided.
decides() {
    within 90 wolfpack node resume a
    within 90 wolfpack node resume b
    within 90 brings_site
    within 90 status_says '^a +up' '^b +up' "node '$HOSTNAME' has the deciding vote"
    note_server
    sync -f /
}

# The agent asks the test to cut the power, and succeeds when its request is gone.
add_agent() {
    cat > /usr/local/sbin/fence_mock <<'END'
#!/bin/sh
case $(grep '^action=') in
*metadata) echo '<resource-agent/>' ;;
*monitor) ;;
*) request=/power/asked-by-$(hostname); touch "$request"; while [ -e "$request" ]; do sleep 0.1; done ;;
esac
END
    chmod +x /usr/local/sbin/fence_mock
    cd /etc/wolfpack || return
    grep -qx "name = \"$1\"" wolfpack.toml || cat joined.toml >> wolfpack.toml
    sed -i "/^name = \"$1\"/a fence = [{ agent = \"/usr/local/sbin/fence_mock\" }]" wolfpack.toml
    wolfpackd --check
    sync -f /
    systemctl restart wolfpackd
}

updates() {
    wolfpack node update --command 'systemctl restart wolfpack-guard' --reboot never > /dev/null
    wolfpack events -a --severity warning | fails grep 'takes over from'
}
