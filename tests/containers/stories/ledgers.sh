#!/bin/bash
# Two small servers that flush each number before they acknowledge it, and their client.

install_ledgers() {
    local port
    for port in 81 82; do
        printf '%s\n' '[Service]' "ExecStart=busybox httpd -f -p $port -h /srv/$port" '[Install]' WantedBy=multi-user.target \
            > "/etc/systemd/system/ledger$port.service"
    done
    sync
}

# The second one has its data behind a link.
start_ledgers() {
    mkdir -p /srv/81/cgi-bin /srv/volume/cgi-bin /srv/more
    ln -s volume /srv/82
    tee /srv/81/cgi-bin/put > /srv/82/cgi-bin/put << 'END'
#!/bin/sh
echo $QUERY_STRING >> ../numbers && sync ../numbers && echo && echo stored
END
    chmod +x /srv/8?/cgi-bin/put
    touch /srv/81/numbers /srv/82/numbers /srv/more/file
    systemctl enable -q --now ledger81 ledger82
    sync
}

is_at_home() {
    ! wolfpack group status app || wolfpack if-owner app || wolfpack group move app --to a --wait --force
} > /dev/null 2>&1

ask() { curl -fs -m 1 "http://10.77.0.1:$1" || curl -fs -m 1 "http://10.77.0.2:$1"; }
put() { ask "$((81 + $1 % 2))/cgi-bin/put?$1" | grep -q stored; }
stored() { ask 81/numbers && ask 82/numbers; }

many_files() {
    python3 -c 'import os
for n in range(100_000):
    os.makedirs(f"/srv/81/{n % 1000}", exist_ok=True)
    open(f"/srv/81/{n % 1000}/{n}", "w").write(str(n))'
    wolfpack role create service app --address 10.77.0.60/24 --disk lab --set unit=ledger81 --set data=/srv/81 --set check=tcp:81
    [ "$(find /srv/wolfpack/app/service -type f | wc -l)" = 100002 ]
    journalctl -u ledger81 -o short-unix | awk '/Stopping/ { from = $1 } /Started/ { to = $1 } END { print "the stop took", to - from, "s" }'
}

# The application serves from the disk, but its job waits.
begin_with_a_wrong_check() {
    setsid -f wolfpack role "$@" --set check=false --ignore check > /dev/null 2>&1
    eventually sh -c 'wolfpack resource status | grep -q "not passed"'
}

cancel() {
    wolfpack job cancel
    fails wolfpack job show | says 'undo: on a: bring back'
    wolfpack job show 2>&1 | fails grep 'not be undone'
}
