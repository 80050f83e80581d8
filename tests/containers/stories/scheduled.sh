#!/bin/bash
# Cron jobs, timers and commands of the group 'web'. Each job appends its node to a file in /outside.

unit() { local name=$1; shift; printf '%s\n' "$@" > "/etc/systemd/system/$name"; }
move() { wolfpack group move web --to "$1" --wait --force; }
lines() { grep -c "$HOSTNAME" "/outside/$1" || true; }
has_more() { [ "$(lines "$1")" -gt "$2" ]; }
work() { for name; do eventually has_more "$name" "$(lines "$name")"; done; }
workers() { pgrep -f '^/bin/sh /usr/local/bin/work '; }
has_no_workers() { ! workers > /dev/null; }
is_frozen() { grep -qx 'frozen 1' "/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/"$1"/cgroup)/cgroup.events"; }
is_online() { wolfpack if-owner web; }

install_jobs() {
    printf '%s\n' '#!/bin/sh' 'while uname -n >> "/outside/$1"; do sleep 0.1; done' | install /dev/stdin /usr/local/bin/work
    for name in command stubborn timer yearly spread; do install -m 666 /dev/null /outside/$name; done
    unit web.service '[Service]' 'ExecStart=sleep infinity'
    unit bills.service '[Service]' Type=oneshot 'ExecStart=su -s /bin/sh -c "exec work timer" nobody'
    unit bills.timer '[Timer]' OnCalendar=2099-01-01 '[Install]' WantedBy=timers.target
    unit away.service '[Service]' Type=oneshot 'ExecStart=systemd-run work escaped'
    cp /etc/systemd/system/{bills,away}.timer
    for name in yearly spread; do
        unit $name.service '[Service]' Type=oneshot "ExecStart=sh -c 'uname -n >> /outside/$name'"
        unit $name.timer '[Timer]' OnCalendar=yearly Persistent=true
    done
    echo 'ExecCondition=wolfpack if-owner web' >> /etc/systemd/system/spread.service
    mkdir -p /var/lib/systemd/timers /etc/cron.d
    touch -d '3 years ago' /var/lib/systemd/timers/stamp-{yearly,spread}.timer
    systemctl enable -q --now bills.timer away.timer
}

move_in() {
    wolfpack role create service web --address 10.77.0.60/24 --set unit=web --from a
    fails wolfpack if-owner web -- systemd-run --wait true | says 'add --may-overlap'
    WOLFPACK_MAY_OVERLAP=true wolfpack if-owner web -- systemd-run --wait true
    fails wolfpack role add web away.timer | says 'it calls systemd-run'
    systemctl --no-block start bills
    work timer
    wolfpack role add web bills.timer
    # No guard would have known that run.
    [ "$(systemctl show -P MainPID bills)" = 0 ]
}

start_jobs() {
    eventually is_online
    rm -f /run/status
    { runuser -u nobody -- wolfpack if-owner web -- sh -c 'setsid work command & wait' || echo $? > /run/status; } < /dev/null > /dev/null 2>&1 &
    systemctl --no-block start bills
    work command timer
}

jobs_outlast_a_restart() {
    wolfpack resource offline web-server --wait
    work command timer
    wolfpack resource online web-server --wait
}

jobs_are_frozen() {
    local pid
    for pid in $(workers); do eventually is_frozen "$pid"; done
    [ -n "$pid" ]
    fails wolfpack if-owner web -- touch /run/started
    [ ! -e /run/started ]
}

jobs_were_ended() {
    eventually has_no_workers
    eventually grep -qsx 255 /run/status
}

a_move_ends_them_first() {
    wolfpack if-owner web -- sh -c 'trap "" TERM; exec work stubborn' < /dev/null > /dev/null 2>&1 &
    work stubborn
    move a
    has_no_workers
    jobs_were_ended
}

# Both timers are overdue on both nodes.
timers_catch_up() {
    systemctl start spread.timer
    wolfpack resource create yearly --group web --type generic-service --set unit=yearly.timer
    wolfpack resource online yearly --wait
    for name in yearly spread; do eventually has_more $name 0; done
}

no_run_is_repeated() {
    move b
    systemctl start spread.timer
    eventually eval "journalctl -u spread | grep 'former owner has made this run'"
    # systemd has taken the other node's stamp, and so has no event to make up for.
    [ "$(systemctl show -P InactiveExitTimestampMonotonic yearly.service)" = 0 ]
    [ "$(lines yearly) $(lines spread)" = '0 0' ]
    systemctl start spread
    has_more spread 0
}

list_a_cron_job() {
    echo '@yearly root true' > /etc/cron.d/shop
    fails wolfpack files add web /etc/cron.d/shop | says 'would run a cron job in /etc/cron.d/shop on every node' 'if-owner web --'
}

guard_the_cron_job() {
    echo '@yearly root wolfpack if-owner web -- true' > /etc/cron.d/shop
    wolfpack files sync web
}
