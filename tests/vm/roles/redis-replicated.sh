options() { echo "--from a"; }
everywhere() {
    echo 'requirepass secret' >> /etc/redis/redis.conf
}
before() {
    systemctl start redis-server
    redis-cli -a secret sadd numbers 0
}
put() {
    redis-cli -e -h "$ip" -a secret sadd numbers "$1"
}
get() {
    redis-cli -e -h "$ip" -a secret smembers numbers
}
