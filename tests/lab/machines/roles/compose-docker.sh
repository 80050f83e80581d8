# like container-docker
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set 'directory=/srv/My app 100%u' --set check=http://$ip:84/numbers"; }
project() {
    mkdir -p '/srv/My app 100%u'
    cd '/srv/My app 100%u' || exit
    echo PORT=84 > .env
    echo 'services: {web: {ports: ["${PORT}:80"]}}' > docker-compose.override.yml
    cat > docker-compose.yml << 'END'
version: "3.8"
services:
  init:
    image: localhost/lab
    command: sh -c 'echo $$HOSTNAME >> /declared/starts'
  web:
    image: localhost/lab
    command: httpd -f -h /data
    restart: unless-stopped
    volumes: ["site:/data"]
    depends_on: {init: {condition: service_completed_successfully}}
  worker:
    image: localhost/lab
    container_name: worker
    command: sh -c 'read run < /proc/sys/kernel/random/uuid; while echo $$run >> /out/ledger; do sleep 0.1; done'
    restart: always
    volumes: ["./out:/out"]
volumes:
  site:
END
    docker-compose up -d
    fill myapp100u_site
}
before() {
    (project; docker-compose down)
}
# The job's anonymous volume has the starts in the group too, and the unit repeats it at a boot.
afterwards() {
    starts=$(docker inspect -f '{{range .Mounts}}{{.Source}}{{end}}' "$(docker ps -aqf name=init)")/starts
    [ "$(wc -l < "$starts")" -ge 4 ]
    docker ps -q | xargs docker stop
    systemctl start compose-compose-docker
    [ "$(docker ps -q | wc -l)" = 2 ]
}
