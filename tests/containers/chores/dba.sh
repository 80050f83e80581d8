#!/bin/bash
# A DBA's work, after the functions of chores.sh.

primary() { psql -XqAt -v ON_ERROR_STOP=1 -h "${shop:?}" -U postgres "$@"; }
is_primary() { [ "$(sql -c 'SELECT pg_is_in_recovery()')" = f ]; }
backrest() { TZ=UTC runuser -u postgres -- pgbackrest --stanza=shop "$@"; }

install_archive() {
    install -d -m 777 /outside/repo
    install -d -o postgres /srv/fast
    chown -R postgres /var/log/pgbackrest /var/spool/pgbackrest
    printf '%s\n' '[global]' repo1-path=/outside/repo repo1-retention-full=99 start-fast=y compress-type=lz4 repo1-bundle=y \
        '[shop]' "pg1-path=$(sql -c 'SHOW data_directory')" > /etc/pgbackrest.conf
    chmod 644 /etc/pgbackrest.conf
    printf '%s\n' archive_mode=on wal_keep_size=128MB max_wal_size=128MB \
        "archive_command='[ ! -e /run/slow-archive ] || sleep 3; pgbackrest --stanza=shop archive-push %p'" \
        > "$(database_file conf.d)/archive.conf"
    sync -f /etc /srv
}

begin_archive() {
    backrest stanza-create
    wolfpack group restart shop
    sql -c "CREATE TABLESPACE fast LOCATION '/srv/fast'"
    backrest backup
}

back_up_database() { ! is_primary || backrest backup --type=incr; }
change_settings() { wolfpack resource set shop-server --set "settings=work_mem=$((4 + RANDOM % 8))MB; max_connections=$(primary -c 'SHOW max_connections')"; }
mistype_settings() { ! wolfpack resource set shop-server --set settings=work_men=8MB; }
mistype_logins() { with_mistake "$(database_file pg_hba.conf)" 'host all all all scram-sha256' systemctl restart postgresql; }
kill_backend() { sql -c "COPY (SELECT) TO PROGRAM 'kill -9 \$PPID'" || sleep 2; }

try_pg_ctlcluster() {
    for action in stop start restart; do
        timeout -s KILL 5 runuser -u postgres -- pg_ctlcluster "$(ls /etc/postgresql)" main $action || true
    done
}

end_sessions() {
    timeout -s KILL 5 runuser -u postgres -- psql -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE backend_type IN ('client backend', 'walsender', 'walreceiver') AND pid <> pg_backend_pid()" || true
}

rewrite_tables() {
    primary -c 'VACUUM FULL t' -c 'DROP TABLE IF EXISTS report' \
        -c 'CREATE TABLE report TABLESPACE fast AS SELECT n, random() FROM generate_series(1, 50000) n' \
        -c 'CREATE INDEX CONCURRENTLY ON report (n)'
}

change_limits() {
    wolfpack resource set shop-server --set "settings=max_connections=$((180 - $(primary -c 'SHOW max_connections')))"
    wolfpack group restart shop
}

rebuild_standby() {
    wolfpack group rebuild shop --node a || wolfpack group rebuild shop --node b
    sleep 3
}

move_strictly() {
    wolfpack resource set shop-server --set commits=strict
    wolfpack group move shop --wait
    primary -c 'COMMENT ON TABLE t IS $$strict$$'
    wolfpack resource set shop-server --set commits=synchronous
}

move_with_a_slow_archive() {
    touch /run/slow-archive
    for _ in 1 2 3; do primary -c 'SELECT pg_switch_wal()' -c 'SELECT pg_sleep(0.2)'; done
    wolfpack group move shop --wait
    rm /run/slow-archive
}

# For the end. The clients go on, so their newest rows are left out.
copies_are_equal() {
    local last host
    last=$(primary -c 'SELECT max(n) FROM t')
    sleep 5
    for host in 10.77.0.1 10.77.0.2; do
        {
            psql -XAt -h $host -U postgres -c "SELECT n FROM t WHERE n <= $last ORDER BY n"
            pg_dump -h $host -U postgres --exclude-table-data=t postgres
            pg_dump -h $host -U postgres 'Old Orders'
        } > /var/tmp/$host
    done
    diff -I '^\\.*restrict' /var/tmp/10.77.0.{1,2}
}

# From the first backup, so that any hole in the archive shows.
restore_from_archive() {
    local first
    first=$(backrest info | sed -n 's/.*full backup: //p')
    wolfpack group restore shop --yes --command "pgbackrest --stanza=shop --set=$first --delta restore"
    # The backup may have higher limits than today's settings.
    wolfpack group restart shop
}
