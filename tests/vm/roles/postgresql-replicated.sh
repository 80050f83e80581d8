options() { echo "--from a --set read_address=10.77.0.70/24"; }
before() {
    systemctl start postgresql@15-main
    su - postgres -c "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE t AS SELECT 0 AS n\""
}
put() {
    /usr/lib/postgresql/15/bin/psql "postgresql://postgres:secret@$ip?sslmode=disable" -XAtc "INSERT INTO t VALUES ($1)"
}
get() {
    /usr/lib/postgresql/15/bin/psql "postgresql://postgres:secret@$ip?sslmode=disable" -XAtc 'SELECT n FROM t'
}
