# like redis
options() { echo "--from a"; }
everywhere() {
    echo 'requirepass secret' >> /etc/redis/redis.conf
}
before() {
    systemctl start redis-server
    redis-cli -a secret sadd numbers 0
}
