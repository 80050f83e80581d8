# like redis
export server=valkey
