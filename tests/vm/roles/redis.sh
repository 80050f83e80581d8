options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    echo 'requirepass secret' >> /etc/redis/redis.conf
    systemctl start redis-server
    redis-cli -a secret sadd numbers 0
}
put() {
    redis-cli -e -h "$ip" -a secret sadd numbers "$1"
}
get() {
    redis-cli -e -h "$ip" -a secret smembers numbers
}
