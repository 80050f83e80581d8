#!/bin/bash
# Group 'web' moves between a and b. The clients are on c.

publish() { truncate -s 100M /var/www/html/large; }
create_role() { wolfpack role create nginx web --address 10.77.0.50/24 "$@"; }
move() { wolfpack group move web --to "$1" --wait; sleep 1; }
there_and_back() { move b; move a; }
has_address() { ip address | grep -qF 10.77.0.50/; }
nothing_has_failed() { wolfpack log | fails grep "resource .* is failed"; }

# They note the exit statuses of curl.
begin_clients() {
    systemd-run -q sh -c 'curl -so /dev/null --limit-rate 5M http://10.77.0.50/large; echo $? > /run/download'
    systemd-run -q -u asker sh -c 'while sleep 0.01; do curl -so /dev/null http://10.77.0.50/; echo $?; done > /run/asked'
    eventually test -s /run/asked
}

none_was_refused() {
    sort /run/asked | uniq -c | says ' 0$'
    fails grep -x 7 /run/asked
}

all_have_succeeded() {
    eventually test -s /run/download
    fails grep -vx 0 /run/asked /run/download
}

# The client sends nothing. nginx would close the connection in order, and cat would succeed.
begin_listener() {
    systemd-run -q bash -c 'exec 3<> /dev/tcp/10.77.0.50/80; touch /run/listens; cat <&3; echo $? > /run/listened'
    eventually test -e /run/listens
}

drain_briefly() { wolfpack resource set web-address --set drain_ms=2000; wolfpack resource restart web-address; }
listener_was_reset() { eventually test -s /run/listened; says '^1$' < /run/listened; }

a_checkpoint_comes_first() {
    wolfpack group create web --preferred a,b
    wolfpack resource create db --group web --type generic-service --set unit=postgresql@17-main
    wolfpack group online web --wait
    move b
    tr -d '\n' < /var/log/postgresql/postgresql-17-main.log | says 'starting: immediate force wait.*fast shutdown request'
}

a_failed_preparation_only_warns() {
    wolfpack resource set db --set "prepare=sh -c 'sleep 1; ls /absent'"
    wolfpack resource create second --group web --type generic-service --set unit=nginx --set "prepare=sh -c 'sleep 2; false'"
    wolfpack group online web --wait
    move a
    move b
    wolfpack log --incident 1 | says 'it moves unprepared: .*No such file' '; requested by an admin' 'groups prepare, and still serve'
    nothing_has_failed
}

export REDISCLI_AUTH=secret
set_password() { echo 'requirepass secret' >> /etc/redis/redis.conf; }
is_well() { wolfpack status | grep -q 'all is well'; }
# The stories reach the standby at the address of its node.
create_database() { wolfpack role create "$1-replicated" web --address 10.77.0.50/24 --set listen=all; eventually is_well; }
stays() { fails wolfpack group move web --to b --wait --force; eventually has_address; }
has_key() { redis-cli -h 10.77.0.50 get key | says kept; }

# It would outlast the preparation of a move.
start_long_script() {
    systemd-run -q -E REDISCLI_AUTH redis-cli eval "local last = redis.call('time')[1] + 45; repeat until redis.call('time')[1] + 0 > last" 0
    sleep 1
    redis-cli ping | says BUSY
}

# A paused standby still sends its acknowledgements. The arguments run before the move.
a_lagging_redis_is_not_promoted() {
    redis-cli -h 10.77.0.2 client pause 600000 write
    redis-cli set key kept
    "$@"
    stays
    eventually has_key
    redis-cli -h 10.77.0.2 client unpause
    eventually is_well
    move b
    has_key
}

standby_lacks_key() { [ "$(redis-cli -h 10.77.0.2 exists key)" = 0 ]; }

begin_anew() {
    eventually is_well
    move a
    redis-cli del key
    eventually is_well
    eventually standby_lacks_key
}

open_session() {
    systemd-run -q -u session --uid postgres psql -c 'select pg_sleep(3600)'
    eventually pgrep -f '^postgres.*SELECT'
}

session_is_open() { systemctl is-active session; }

# The server drops that standby after 5 s.
hang_receiver_and_move() {
    pkill -STOP -f '^postgres.*walreceiver'
    fails wolfpack group move web --to b --wait --force | says 'is cancelled, because node b .* an up-to-date copy'
    pg_isready -h 10.77.0.50
    fails has_address
}

a_move_to_a_paused_node_stops_nothing() {
    local pid
    wolfpack resource set db --set 'prepare=sleep 25'
    move a
    pid=$(systemctl show -P MainPID postgresql@17-main)
    wolfpack group move web --to b
    wolfpack node pause b
    eventually fails status_has ' to b'
    wolfpack log | says 'is cancelled, because node b .* paused'
    [ "$(systemctl show -P MainPID postgresql@17-main)" = "$pid" ]
}

a_drain_waits_for_another_chance() {
    local pid
    pid=$(systemctl show -P MainPID postgresql@17-main)
    wolfpack node resume b
    wolfpack node pause a --drain
    eventually status_has ' to b'
    wolfpack node pause b
    eventually fails status_has ' to b'
    [ "$(systemctl show -P MainPID postgresql@17-main)" = "$pid" ]
    wolfpack node resume b
    eventually fails systemctl is-active postgresql@17-main
}

# The former primary needs 5 s to load its keys again, and the standby answers meanwhile.
a_loading_redis_stays_good() {
    printf '%s\n' 'key-load-delay 1000' 'loading-process-events-interval-bytes 1024' >> /etc/redis/redis.conf
    seq -f 'set %g x' 5000 | redis-cli > /dev/null
    redis-cli set key kept
    wolfpack group offline web --wait
    sleep 1
    wolfpack group online web --wait
    has_address
    has_key
}

status_has() { wolfpack status | grep -q "$1"; }

fail_to_save_without_standby() {
    wolfpack node pause b --drain --wait
    redis-cli set key kept
    rm -f /var/lib/redis/dump.rdb
    mkdir /var/lib/redis/dump.rdb
    redis-cli bgsave
    eventually status_has 'on a: it cannot save'
}

# The port is taken, so the standby fails at each of its starts.
a_failed_standby_hides_no_warning() {
    systemd-run -q -u squatter redis-server --save ''
    eventually redis-cli ping
    wolfpack node resume b
    eventually status_has 'on b is failed: '
    status_has 'on a: it cannot save'
    systemctl stop squatter
}

the_standby_takes_over() {
    eventually status_has 'b (standby, may lack'
    move b
    has_key
}

all_is_well_once_it_can_save() {
    journalctl --cursor-file /run/read > /dev/null
    wolfpack role check web
    journalctl --cursor-file /run/read | fails grep 'does not answer a login'
    rmdir /var/lib/redis/dump.rdb
    redis-cli bgsave
    eventually is_well
    has_key
}
