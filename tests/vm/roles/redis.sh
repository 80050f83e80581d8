server=redis
options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    grep -q '^requirepass' "/etc/$server/$server.conf" || echo 'requirepass secret' >> "/etc/$server/$server.conf"
    systemctl restart "$server-server"
    "$server-cli" -a secret sadd numbers 0
}
put() {
    "$server-cli" -e -h "$ip" -a secret sadd numbers "$1"
}
get() {
    "$server-cli" -e -h "$ip" -a secret smembers numbers
}
