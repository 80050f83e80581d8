# like redis
options() { echo "--from a"; }
everywhere() {
    printf '%s\n' 'requirepass secret' 'save ""' >> "/etc/$server/$server.conf"
}
