#!/bin/bash
# Colleagues and package scripts go on using systemctl on the cluster's units.

address=10.77.0.60
get() { curl -fsS -m 3 "http://$1"; }
status_says() { wolfpack status | grep -E -- "$1"; }
is_well() { status_says 'all is well'; }
main_of() { systemctl show -P MainPID "$1"; }
unit() { printf '%s\n' '[Service]' "${@:2}" '[Install]' WantedBy=multi-user.target > "$1"; }

install_applications() {
    cd /etc/systemd/system || return
    mkdir /opt/web
    # With Type=simple, `systemctl start` returns before the state directory exists.
    unit /opt/web/web.service Type=exec DynamicUser=yes StateDirectory=web Restart=on-failure \
        'ExecStart=busybox httpd -f -p 8080 -h /var/lib/web' '[Unit]' After=multi-user.target
    unit worker.service 'ExecStart=sleep 3' Restart=always
    # It has no main process, and each first start fails.
    unit pool.service Type=forking Restart=always \
        "ExecStart=sh -c 'sleep 999 & sleep 999 & rm /run/tried || ! touch /run/tried'"
    unit reader.service "ExecStart=sh -c 'sleep 1; while curl -fso /dev/null http://127.0.0.1:8080/; do sleep 0.5; done; exit 1'"
    unit api.service "ExecStart=python3 -c 'import socket; s = socket.socket(fileno=3); [s.accept()[0].send(b\"api\") for _ in range(999)]'"
    printf '%s\n' '[Socket]' ListenStream=8081 '[Install]' WantedBy=sockets.target > api.socket
    unit proxy.service 'ExecStart=busybox httpd -f -p 8082' Restart=always
    systemctl enable -q /opt/web/web.service worker pool reader api.socket proxy
    systemctl start api.socket
}

move_in() {
    systemctl start web worker proxy
    echo first > /var/lib/web/index.html
    fails wolfpack role create service web --address $address/24 --set unit=web | says 'nothing was changed' 'has data in /var/lib/web'
    wolfpack role create service web --address $address/24 --disk lab --set unit=web --set data=/var/lib/web \
        --set check=http://$address:8080/ --with worker.service,pool.service,reader.service,api.service
    wolfpack role create service proxy --address 10.77.0.61/24 --set unit=proxy
    # As the disk that it stands in for.
    wolfpack resource set web-data --hold yes
    wolfpack group set web --patience 50s
    wolfpack group move web --to b --wait=100
}

works_as_on_a_plain_server() {
    local server
    get $address:8080/ | says first
    busybox nc $address 8081 < /dev/null | says api
    server=$(main_of web)
    eventually eval '[ "$(systemctl show -P NRestarts worker)" -ge 5 ]'
    [ "$(main_of web)" = "$server" ]
    systemctl kill -s KILL api
    eventually eval "busybox nc $address 8081 < /dev/null | grep api"
    systemctl stop pool
    eventually status_says "ERROR.*'web-pool-server'.*stays stopped"
    systemctl start pool || true
    wolfpack resource offline web-reader-server --wait
    systemctl kill -s KILL web
    eventually eval 'wolfpack events | grep "systemd restarts it after a crash"'
    wolfpack resource online web-reader-server --wait
    eventually is_well
}

does_nothing_on_an_idle_node() {
    systemctl is-enabled web worker api.socket
    systemctl restart web worker api.socket
    fails systemctl is-active web worker api.socket api
}

has_booted_in_order() {
    does_nothing_on_an_idle_node
    journalctl -b -1 > /tmp/log
    journalctl -b >> /tmp/log
    fails grep -i 'ordering cycle' /tmp/log
}

stop_for_a_restore() {
    wolfpack if-owner web -- sh -c 'systemctl stop web; sleep 3'
    eventually status_says "ERROR.*'web-server'.*stays stopped"
    # The reader misses the server.
    eventually status_says web-reader-server
    # The group could not be held with these two.
    for part in worker pool; do wolfpack resource offline "web-$part-server" --wait; done
}

finish_the_restore() {
    pkill -KILL -f '^[^ ]*wolfpack-resmon --monitor'
    sleep 10
    eventually status_says "ERROR.*'web-server'.*stays stopped"
    fails systemctl is-active web
    echo restored > /var/lib/web/index.html
    systemctl start web
    for part in worker pool; do wolfpack resource online "web-$part-server" --wait; done
    eventually is_well
    systemctl is-active web reader
}

stop_before_the_loss() {
    systemctl stop web
    eventually status_says "ERROR.*'web-server'.*stays stopped"
}

is_still_stopped() {
    eventually status_says "ERROR.*'web-server' on a.*stays stopped"
    eventually grep restored /var/lib/web/index.html
    # The reader's failures do not move the group from under the restore.
    eventually status_says "'web-reader-server' failed on a: failed during maintenance"
    fails systemctl is-active web
    wolfpack resource start web-server --wait
    get $address:8080/ | says restored
    eventually is_well
    # An administrator who sets the resource offline has accepted the stop.
    systemctl stop reader
    eventually status_says "ERROR.*'web-reader-server'.*stays stopped"
    wolfpack resource stop web-reader-server --wait
    eventually eval '! status_says "stays stopped"'
    wolfpack resource start web-reader-server --wait
}

stop_the_proxy() { systemctl stop proxy; }
has_the_proxy() { eventually systemctl is-active proxy; }

move_out() {
    wolfpack role remove web --to b --yes
    get 127.0.0.1:8080/ | says restored
    systemctl is-enabled web api.socket
    systemctl is-active api.socket
}

is_left_behind() {
    [ "$(systemctl is-enabled web api.socket | xargs)" = 'linked disabled' ]
}
