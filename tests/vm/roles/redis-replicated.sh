# like redis
options() { echo "--from a"; }
everywhere() {
    echo 'requirepass secret' >> "/etc/$server/$server.conf"
}
