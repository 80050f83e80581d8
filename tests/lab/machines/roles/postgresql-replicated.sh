# like postgresql
options() { echo "--from a --set read_address=10.77.0.70/24"; }
refusals() {
    rules 'has other rules for clients than on node a'
    su - postgres -c "psql -c 'ALTER SYSTEM SET synchronous_commit = local'"
    create 2>&1 | grep -F 'synchronous_commit is local'
    su - postgres -c "psql -c 'ALTER SYSTEM RESET synchronous_commit' -c 'ALTER DATABASE postgres SET synchronous_commit = local'"
    remedy='ALTER ROLE ALL IN DATABASE postgres RESET synchronous_commit;'
    create 2>&1 | grep -F "$remedy"
    su - postgres -c "psql -c '$remedy'"
}
afterwards() {
    [ "$(su - postgres -c "psql -XAtc \"SELECT to_regrole('wolfpack') IS NULL\"")" = t ]
    [ "$(cat /etc/postgresql/*/main/pg_hba.conf | grep -c -e wolfpack -e 127.77)" = 0 ]
}
