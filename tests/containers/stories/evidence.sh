#!/bin/bash
# nginx before a backend, on node a. Its process must outlast what is not its own fault.

status_has() { wolfpack status | grep -Eq -- "$1"; }
is_untouched() {
    eventually status_has 'all is well'
    cmp /run/nginx.pid /run/first.pid
}

install_units() {
    local units=/etc/systemd/system
    printf '%s\n' '[Service]' 'ExecStart=busybox httpd -f -p 8080 -h /srv' > $units/backend.service
    printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=sh -c "echo >> /run/once"' > $units/once.service
    printf '%s\n' '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=touch /run/tunnel' 'ExecStop=rm /run/tunnel' > $units/tunnel.service
    printf '%s\n' '[Unit]' StartLimitIntervalSec=0 '[Service]' Type=oneshot 'ExecStart=touch /run/tick' > $units/tick.service
    printf '%s\n' '[Timer]' 'OnCalendar=*:*:0/2' AccuracySec=10ms > $units/tick.timer
    echo hello > /srv/index.html
    systemctl start backend
}

create_proxy() {
    echo 'server { listen 80; location / { proxy_pass http://127.0.0.1:8080; } }' > /etc/nginx/sites-available/default
    systemctl restart nginx
    wolfpack role create nginx web --address 10.77.0.50/24 --set everywhere=false
    wolfpack resource set web-server --looks-alive-ms 500 --set check_timeout_ms=2000
    wolfpack resource restart web-server
    eventually status_has 'all is well'
    cp /run/nginx.pid /run/first.pid
}

the_backend_fails() {
    systemctl kill -s STOP backend
    eventually status_has 'unwell: the page does not come in time'
    sleep 10
    systemctl stop backend
    eventually status_has 'unwell: HTTP status 502'
    sleep 5
    systemctl start backend
    sed -i.plain 's/listen 80/& proxy_protocol/' /etc/nginx/sites-available/default
    systemctl reload nginx
    sleep 8
    mv /etc/nginx/sites-available/default{.plain,}
    systemctl reload nginx
    is_untouched
}

has_address() { ip address | grep -q 10.77.0.50/; }
has_rules() { nft list chain inet wolfpack input | grep -q drop; }
lacks_old_state() { ! nft list ruleset | grep -Eq 'wolfpack_0|10.77.0.99 \. '; }

the_network_is_tidied() {
    nft flush chain inet wolfpack input
    eventually has_rules
    # A saved firewall, with a balancer and an address of that day.
    {
        echo flush ruleset
        nft list ruleset
        printf 'add table ip wolfpack_%032d\n' 7
        echo 'add element arp wolfpack homes { 10.77.0.99 . "public" }'
    } > /run/saved
    nft -f /run/saved
    eventually lacks_old_state
    for _ in 1 2 3 4 5 6; do
        ip address flush to 10.77.0.50
        eventually has_address
    done
    eventually status_has 'keeps removing'
    is_untouched
}

has_restarted() { ! cmp -s /run/nginx.pid /run/first.pid && busybox wget -qO- -T1 10.77.0.50; }

the_server_hangs() {
    systemctl kill -s STOP nginx
    eventually has_restarted
}

nothing_cures_the_check() {
    sed -i 's/listen 80/listen 81/' /etc/nginx/sites-available/default
    systemctl reload nginx
    eventually status_has 'left running'
    sleep 15
    wolfpack group status web | says 'online +b'
    busybox wget -qO- 10.77.0.50:81 | says hello
}

is_named() { wolfpack what-if node-fails a | grep -q "'tunnel' cannot be held"; }

create_other_groups() {
    for unit in once.service tick.timer tunnel.service; do
        wolfpack group create ${unit%.*} --preferred a
        wolfpack resource create ${unit%.*} --group ${unit%.*} --type generic-service --set unit=$unit --set runs_outside=false
        wolfpack group online ${unit%.*} --wait
    done
    eventually is_named
    sleep 4
    wolfpack what-if node-fails a | tee /run/forecast
    fails grep -E "'(once|tick)' cannot" /run/forecast
}

only_the_tunnel_has_restarted() {
    is_untouched
    wc -l < /run/once | says '^1$'
    rm /run/tick
    eventually test -e /run/tick
    wolfpack events | grep -e continues -e tunnel | says "'web' continues" "'tick' continues"
}

# The keeper's open session still answers.
the_postmaster_hangs() {
    wolfpack role create postgresql-replicated db --address 10.77.0.51/24
    kill -STOP "$(head -n 1 /var/lib/postgresql/*/main/postmaster.pid)"
    eventually pg_isready -qh 10.77.0.51
    wolfpack events | grep 'answers no new connection'
}
