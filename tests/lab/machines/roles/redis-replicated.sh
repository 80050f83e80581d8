# like redis
options() { echo "--from a"; }
everywhere() {
    echo 'requirepass secret' >> "/etc/$server/$server.conf"
    # Without persistence, 'role create' of 0.2.0 loses all keys.
    wolfpack --version | grep -q ' 0\.2\.' || echo 'save ""' >> "/etc/$server/$server.conf"
}
