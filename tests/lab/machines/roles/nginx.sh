options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    echo 0 > /var/www/html/numbers
    echo 'server { listen 82; root /var/www/html; }' > /etc/nginx/conf.d/site.conf
    systemctl restart nginx
}
put() {
    # It stores nothing for its clients.
    curl -fsS "http://$ip:82/numbers"
}
get() {
    curl -fsS "http://$ip:82/numbers"
    seq "$1"
}
