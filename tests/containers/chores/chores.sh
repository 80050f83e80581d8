#!/bin/bash
# What people do to servers. Each function runs on one node, with 'set -e', and tidies up after itself.
# $shop is the address of the database.

sql() { runuser -u postgres -- psql -XqAt -v ON_ERROR_STOP=1 "$@"; }
runs_here() { systemctl --quiet is-active "$1"; }
database_file() { echo /etc/postgresql/*/main/"$1"; }

# The applications, as they run before there is a cluster.

install_applications() {
    version=1 upgrade_worker
    sed -i '1i host all postgres 10.77.0.0/24 trust' "$(database_file pg_hba.conf)"
    echo "listen_addresses = '*'" >> "$(database_file postgresql.conf)"
    printf '%s\n' '#!/usr/sbin/nft -f' 'flush ruleset' > /etc/nftables.conf
    # The manual advises KeepConfiguration=yes, which this administrator has not read.
    printf '%s\n' '[Match]' Name=public '[Network]' IPv6AcceptRA=no \
        "Address=$(ip -4 -brief address show public | awk '{ print $3 }')" > /etc/systemd/network/public.network
    systemctl --quiet enable --now systemd-networkd
    systemctl --quiet mask systemd-networkd-wait-online
}

use_applications() {
    systemctl restart postgresql
    sql -c 'CREATE TABLE t (n bigint)' -c 'CREATE DATABASE "Old Orders"'
    sql -d 'Old Orders' -c 'CREATE TABLE orders AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n'
    printf '%s\n' 'frontend site' '  bind :80' '  http-request return content-type text/plain string page' \
        >> /etc/haproxy/haproxy.cfg
    systemctl reload haproxy
    systemctl --quiet enable --now worker
}

# Histories.

has_a_firewall() {
    echo 'table inet filter { chain input { type filter hook input priority 0; policy drop;
        ct state established,related accept; iif lo accept; meta l4proto { icmp, ipv6-icmp } accept;
        tcp dport { 22, 80, 3343, 3346, 3347, 3348, 5432 } accept; udp dport 3343 accept; }; }' >> /etc/nftables.conf
    systemctl --quiet enable --now nftables
}

has_a_failed_unit() {
    printf '%s\n' '[Service]' ExecStart=/opt/gone/agent '[Install]' WantedBy=multi-user.target > /etc/systemd/system/agent.service
    systemctl --quiet enable --now agent
}

has_a_second_database() {
    pg_createcluster "$(ls /etc/postgresql)" reports --start -- --no-sync
}

has_other_user_numbers() {
    local former
    former=$(id -u postgres)
    systemctl stop 'postgresql@*'
    usermod -u 970 postgres
    chown -hR --from="$former" postgres /etc/postgresql /var/log/postgresql /run/postgresql
    systemctl restart postgresql
}

has_another_time_zone() {
    ln -sf /usr/share/zoneinfo/Asia/Kathmandu /etc/localtime
}

has_a_second_address() {
    echo Address=192.168.9.9/24 >> /etc/systemd/network/public.network
    networkctl reload
}

has_old_files() {
    cp /etc/haproxy/haproxy.cfg '/etc/haproxy/haproxy.cfg (copy).dpkg-old'
    cp -p "$(database_file pg_hba.conf)" "$(database_file pg_hba.conf)~"
    install -d -o postgres /var/lib/postgresql/11/main
    echo 11 > /var/lib/postgresql/11/main/PG_VERSION
}

starts_the_worker_with_su() {
    mkdir -p /etc/systemd/system/worker.service.d
    printf '%s\n' '[Service]' ExecStart= 'ExecStart=su -c worker' > /etc/systemd/system/worker.service.d/override.conf
    systemctl daemon-reload
}

# Every node of a seed has this one. Only the worker pulls the feeder in.
requires_a_feeder() {
    sed 's|/outside/ledger|/outside/required|' /usr/bin/worker | install /dev/stdin /usr/local/bin/feeder
    printf '%s\n' '[Service]' ExecStart=/usr/local/bin/feeder Restart=always > /etc/systemd/system/feeder.service
    mkdir -p /etc/systemd/system/worker.service.d
    printf '%s\n' '[Unit]' Requires=feeder.service After=feeder.service > /etc/systemd/system/worker.service.d/feeder.conf
    systemctl daemon-reload
    systemctl try-restart worker
}

has_the_feeder() { timeout 60 sh -c "until tail -n 5 /outside/required | grep -q '^$HOSTNAME '; do sleep 0.1; done"; }

# Chores. On an idle node systemd skips the cluster's units.
# On a held node a stop waits for the end of the hold, and the administrator does not.

restart_units() { timeout 10 systemctl restart worker haproxy postgresql || true; }
reload_units() { timeout 10 systemctl reload worker haproxy || true; }
enable_units() { systemctl --quiet enable worker haproxy; sync -f /etc; }
kill_units() { systemctl kill -s KILL worker haproxy || true; sleep 1; }
thaw_units() { timeout 5 systemctl thaw worker haproxy || true; }

stop_units() {
    timeout 10 systemctl stop worker haproxy || true
    sleep 3
    timeout 10 systemctl start worker haproxy || true
}

kill_and_start_worker() { systemctl --no-block restart worker; systemctl kill -s KILL worker || true; sleep 1; }
start_worker_by_timer() { systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1ms -p Wants=worker.service true; sleep 2; }
reexecute_systemd() { systemctl daemon-reexec; }
reload_firewall() { systemctl reload-or-restart nftables; }
reload_network() { systemctl restart systemd-networkd; networkctl reconfigure public; }
back_up_cluster() { systemctl start wolfpack-backup; }

# The worker appends its node and its invocation to a file on another server, as it might over NFS.
upgrade_worker() {
    local tree=/var/tmp/worker
    mkdir -p $tree/{DEBIAN,usr/bin,usr/lib/systemd/system}
    printf '%s\n' 'Package: worker' "Version: ${version:-$(date +%s.%N)}" 'Architecture: all' > $tree/DEBIAN/control
    printf '%s\n' '#!/bin/sh' 'systemctl daemon-reload' 'timeout 10 systemctl try-restart worker || true' > $tree/DEBIAN/postinst
    printf '%s\n' '#!/bin/bash' 'exec 3<> <(:)' \
        'while echo "$HOSTNAME $INVOCATION_ID" >> /outside/ledger; do read -rt 0.02 -u 3; done' > $tree/usr/bin/worker
    printf '%s\n' '[Service]' ExecStart=worker ExecReload=true Restart=always '[Install]' WantedBy=multi-user.target \
        > $tree/usr/lib/systemd/system/worker.service
    chmod +x $tree/DEBIAN/postinst $tree/usr/bin/worker
    dpkg-deb -Znone -b $tree $tree.deb 2> /dev/null
    dpkg -i $tree.deb
}

# A job of the worker's group that never ends, and leaves its session. One that runs here already goes on.
start_a_job() {
    local work='run=$HOSTNAME-$(date +%s%N); while echo $run >> /outside/job; do sleep 0.05; done' lines
    chmod 666 /outside/job
    lines=$(wc -l < /outside/job)
    systemd-run --quiet --collect --uid=nobody -p KillMode=process \
        wolfpack if-owner worker -- flock -n /run/lock/job setsid --wait bash -c "${work//\$/\$\$}"
    timeout 60 sh -c "until tail -n +$((lines + 1)) /outside/job | grep -q ^$HOSTNAME-; do sleep 0.1; done"
}

upgrade_wolfpack() {
    wolfpack node update "$HOSTNAME" --command 'dpkg -i /share/wolfpack.deb' --stay > /dev/null
}

move_groups() {
    for group in shop proxy worker; do wolfpack group move $group --wait; done
}

drill_the_database() { wolfpack drill shop --yes; }
drill_own_failure() { wolfpack drill --node-fails "$HOSTNAME" --crash-safe --yes; }

edit_proxy() {
    sed -i 's/string page/&+/' /etc/haproxy/haproxy.cfg
    wolfpack files sync proxy --from "$HOSTNAME"
    ! runs_here haproxy || systemctl reload haproxy
}

# Puts a mistake into a file, runs a command, and takes the mistake out again.
with_mistake() {
    local file=$1
    echo "$2" >> "$file"
    shift 2
    "$@" || true
    sleep 2
    sed -i '$d' "$file"
    sync -f "$file"
}

mistype_proxy() {
    with_mistake /etc/haproxy/haproxy.cfg '  bnid :81' systemctl reload haproxy
    wolfpack files sync proxy
}

mistype_database() { with_mistake "$(database_file postgresql.conf)" 'work_men = 8MB' sql -c 'SELECT pg_reload_conf()'; }

mistype_wolfpack() {
    with_mistake /etc/wolfpack/wolfpack.toml '[tims' systemctl reload wolfpackd
    # A service that has restarted meanwhile has refused the file, and waits for a person.
    systemctl --no-block start wolfpackd
}

dump_and_restore() {
    local server=(-h "${shop:?}" -U postgres -d 'Old Orders')
    pg_dump "${server[@]}" -Fc -f /var/backups/orders.dump
    pg_restore "${server[@]}" --clean --single-transaction /var/backups/orders.dump
}

back_up_files() {
    # Status 1 says that files have changed meanwhile. After dozens of failovers, the log would not fit the disk twice.
    tar -C / -cf /var/backups/files.tar --exclude=pg_wal etc var/lib/postgresql var/lib/wolfpack --ignore-failed-read || [ $? = 1 ]
    tar -C / -xf /var/backups/files.tar etc/wolfpack etc/postgresql
    rm /var/backups/files.tar
    sync -f /etc
}

rotate_logs() {
    logrotate --force /etc/logrotate.conf || true
    journalctl --rotate
}

nearly_fill_disk() {
    fallocate -l $(($(df --output=avail -B1 / | tail -n 1) - (60 << 20))) /var/tmp/download.iso
    sleep 3
    rm /var/tmp/download.iso
    # A power cut would bring the file back.
    sync -f /var/tmp
}

# A second worker in Docker, with the unit of docs/split-brain.md.

install_container() {
    install -D /bin/busybox /tmp/image/bin/sh
    printf '%s\n' 'read run < /proc/sys/kernel/random/uuid' \
        'while echo $run >> /outside/container; do sleep 0.1; done' > /tmp/image/work
    tar -C /tmp/image -c . | docker import - box
    printf '%s\n' '[Service]' Environment=WOLFPACK_SLICE=box.slice 'ExecStartPre=-docker rm --force box' \
        'ExecStart=docker run --rm --init --stop-signal KILL --name box --cgroup-parent=box.slice --network none -v /outside:/outside box sh /work' \
        > /etc/systemd/system/box.service
    sync -f /etc
}

add_container() {
    wolfpack resource create box --group worker --type generic-service --set unit=box
    wolfpack group online worker --wait
}

restart_container() { timeout -s KILL 5 docker restart -t 0 box || true; }
unpause_container() { timeout -s KILL 5 docker pause box || true; timeout -s KILL 5 docker unpause box || true; }
restart_container_unit() { timeout 10 systemctl restart box || true; }
restart_docker() { timeout 20 systemctl restart docker || true; }

narrow_container_owners() {
    wolfpack resource set box --possible-owners "$HOSTNAME"
    wolfpack group offline worker --wait
    wolfpack group online worker --wait
    runs_here box
    wolfpack resource set box --possible-owners a,b
}

# A third worker, which writes to a server over TCP. The kernel queues its lines while the cables are out.

install_sender() {
    sed 's|^exec .*|& 4> /dev/tcp/10.77.0.200/7001|; s|>> /outside/ledger|>\&4|' /usr/bin/worker > /usr/bin/sender
    chmod +x /usr/bin/sender
    printf '%s\n' '[Service]' ExecStart=sender > /etc/systemd/system/sender.service
    sync -f /etc
}

add_sender() { wolfpack resource create sender --group worker --type generic-service --set unit=sender; }

# A guest without a disk, which stays in its firmware.

guest="<domain type='qemu'><name>erp</name><memory unit='MiB'>16</memory><os><type arch='x86_64'>hvm</type></os></domain>"

add_guest() {
    wolfpack group create erp
    wolfpack resource create erp-guest --group erp --type virtual-machine --set "domain=$guest" --set stop_timeout_ms=1000
    wolfpack group online erp --wait
}

start_guest() { echo "$guest" > /tmp/erp.xml; timeout 10 virsh create /tmp/erp.xml || true; }
resume_guest() { timeout 5 virsh resume erp || true; }
restart_libvirt() { timeout 20 systemctl restart libvirtd || true; }

# For a judge. Fails if a QEMU of the guest is not frozen.
no_guest_runs() {
    local pid
    for pid in $(pgrep -f '^[^ ]*qemu-system.*guest=erp'); do
        if grep -sx 'frozen 0' "/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/"$pid"/cgroup)/cgroup.events"; then return 1; fi
    done
}

# The administrator knows why a program has ended so often, and does not wait for its probation.
forgive_failures() {
    wolfpack status --json | grep -o '"resource-unstable/[^/]*' | cut -d/ -f2 | xargs -rn1 wolfpack group online
}

# The nodes' histories differ in these things, and so will their versions of the worker. The command line
# acknowledges only what has been found already, and that lapses at the next change.
accept_differences() {
    printf '{"verb":"problem-acknowledge","problem":"%s","severity":"warning","comment":""}\n' \
        node-differs/{shop,proxy,worker}/b/system:time-zone node-differs/worker/b/{package:worker,unit:worker.service} \
        node-lacks/worker/b/file:/etc/systemd/system/worker.service.d/override.conf |
        socat -t 10 - UNIX:/run/wolfpack/api.sock
}

# Drifts of the proxy's standby. The administrator mends only what a rehearsal names.

close_the_proxys_port() {
    nft 'table inet closed { chain input { type filter hook input priority 0; tcp dport 80 reject; }; }'
}

take_the_proxys_port() {
    runs_here haproxy || systemd-run --quiet --unit=squatter --socket-property=ListenStream=80 true
}

remove_the_proxys_directory() { mv /var/lib/haproxy /var/lib/haproxy.old; }
rename_the_proxys_user() { sed -i 's/^haproxy:/proxy1:/' /etc/passwd; }

mend_what_is_named() {
    case $(wolfpack role check proxy 2>&1) in
        *'port 80/tcp closed'*) nft delete table inet closed ;;
        *'another program'*) systemctl stop squatter.socket ;;
        *'lacks directory /var/lib/haproxy'*) mv /var/lib/haproxy.old /var/lib/haproxy ;;
        *"user id for"* | *'lacks user haproxy'*) sed -i 's/^proxy1:/haproxy:/' /etc/passwd ;;
    esac
    sync -f /etc
    wolfpack role check proxy || true
}
