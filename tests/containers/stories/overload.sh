#!/bin/bash
# Three roles on node a, for 'cargo xtask bench alarms'.

protect_redis() { echo requirepass secret >> /etc/redis/redis.conf; }
servers() { for name in nginx postgres redis-server; do pgrep -xo $name; done; ip -br address | grep -o '10.77.0.5./' | sort; }

create_roles() {
    wolfpack role create nginx web --address 10.77.0.50/24
    wolfpack role create postgresql-replicated db --address 10.77.0.51/24
    wolfpack role create redis-replicated cache --address 10.77.0.52/24
    eventually wolfpack status
    servers > /run/servers
    date +%s > /run/began
}

# In the same slice, and at the same priority, as the applications.
overload() {
    systemd-run -q -u stress stress-ng --temp-path /var/tmp --cpu $((2 * $(nproc))) --vm 2 --vm-bytes 25% --hdd 1 --hdd-bytes 256M
}

events() { wolfpack log --since $(($(date +%s) - $(cat /run/began)))s; }

is_undisturbed() {
    systemctl -q is-active stress
    servers | diff /run/servers - || { events; return 1; }
}

report() {
    events > /run/events
    for what in 'is suspected' 'is unreachable' 'has expired'; do echo "$what: $(grep -c "$what" /run/events)"; done
    wolfpack status | grep ^Failover
}
