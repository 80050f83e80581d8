options() { echo "--mirror 128M --on a:vg0,b:vg0 --from a"; }
access() { echo clients=192.0.2.0/24 clients=10.77.0.0/24; }
before() {
    systemctl start "postgresql@$(pg_lsclusters -h | awk '{ print $1 "-" $2 }')"
    su - postgres -c "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE t AS SELECT 0 AS n\""
}
rules() {
    file=$(ls /etc/postgresql/*/main/pg_hba.conf)
    echo 'host all all 0.0.0.0/0 trust # for a test' >> "$file"
    create 2>&1 | grep -F 'would admit other machines without a password'
    sed -i '$s/all all .*/all app 192.0.2.7\/32 scram-sha-256/' "$file"
    create --dry-run 2>&1 | grep -F "$1"
    sed -i '$d' "$file"
}
refusals() {
    rules 'admit only those whom pg_hba.conf admits now'
    # Only a real login shows this one.
    printf '%s\n' 'host all all 0.0.0.0/0 "trust" \' '' >> "$file"
    create 2>&1 | grep -F 'node b can log in as postgres without a password'
    sed -i '/"trust"/d' "$file"
}
put() {
    psql "postgresql://postgres:secret@$ip?sslmode=disable" -XAtc "INSERT INTO t VALUES ($1)"
}
get() {
    psql "postgresql://postgres:secret@$ip?sslmode=disable" -XAtc 'SELECT n FROM t'
}
