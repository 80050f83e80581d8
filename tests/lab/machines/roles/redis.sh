server=redis
options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    grep -q '^requirepass' "/etc/$server/$server.conf" || echo 'requirepass secret' >> "/etc/$server/$server.conf"
    systemctl restart "$server-server"
    "$server-cli" -a secret sadd numbers 0
}
refusals() {
    echo 'user guest on nopass ~* +@read' >> "/etc/$server/$server.conf"
    create 2>&1 | grep -E "guest.* password"
    sed -i '/^user guest/d' "/etc/$server/$server.conf"
}
put() {
    "$server-cli" -e -h "$ip" -a secret sadd numbers "$1"
}
get() {
    "$server-cli" -e -h "$ip" -a secret smembers numbers
}
