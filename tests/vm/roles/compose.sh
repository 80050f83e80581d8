options() { echo "--mirror 16M --on a:vg0,b:vg0 --set directory=/srv/app --set check=http://$ip:85/numbers"; }
everywhere() {
    # The machine's root is an overlay itself.
    printf '%s\n' '[storage]' 'driver = "vfs"' 'runroot = "/run/containers"' 'graphroot = "/var/lib/containers"' > /etc/containers/storage.conf
    install -D /bin/busybox /tmp/image/bin/sh
    for name in httpd sync; do ln -sf sh /tmp/image/bin/$name; done
    tar -C /tmp/image -c . | podman import -q - localhost/lab
}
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
