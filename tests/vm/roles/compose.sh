# like container
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set directory=/srv/app --set check=http://$ip:85/numbers"; }
before() {
    mkdir -p /srv/app/data/cgi-bin
    printf '%s\n' '#!/bin/sh' 'echo $QUERY_STRING >> /data/numbers && sync /data/numbers && echo && echo stored' > /srv/app/data/cgi-bin/put
    chmod +x /srv/app/data/cgi-bin/put
    echo 0 > /srv/app/data/numbers
    echo 'services: {web: {image: localhost/lab, command: /bin/httpd -f -p 85 -h /data, stop_signal: KILL,
        ports: ["85:85"], volumes: ["./data:/data"]}}' > /srv/app/compose.yaml
}
put() {
    curl -fsS "http://$ip:85/cgi-bin/put?$1" | grep stored
}
get() {
    curl -fsS "http://$ip:85/numbers"
}
