# like container
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set directory=/srv/app --set check=http://$ip:85/numbers"; }
before() {
    install_pages /srv/app/data
    echo '{volumes: {named: }, services: {web: {image: localhost/lab, command: /bin/httpd -f -p 85 -h /data, stop_signal: KILL,
        container_name: web, environment: [WORD=a%b%%], ports: ["85:85"], volumes: ["./data:/data", "named:/named"]}}}' > /srv/app/compose.yaml
    (cd /srv/app && podman-compose -f compose.yaml up --no-start)
    use_volumes web
}
put() {
    curl -fsS "http://$ip:85/cgi-bin/put?$1" | grep stored
}
get() {
    curl -fsS "http://$ip:85/cgi-bin/get"
}
refusals() { :; }
