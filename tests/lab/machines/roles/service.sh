options() { echo "--mirror 16M --on a:vg0,b:vg0 --set unit=app --set data=/var/lib/app --set check=http://$ip:81/numbers"; }
everywhere() {
    printf '%s\n' '[Service]' 'ExecStart=busybox httpd -f -p 81 -h /var/lib/app' '[Install]' 'WantedBy=multi-user.target' \
        > /etc/systemd/system/app.service
}
before() {
    mkdir -p /var/lib/app/cgi-bin
    printf '%s\n' '#!/bin/sh' 'echo $QUERY_STRING >> /var/lib/app/numbers && sync /var/lib/app/numbers && echo && echo stored' > /var/lib/app/cgi-bin/put
    chmod +x /var/lib/app/cgi-bin/put
    echo 0 > /var/lib/app/numbers
    systemctl enable --now app
}
put() {
    curl -fsS "http://$ip:81/cgi-bin/put?$1" | grep stored
}
get() {
    curl -fsS "http://$ip:81/numbers"
}
