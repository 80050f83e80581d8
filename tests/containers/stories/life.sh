#!/bin/bash
# The stories of life.rs.

SITE=10.77.0.50
DATABASE=10.77.0.60
CACHE=10.77.0.70
PG=postgresql@17-main

becomes_well() {
    local end=$((SECONDS + 240))
    until wolfpack status | grep -q 'all is well'; do
        [ $SECONDS -lt $end ] || { wolfpack status; return 1; }
        sleep 1
    done
}

host() { cat /run/server 2> /dev/null || echo "$1"; }
sql() { PGPASSWORD=secret PGCONNECT_TIMEOUT=2 timeout 5 psql -XqAt -h "$(host 10.77.0.60)" -U postgres -c "$1"; }
redis() { timeout 5 redis-cli --no-auth-warning -e -h "$(host 10.77.0.70)" -a secret "$@"; }
put() { [ ! -e /run/paused ] && sql "INSERT INTO t VALUES ($1)" && redis sadd numbers "$1" > /dev/null; }
# The numbers that both have, while the site serves its page.
stored() {
    curl -fsm 2 "$(host 10.77.0.50)" | grep -q 'our page' &&
        sql 'SELECT DISTINCT n FROM t' > /run/of-sql && redis smembers numbers > /run/of-redis &&
        sort /run/of-sql /run/of-redis | uniq -d
}
pause_writing() { touch /run/paused; sleep 1; }
resume_writing() { rm /run/paused; }
follow_the_plain_server() { echo 10.77.0.11 > /run/server; }

start_plain_servers() { systemctl enable -q --now nginx postgresql redis-server; systemctl start $PG; }

create_site() {
    systemctl enable -q --now nginx
    echo 'our page' > /var/www/html/index.html
    wolfpack role create nginx web --address $SITE/24 --from a
    wolfpack files add web /var/www/html
    becomes_well
}

create_roles() {
    echo 'requirepass secret' >> /etc/redis/redis.conf
    start_plain_servers
    su - postgres -c "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE t (n int)\""
    wolfpack role create postgresql-replicated shop --address $DATABASE/24 --from a
    wolfpack role create redis cache --address $CACHE/24 --disk data --from a
    create_site
}

token() { grep -om1 'wolfpack1-[^ ]*' /share/token; }
join() { wolfpack node join "$(token)" 2>&1 | tee /run/joined; fails grep 'not prepared' /run/joined; }
is_told_to_evict() { fails wolfpack node join "$(token)" | says 'wolfpack node remove b'; }

names_whom_it_awaits() {
    eventually eval "wolfpack status | head -n 1 | grep 'Cluster demo: .*waiting for node b.*quorum force --dead b'"
}

back_up() {
    systemctl start wolfpack-backup.service
    mkdir /mnt/backup
    cp /var/backups/wolfpack/node.tar /mnt/backup
    cp /var/backups/wolfpack/*.backup /mnt/backup/Mon.backup
    su - postgres -c 'pg_basebackup -D - -Ft -X fetch -c fast' > /mnt/backup/shop.tar
    tar -C / -cf /mnt/backup/web.tar etc/nginx var/www/html
}

one_address_changes() {
    fails wolfpack cluster readdress 10.77.0.2=10.77.0.1 --yes | says 'used twice'
    fails wolfpack cluster readdress 10.77.0.2=$SITE --yes | says 'address of resource'
    fails wolfpack cluster readdress 10.77.0.2=10.77.0.12 | says 'node b has 10.77.0.12' 'add --yes'
    wolfpack cluster readdress 10.77.0.2=10.77.0.12 --yes | says 'give this machine the address'
    wolfpack node pause b --drain --wait
    ip address del 10.77.0.2/24 dev public
    ip address add 10.77.0.12/24 dev public
    systemctl restart wolfpack-guard
    eventually wolfpack node resume b
}

all_addresses_change() {
    local number
    number=$(ip -4 -o address show private | sed 's|.*inet 10.88.0.\([0-9]*\)/.*|\1|')
    ip -4 address flush dev private
    ip -4 address flush dev public
    ip address add "10.89.0.$number/24" dev private
    ip address add "10.77.0.$number$number/24" dev public
}

readdress_all() {
    eventually eval "wolfpack status | head -n 1 | grep -q 'cluster readdress'"
    wolfpack cluster readdress 10.88.0.0/24=10.89.0.0/24 10.77.0.1=10.77.0.11 10.77.0.12=10.77.0.22 --yes
}

a_removal_is_refused() {
    fails dpkg --purge wolfpack | says 'wolfpack cluster dissolve' 'wolfpack node leave'
    becomes_well
}

is_plain() { [ ! -e /etc/wolfpack/wolfpack.toml ] && ! pgrep -x wolfpackd && ! systemctl cat nginx | grep wolfpack; }
purge() { eventually is_plain; dpkg --purge wolfpack; }

inventory() {
    find /etc /srv /opt /usr/local /var/lib /var/www /var/backups -xdev \( -path '/var/lib/postgresql/*/main*' \
        -o -path /var/lib/dpkg -o -path /var/lib/apt -o -path /var/lib/systemd \) -prune \
        -o -type f -exec md5sum {} + -o -printf '%y %p\n' | sort
    nft list ruleset
}
take_inventory() { inventory > /root/inventory; sync; }

# As docs/leave.md lists them.
only_data_and_listed_files_differ() {
    inventory | diff /root/inventory - | awk '/^[<>]/ { print $NF }' | sort -u |
        grep -Ev '^/var/www/|^/(etc|var/lib)/redis|\.before-wolfpack|^/etc/(passwd|group|g?shadow)-?$' |
        grep -Ev '^/etc/postgresql/17/main/(postgresql|pg_hba|pg_ctl|start)\.conf$|/zz-wolfpack\.conf$|^/etc/sysctl\.d/60-.*-addresses\.conf$' |
        grep -Ev '\.wants/(nginx|redis-server|postgresql)|^/etc/rc.\.d/|/redis\.service$' |
        fails grep .
}

wrong_tokens_are_named() {
    fails wolfpack node join wolfpack-witness1-10.99.0.3-3345-0123456789abcdefghjkmnpqrstvwxyz | says 'invitation of a witness'
}

a_closed_port_is_named() {
    nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in udp dport 3343 drop'
    join > /dev/null &
    eventually grep 'open UDP port 3343' /run/joined
    nft delete table inet wall
    wait $!
}

a_forced_removal_frees_the_application() {
    WOLFPACK_FORCE=1 dpkg --purge wolfpack | says "Role 'web' is released"
    systemctl start nginx
}

a_new_cluster_is_made() {
    curl -fs localhost | says 'our page'
    wolfpack cluster create again --network public
    wolfpack role create nginx web --address $SITE/24
    curl -fs $SITE | says 'our page'
}

# On machines, with a real mirror.
install_ledger() {
    printf '%s\n' '[Service]' 'ExecStart=busybox httpd -f -p 81 -h /var/lib/ledger' '[Install]' 'WantedBy=multi-user.target' \
        > /etc/systemd/system/ledger.service
    mkdir -p /var/lib/ledger
    systemctl enable -q --now ledger
}

create_ledger() {
    wolfpack role create service ledger --address $SITE/24 --mirror 16M --on a:vg0,b:vg0 --from a \
        --set unit=ledger --set data=/var/lib/ledger
    echo 'written in the cluster' > /var/lib/ledger/line
    becomes_well
}

lose_the_volumes() { dd if=/dev/zero of=/dev/vdc bs=1M count=32 oflag=direct conv=fsync status=none; }

the_mirror_gets_a_new_address() {
    ip address add 10.88.0.12/24 dev private
    ip address add 10.77.0.12/24 dev public
    wolfpack cluster readdress 10.88.0.2=10.88.0.12 10.77.0.2=10.77.0.12 --yes
    becomes_well
    drbdsetup show all | says '10\.(88|77)\.0\.12:'
}

the_new_node_gets_the_ledger() {
    wolfpack cluster dissolve --to b --yes | says 'volumes of disk .ledger. stay'
    eventually curl -fs localhost:81/line | says 'written in the cluster'
    drbdsetup show all | fails grep .
}
