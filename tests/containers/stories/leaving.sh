#!/bin/bash
# The story of leaving.rs: groups with parts of many kinds end on node a. Each job notes its runs in /run/ran.

SITE=10.77.0.50
DATABASE=10.77.0.60
CACHE=10.77.0.70
BOX=10.77.0.80
OWN=10.77.0.1
CONFIGURATION=/etc/postgresql/17/main
JOBS='timer cron listed-cron'

unit() { local name=$1; shift; printf '%s\n' "$@" > "/etc/systemd/system/$name"; }
sql() { PGPASSWORD=secret PGCONNECT_TIMEOUT=2 psql -XqAt -h "$1" -U postgres -c "$2"; }

install_applications() {
    printf '%s\n' '#!/bin/sh' 'echo "$1" >> /run/ran' | install /dev/stdin /usr/local/bin/note
    unit bills.service '[Service]' Type=oneshot 'ExecStart=note timer'
    unit bills.timer '[Timer]' 'OnCalendar=*:*:0/2' AccuracySec=10ms '[Install]' WantedBy=timers.target
    unit echo.socket '[Socket]' ListenStream=7007 '[Install]' WantedBy=sockets.target
    unit echo.service '[Service]' 'ExecStart=python3 /usr/local/bin/greet'
    printf '%s\n' 'import socket' 'listener = socket.socket(fileno=3)' 'while True: listener.accept()[0].send(b"hello\n")' > /usr/local/bin/greet
    echo 'requirepass secret' >> /etc/redis/redis.conf
    mv $CONFIGURATION/pg_hba.conf /etc/postgresql/access.conf
    ln -s ../../access.conf $CONFIGURATION/pg_hba.conf
    printf '%s\n' '[storage]' 'driver = "vfs"' 'runroot = "/run/containers"' 'graphroot = "/var/lib/containers"' > /etc/containers/storage.conf
    install -D /bin/busybox /tmp/image/bin/httpd
    tar -C /tmp/image -c . | podman import -q --change 'VOLUME /declared' - localhost/lab
    systemctl enable -q --now nginx postgresql redis-server cron bills.timer echo.socket
    systemctl restart postgresql@17-main redis-server
}

create_groups() {
    su - postgres -c "psql -c \"ALTER ROLE postgres PASSWORD 'secret'\""
    wolfpack role create postgresql-replicated shop --address $DATABASE/24 --from a
    wolfpack resource set shop-server --set "settings=archive_mode=on; archive_command=cp %p /var/tmp/%f"
    wolfpack role create redis-replicated cache --address $CACHE/24 --from a
    wolfpack role create nginx web --address $SITE/24 --from a --set everywhere=false
    wolfpack role add web echo.service
    wolfpack role add web bills.timer
    wolfpack role add web cron --set 'schedule=* * * * *' --set 'command=note cron'
    echo '* * * * * root wolfpack if-owner web -- /usr/local/bin/note listed-cron' > /etc/cron.d/listed
    wolfpack files add web /etc/cron.d/listed /var/www/html
    wolfpack group move web --to b --wait
    wolfpack role create container box --address $BOX/24 --disk lab --from a --set image=localhost/lab --set check=tcp:84 \
        --set 'options=--stop-signal=KILL --pids-limit=0 -e WORD=secret' --set 'command=/bin/httpd -f -p 84 -h /declared'
    wolfpack group move box --to b --wait
}

change_on_the_owner() {
    echo deployment > /var/www/html/last
    echo upload > /srv/docker-volumes/box/container.declared/last
}

has_left() { [ ! -e /etc/wolfpack/cluster.key ] && [ ! -e /etc/wolfpack/wolfpack.toml ]; }
has_run() { for job in $JOBS; do grep -qsx "$job" /run/ran || return; done; }
listeners() { ss -Hltn "sport = $1" | awk '{ print $4 }'; }
greets() { [ "$(timeout 5 head -n 1 < /dev/tcp/$OWN/7007)" = hello ]; }

serves_everything() {
    eventually sql $OWN 'SHOW archive_command' | says 'cp %p /var/tmp/%f'
    sql $OWN 'SHOW archive_mode' | says '^on$'
    [ -L $CONFIGURATION/pg_hba.conf ]
    redis-cli --no-auth-warning -h $OWN -a secret ping | says PONG
    # The private network has never reached the databases.
    { listeners 5432; listeners 6379; } | fails grep -E '^(0\.0\.0\.0|\*|\[::\]|10\.88\.)'
    curl -fs $OWN/last | says deployment
    eventually curl -fs $OWN:84/last | says upload
    podman inspect box | says WORD=secret
    greets
    eventually has_run
}

serves_nothing() {
    ss -Hltn | fails grep -E ':(80|84|5432|6379|7007) '
    [ ! -e /run/ran ]
}
