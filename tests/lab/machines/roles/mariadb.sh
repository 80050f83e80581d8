options() { echo "--mirror 96M --on a:vg0,b:vg0 --from a"; }
access() { echo listen=127.0.0.1 'listen=*'; }
before() {
    printf '%s\n' '[mariadbd]' innodb_log_file_size=8M skip_name_resolve > /etc/mysql/mariadb.conf.d/80-lab.cnf
    systemctl restart mariadb
    mariadb --skip-ssl -e "CREATE DATABASE lab; CREATE TABLE lab.t AS SELECT 0 AS n; GRANT ALL ON lab.* TO lab IDENTIFIED BY 'secret'"
}
refusals() {
    mariadb --skip-ssl -e 'CREATE USER guest; CREATE ROLE reader; CREATE USER former ACCOUNT LOCK; CREATE USER here@localhost'
    create 2>&1 | grep -F "the account 'guest'@'%' has no password"
    systemctl stop mariadb
    create 2>&1 | grep -F "the account 'guest'@'%' has no password"
    systemctl start mariadb
    mariadb --skip-ssl -e 'DROP USER guest'
}
put() {
    mariadb --skip-ssl -h "$ip" -u lab -psecret -BN lab -e "INSERT INTO t VALUES ($1)"
}
get() {
    mariadb --skip-ssl -h "$ip" -u lab -psecret -BN lab -e 'SELECT n FROM t'
}
