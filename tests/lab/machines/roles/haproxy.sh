options() { echo ""; }
before() {
    printf '%s\n' 'frontend web' "bind $ip:83" 'http-request return content-type text/plain string "0\n"' >> /etc/haproxy/haproxy.cfg
}
put() {
    # It stores nothing for its clients.
    curl -fsS "http://$ip:83/"
}
get() {
    curl -fsS "http://$ip:83/"
    seq "$1"
}
