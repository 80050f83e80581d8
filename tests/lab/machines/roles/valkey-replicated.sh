# like redis-replicated
export server=valkey
