#!/bin/bash
# The stories of rehearsal.rs. Node a owns the group 'shop'.

check() { wolfpack role check shop 2>&1; }

is_ready() { check | says 'are prepared' 'Verdict' "$@"; }
finds() { check | says 'not every possible owner is ready' "$@"; }

install_shop() {
    useradd -r -G adm shop
    mkdir /opt/shop /etc/shop /opt/shop/pages
    install -d -o shop /var/log/shop
    echo 1 | tee /opt/shop/prices /opt/shop/pages/index.html /etc/ssl/shop.pem > /dev/null
    echo '10.77.0.99 stock' >> /etc/hosts
    printf '%s\n' "name = $HOSTNAME" 'certificate = /etc/ssl/shop.pem' 'backend = stock' > /etc/shop/shop.conf
    (umask 077; echo KEY=swordfish > /etc/shop/secret)
    printf '%s\n' 'import http.server, os' 'log = open("/var/log/shop/shop.log", "a")' 'prices = os.path.exists("prices") and open("prices")' \
        'http.server.socketserver.TCPServer(("", 8080), http.server.SimpleHTTPRequestHandler).serve_forever()' > /opt/shop/shop.py
    printf '%s\n' '[Service]' User=shop WorkingDirectory=/opt/shop EnvironmentFile=/etc/shop/secret 'ExecStart=python3 shop.py' \
        > /etc/systemd/system/shop.service
}

create_shop() {
    wolfpack role create service shop --address 10.77.0.60/24 --set unit=shop --set check=tcp:8080
    is_ready '10.77.0.60:8080 on the owner answers'
}

drifts_of_shop() {
    tar -C / -cf /root/before.tar etc/shop etc/ssl/shop.pem etc/hosts etc/group etc/systemd/system/shop.service opt/shop var/log/shop
    rm /etc/ssl/shop.pem
    echo KEY=marlin > /etc/shop/secret
    echo 2 > /opt/shop/pages/index.html
    chown root /var/log/shop
    touch /var/log/shop/shop.log
    sed -i /stock/d /etc/hosts
    gpasswd -d shop adm
    echo LimitNOFILE=100 >> /etc/systemd/system/shop.service
    systemctl daemon-reload
    systemd-run --unit=squatter --socket-property=ListenStream=8080 true
    nft 'table inet f { chain c { type filter hook input priority 0; ip saddr != 10.77.0.1 tcp dport 8080 drop; }; }'
    finds 'lacks file /etc/ssl/shop.pem \(named in /etc/shop/shop.conf' '/etc/shop/secret differs' '/opt/shop differs.*files add shop /opt/shop' \
        'chown shop:root /var/log/shop' 'chown shop /var/log/shop/shop.log' \
        'host stock' 'usermod -aG adm shop' LimitNOFILE 'another program' 'port 8080/tcp closed for the clients'
    keeps_secret 'swordfish|marlin'
    rm /var/log/shop/shop.log
    tar -C / -xf /root/before.tar
    systemctl daemon-reload
    systemctl stop squatter.socket
    nft delete table inet f
    is_ready
}

add_timers() {
    cd /etc/systemd/system || return
    printf '%s\n' '[Service]' User=shop ExecStart=true > mail.service
    printf '%s\n' '[Service]' ExecStart=/opt/shop/export > export.service
    printf '%s\n' '[Service]' ExecStart=true > machine.service
    printf '%s\n' '[Timer]' OnCalendar=yearly | tee mail.timer export.timer > machine.timer
    systemctl daemon-reload
}

timers_of_owner() {
    systemctl start mail.timer export.timer machine.timer
    finds "mail.timer has the state 'stopped' on node 'b'" 'role add shop export.timer'
    check > /run/checked || true
    fails grep machine.timer /run/checked
    systemctl stop mail.timer export.timer
    is_ready
}

keeps_secret() {
    local id
    id=$(wolfpack --json group status shop | grep -Eo '"id": ?"[^"]*' | head -n 1)
    wolfpack --json database get "ClusterRehearsals/${id##*\"}" > /run/records
    grep -q is_vital /run/records
    ! grep -E "$1" /run/records
}

a_wanted_difference() {
    echo 'workers = 2' >> /etc/shop/shop.conf
    finds 'shop.conf differs'
    wolfpack problem ack node-differs/shop/b/file:/etc/shop/shop.conf
    wolfpack group move shop --to b --wait
    is_ready 'acknowledged: .*shop.conf'
    wolfpack status | says 'all is well'
    wolfpack group move shop --to a --wait
}

all_commands_agree() {
    wolfpack what-if node-fails a | says 'BUT .*/opt/shop/prices'
    wolfpack group move shop 2>&1 | says 'does not have file /opt/shop/prices.*--force'
    wolfpack node update a --command true 2>&1 | says 'would risk an outage' /opt/shop/prices
}

drifts_of_site() {
    wolfpack role create nginx shop --address 10.77.0.60/24 --disk lab
    is_ready 'accepts the current configuration'
    echo 'lisen 81;' > /etc/nginx/conf.d/new.conf
    finds 'on the owner already.*new.conf:1'
    mkdir /var/log/nginx/new
    echo 'server { listen 10.77.0.60:81; access_log /var/log/nginx/new/access.log; }' > /etc/nginx/conf.d/new.conf
    echo 'proxy_set_header Authorization swordfish;' > /etc/nginx/conf.d/login.conf
    install -d -o www-data /srv/uploads
    ln -s /srv/uploads /var/www/html/uploads
    finds "would not start on node 'b'.*/var/log/nginx/new" '/srv/uploads would stay behind'
    keeps_secret swordfish
    [ ! -e /var/log/nginx/new/access.log ]
    wolfpack group move shop 2>&1 | says 'does not have the data in /srv/uploads'
    wolfpack problem ack data-stays/shop/a/path:/srv/uploads
    eventually eval 'wolfpack group move shop 2>&1 | grep "would probably not work"'
    rm /etc/nginx/conf.d/new.conf /var/www/html/uploads
    wolfpack group move shop --wait
}

sql() { runuser -u postgres -- psql -XqAt -v ON_ERROR_STOP=1 "$@"; }

drifts_of_primary() {
    localedef -i de_DE -f UTF-8 de_DE.UTF-8
    wolfpack role create postgresql-replicated shop --address 10.77.0.60/24 --from a
    sql -c 'CREATE EXTENSION hstore'
    is_ready 'own checks pass' 'clients to port 5432'
    sql -c "CREATE DATABASE \"Old Orders\" LOCALE 'de_DE.UTF-8' TEMPLATE template0" -c "ALTER SYSTEM SET work_mem = '9MB'"
    echo 'host all all 10.9.0.0/16 scram-sha-256' >> /etc/postgresql/17/main/pg_hba.conf
}

drifts_of_standby() {
    rm /usr/lib/postgresql/17/lib/hstore.so
    until sql -l | grep -q 'Old Orders'; do sleep 1; done
    finds 'lacks locale de_DE' 'Old Orders refuses a login' 'pg_hba.conf differs' 'auto.conf differs' 'hstore.so.*apt reinstall'
}

set_password() { echo 'requirepass swordfish' >> /etc/redis/redis.conf; }

drifts_in_memory() {
    wolfpack role create redis-replicated shop --address 10.77.0.60/24 --from a
    is_ready
    printf '%s\n' 'AUTH swordfish' 'CONFIG SET maxmemory 1gb' 'ACL SETUSER till on >marlin' | redis-cli
    finds 'setting maxmemory differs' 'lacks setting user till'
    keeps_secret 'swordfish|marlin'
    wolfpack role remove shop --yes
    wolfpack role create mariadb-replicated shop --address 10.77.0.60/24 --from a
    is_ready
    mariadb -e 'SET GLOBAL max_connections = 200'
    finds 'setting max_connections differs'
}

firewall_of_owner() {
    ufw allow 3343
    ufw --force enable
    finds 'closed for all clients.*ufw allow 8080/tcp'
    ufw allow from 192.168.5.0/24 to any port 8080,8443 proto tcp
    is_ready 'closed for this node'
    ufw route allow 80/tcp
    sysctl -w net.ipv4.ip_forward=1
}

both_are_up() { [ "$(wolfpack status | grep -cE '^[ab] +up')" = 2 ]; }

firewalls_of_standby() {
    ufw allow from 10.77.0.1
    ufw allow 3343
    ufw --force enable
    finds "node 'b' has port 8080/tcp closed.*ufw allow 8080/tcp"
    ufw allow to 10.77.0.60 port 8080
    is_ready 'firewall admits'
    ufw disable
    firewall-offline-cmd --add-port=3343/udp --add-port=3343/tcp
    systemctl start firewalld
    # While ufw unloads its rules it drops every packet, which can be long enough to exclude this node.
    eventually both_are_up
    finds 'firewall-cmd --permanent --add-port=8080/tcp'
    firewall-cmd --add-port=8080/tcp
    is_ready 'firewall admits'
    systemctl stop firewalld
    sysctl -w net.ipv4.ip_forward=0
    systemctl start docker
    wolfpack resource create front --group shop --type load-balancer --depends-on shop-address --set port=80 --set servers=10.77.0.200 --set check=none
    wolfpack group online shop --wait
    finds "node 'b' does not forward port 80/tcp.*DOCKER-USER"
    iptables -I DOCKER-USER -m conntrack --ctstate DNAT -j ACCEPT
    is_ready 'firewall forwards'
}
