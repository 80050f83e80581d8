#!/bin/bash
# For 'cargo xtask bench clients'. Each cluster manager has X_install for every machine, X_create for
# node a, X_leave APPLICATION TARGET for the other node, and X_is_calm.

declare -A ADDRESS=([nginx]=10.77.0.50 [HAProxy]=10.77.0.51 [PostgreSQL]=10.77.0.52 [Redis]=10.77.0.53)
export REDISCLI_AUTH=secret

is_node() { [[ $HOSTNAME = [ab] ]]; }
own_address() { ip -4 -br address show public | grep -oP '10[0-9.]+' | head -n 1; }
has_address() { ip -br address | grep -qF "${ADDRESS[$1]}/"; }

url() {
    case $1 in
    nginx) echo http://10.77.0.50/ ;;
    HAProxy) echo http://10.77.0.51:8080/ ;;
    PostgreSQL) cat /run/patroni.url 2> /dev/null || echo 'postgresql://app:secret@10.77.0.52/app?sslmode=disable' ;;
    Redis) echo redis://:secret@10.77.0.53 ;;
    esac
}

# HAProxy's backend is the nginx of the clients' machine.
install_applications() {
    truncate -s 200M /var/www/html/large
    printf '%s\n' 'listen web' ' bind :8080' ' no log' " server one $1:80" >> /etc/haproxy/haproxy.cfg
    echo 'requirepass secret' >> /etc/redis/redis.conf
    is_node || systemctl start nginx
}

create_database() {
    runuser -u postgres -- env -C / psql -Xq -c "CREATE USER app PASSWORD 'secret'" -c 'CREATE DATABASE app OWNER app' \
        -c '\c app' -c 'SET ROLE app' -c 'CREATE TABLE t (n int)'
}

fill() {
    case $1 in
    PostgreSQL) pgbench -iqs 5 "$(url "$1")" ;;
    Redis) redis-benchmark -h 10.77.0.53 -a secret -t set -r 999999999 -d 1000 -P 50 -c 1 -n $(($2 * 1000)) -q > /dev/null ;;
    esac
}

load() {
    case $1 in
    PostgreSQL) set -- pgbench -nN -c 4 -R 400 -T 120 "$(url "$1")" ;;
    Redis) set -- redis-cli -h 10.77.0.53 -a secret -r 99999 -i 0.001 incr load ;;
    *) touch "/run/clients.download.$1"; set -- curl -s --keepalive-time 1 --limit-rate 1M -m 120 "$(url "$1")large" ;;
    esac
    systemd-run -qG --slice load -p StandardOutput=null "$@"
}

begin_clients() {
    local is_busy=$1 name urls=()
    shift
    rm -f /run/clients.*
    for name; do urls+=("$name=$(url "$name")"); ! $is_busy || load "$name"; done
    systemd-run -qG -u clients -p StandardOutput=file:/run/clients.out -p StandardError=journal python3 /root/clients.py "${urls[@]}"
    eventually test -e /run/clients.ready
    sleep 1
}

# A download that has lost its connection is a failed request. The socket shows that sooner than curl,
# and an idle socket after its next keep-alive probe.
count_cut_downloads() {
    local name
    for name in nginx HAProxy; do
        [ -e "/run/clients.download.$name" ] || continue
        sleep 2.5
        ss -Htnp state established dst "${ADDRESS[$name]}" | grep -q '"curl"' && continue
        awk -v name="$name" '$1 == name { $4++ } 1' /run/clients.out > /run/clients.counted
        mv /run/clients.counted /run/clients.out
    done
}

end_clients() {
    sleep 0.5
    touch /run/clients.end
    eventually test -s /run/clients.out
    count_cut_downloads
    systemctl stop load.slice
}

wolfpack_install() { :; }
wolfpack_create() {
    fast_create
    wolfpack role create haproxy haproxy --address 10.77.0.51/24
    wolfpack role create redis-replicated redis --address 10.77.0.53/24
}
wolfpack_leave() { ! has_address "$1" || wolfpack group move "${1,,}" --to "$2" --wait; }
wolfpack_is_calm() {
    wolfpack status | tr -d '\n' | grep -q 'all is well.*short lease' && return
    # A node that was lost three times is avoided.
    wolfpack status | grep -oP 'node resume \K[ab]' | xargs -rn 1 wolfpack node resume
    return 1
}

fast_install() { :; }
fast_create() {
    pg_ctlcluster 17 main start
    create_database
    wolfpack role create nginx nginx --address 10.77.0.50/24
    wolfpack role create postgresql-replicated postgresql --address 10.77.0.52/24
}
fast_leave() { wolfpack_leave "$@"; }
fast_is_calm() { wolfpack_is_calm; }

# The gateway is asked before a take-over, so there is one.
pair_install() {
    is_node || return 0
    printf '%s\n' '[Service]' "ExecStartPre=+ip route replace default via $1" |
        install -D /dev/stdin /etc/systemd/system/wolfpackd.service.d/gateway.conf
    ip route replace default via "$1"
}
pair_create() {
    wolfpack role create nginx nginx --address 10.77.0.50/24
    wolfpack role create haproxy haproxy --address 10.77.0.51/24
}
pair_leave() { wolfpack_leave "$@"; }
pair_is_calm() { wolfpack_is_calm; }

# The arguments are lines of each instance.
configure_keepalived() {
    is_node || return 0
    local name
    for name in nginx HAProxy; do
        printf '%s\n' "track_file $name {" "file /run/leave-$name" 'weight 0' 'init_file 0' '}' "vrrp_instance $name {" 'interface public' "$@" \
            "virtual_router_id ${ADDRESS[$name]##*.}" 'priority 200' nopreempt 'track_file {' "$name" '}' 'virtual_ipaddress {' "${ADDRESS[$name]}/24" '}' '}'
    done > /etc/keepalived/keepalived.conf
    systemctl enable -q --now nginx haproxy keepalived
}
keepalived_install() { configure_keepalived; }
keepalived_create() { sleep 5; }
keepalived_leave() { echo 1 > "/run/leave-$1"; sleep 1; echo 0 > "/run/leave-$1"; }
keepalived_is_calm() { systemctl -q is-active keepalived nginx haproxy; }

vrrp3_install() { configure_keepalived 'version 3' 'advert_int 0.1'; }
vrrp3_create() { keepalived_create; }
vrrp3_leave() { keepalived_leave "$@"; }
vrrp3_is_calm() { keepalived_is_calm; }

# The arguments are lines of the section 'totem'.
configure_corosync() {
    is_node || return 0
    local n
    {
        printf '%s\n' 'totem {' 'version: 2' 'cluster_name: bench' "$@" '}' 'quorum {' 'provider: corosync_votequorum' 'two_node: 1' '}' 'nodelist {'
        for n in a1 b2; do printf '%s\n' 'node {' "name: ${n%?}" "nodeid: ${n#?}" "ring0_addr: 10.88.0.${n#?}" '}'; done
        printf '%s\n' '}' 'system {' 'allow_knet_handle_fallback: yes' '}'
    } > /etc/corosync/corosync.conf
    systemctl enable -q --now corosync pacemaker
}
pacemaker_install() { configure_corosync 'token: 3000'; }
pacemaker_create() {
    local name
    eventually pacemaker_is_calm
    crm_attribute --name stonith-enabled --update false
    crm_attribute --type rsc_defaults --name resource-stickiness --update 100
    for name in nginx HAProxy; do
        cibadmin --create -o resources -X "<clone id='$name-servers'><primitive id='$name-server' class='systemd' type='${name,,}'/></clone>"
        cibadmin --create -o resources -X "<primitive id='$name' class='ocf' provider='heartbeat' type='IPaddr2'>
            <instance_attributes id='$name-set'><nvpair id='$name-value' name='ip' value='${ADDRESS[$name]}'/></instance_attributes></primitive>"
        cibadmin --create -o constraints -X "<rsc_colocation id='$name-with-server' rsc='$name' with-rsc='$name-servers' score='INFINITY'/>"
    done
}
pacemaker_leave() {
    crm_resource -r "$1" --ban --node "$HOSTNAME"
    eventually fails has_address "$1"
    # Asking sooner would take processor time from the move.
    sleep 3
    crm_resource --wait
    crm_resource -r "$1" --clear
}
pacemaker_is_calm() { crm_mon -1 | grep -qF 'Online: [ a b ]' && crm_resource --wait; }

tuned_install() { configure_corosync 'token: 70' 'token_retransmits_before_loss_const: 2' 'join: 30' 'consensus: 84' \
    'interface {' 'linknumber: 0' 'knet_ping_interval: 200' 'knet_ping_timeout: 1000' 'knet_pong_count: 1' '}'; }
tuned_create() { pacemaker_create; }
tuned_leave() { pacemaker_leave "$@"; }
tuned_is_calm() { pacemaker_is_calm; }

# Clients name both nodes, which is quicker than any proxy. Without timeouts they would wait for a dead one.
# The arguments are the address of etcd, and the times.
configure_patroni() {
    if ! is_node; then
        echo 'postgresql://app:secret@10.77.0.1,10.77.0.2/app?sslmode=disable&target_session_attrs=read-write&connect_timeout=2&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1' > /run/patroni.url
        systemd-run -q etcd --data-dir /var/tmp/etcd --listen-client-urls "http://$1:2379" --advertise-client-urls "http://$1:2379"
        return
    fi
    local ip
    ip=$(own_address)
    echo "{scope: db, name: $HOSTNAME, etcd3: {host: '$1:2379'}, watchdog: {mode: 'off'}, bootstrap: {dcs: {synchronous_mode: true, $2}},
        restapi: {listen: '$ip:8008', connect_address: '$ip:8008'},
        postgresql: {listen: '$ip:5432', connect_address: '$ip:5432', data_dir: /var/lib/postgresql/patroni, bin_dir: /usr/lib/postgresql/17/bin,
            use_pg_rewind: true, pg_hba: ['local all all peer', 'host all,replication all all scram-sha-256'],
            authentication: {superuser: {username: postgres, password: secret}, replication: {username: standby, password: secret}}}}" > /etc/patroni/config.yml
    systemctl enable -q --now patroni
    eventually curl -fso /dev/null http://10.77.0.1:8008/leader
}
patroni_install() { configure_patroni "$1" 'ttl: 30, loop_wait: 10, retry_timeout: 10'; }
patroni_create() { create_database; }
patroni_leave() { ! curl -fs "http://$(own_address):8008/leader" || curl -fsS "http://$(own_address):8008/switchover" -d "{\"leader\": \"$HOSTNAME\"}"; }
patroni_is_calm() { curl -fs http://10.77.0.1:8008/cluster | grep -q '"sync_standby", "state": "streaming"'; }

# Patroni 4 accepts no shorter times.
ttl20_install() { configure_patroni "$1" 'ttl: 20, loop_wait: 1, retry_timeout: 3'; }
ttl20_create() { patroni_create; }
ttl20_leave() { patroni_leave "$@"; }
ttl20_is_calm() { patroni_is_calm; }
