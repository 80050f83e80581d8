# like mariadb
options() { echo "--from a"; }
everywhere() {
    printf '%s\n' '[mariadbd]' innodb_log_file_size=8M skip_name_resolve > /etc/mysql/mariadb.conf.d/80-lab.cnf
}
before() {
    systemctl restart mariadb
    mariadb --skip-ssl -e "CREATE DATABASE lab; CREATE TABLE lab.t AS SELECT 0 AS n; GRANT ALL ON lab.* TO lab IDENTIFIED BY 'secret'"
}
access() { :; }
afterwards() { [ -z "$(mariadb --skip-ssl -Ne "SELECT host FROM mysql.user WHERE user = 'wolfpack'")" ]; }
