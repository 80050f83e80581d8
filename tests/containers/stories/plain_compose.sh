#!/bin/bash
# Colleagues and backup scripts go on using Docker's commands on the cluster's containers.

address=10.77.0.60
get() { curl -fsS -m 3 "http://$address:84/$1"; }
serves() { [ "$(get "$1")" = "$2" ]; }
status_says() { wolfpack status | grep -E -- "$1"; }
is_well() { status_says 'all is well'; }
compose() { (cd /srv/app && docker-compose "$@"); }
in_the_slice() { docker inspect -f '{{.HostConfig.CgroupParent}} {{.State.Running}}' "$@" | grep -c 'docker_app.slice true' | grep -qx $#; }
create() { wolfpack role create compose app --address $address/24 --disk lab --set directory=/srv/app --set check=tcp:84 "$@"; }

install_project() {
    mkdir -p /srv/app /var/log/app
    cat > /srv/app/compose.yaml << 'END'
services:
  web:
    image: localhost/lab
    container_name: web
    command: sh -c 'echo one > /data/version; httpd -f -h /data & echo $$! > /server; while :; do sleep 1; done'
    restart: unless-stopped
    ports: ["84:80"]
    networks: [proxy]
    volumes: ["data:/data", "shared:/data/shared", "/var/log/app:/log", "/var/run/docker.sock:/var/run/docker.sock:ro"]
  worker: {image: localhost/lab, container_name: worker, command: sleep 1, restart: always, profiles: [full]}
  extra: {image: localhost/lab, container_name: extra, command: sleep 9999, profiles: [extra]}
  job: {image: localhost/lab, command: sh -c 'echo ran >> /data/jobs', volumes: [data:/data], profiles: [setup]}
volumes: {data: {}, shared: {external: true}}
networks: {proxy: {external: true}}
END
    docker network create --subnet 172.29.0.0/24 proxy
    echo kept > "$(docker volume inspect -f '{{.Mountpoint}}' "$(docker volume create shared)")/note"
    compose --profile full up -d
}

move_in() {
    local paths=local=/var/run/docker.sock,/var/log/app
    fails create | says "Docker's socket" '--set local=/var/run/docker.sock'
    fails create --set local=/var/run/docker.sock | says "/var/log/app would not move" "--set $paths"
    fails create --set $paths | says '--set profiles=full'
    compose --profile full down
    create --set $paths --set profiles=full
    # A half-finished edit must not keep the group from moving.
    sed -i 's/echo one/echo two/; s/^volumes:/volumes/' /srv/app/compose.yaml
    wolfpack group move app --to b --wait=100
}

volumes_fail() {
    fails docker run --rm -v app_data:/data localhost/lab cat /data/version
    fails ls /var/lib/docker/volumes/app_data/_data/
}

has_what_was_applied() {
    eventually serves version one
    serves shared/note kept
    docker network inspect proxy | says 172.29.0.0/24
    docker run --rm -v app_data:/data localhost/lab cat /data/version | says one
    fails docker volume rm app_data
    eventually eval '[ "$(journalctl -u compose-app | grep -c "worker has ended with status 0")" -ge 6 ]'
}

apply_by_hand() {
    sed -i 's/^volumes /volumes: /' /srv/app/compose.yaml
    compose --profile setup up job
    compose --profile extra up -d
    compose exec -T web sleep 3
    eventually in_the_slice web extra
    eventually serves version two
    sed -i 's/echo two/echo three/' /srv/app/compose.yaml
    wolfpack resource restart app-server
    eventually serves version three
    in_the_slice web extra
    serves jobs ran
}

# Stops something, and starts it after the time of three checks.
stays_stopped() {
    $1
    eventually status_says "ERROR.*'app-server'.*stays stopped"
    sleep 16
    fails get version
    $2
    eventually in_the_slice web
    eventually is_well
}

stop_and_crash() {
    stays_stopped 'docker stop web' 'docker start web'
    stays_stopped 'systemctl stop docker' 'systemctl start docker'
    # As for a restore, which needs only the database.
    stays_stopped 'eval compose --profile full --profile extra down; compose up -d extra' 'compose --profile full up -d'
    kill -KILL "$(docker inspect -f '{{.State.Pid}}' web)"
    eventually eval 'journalctl -u compose-app | grep "web has ended with status 137"'
    eventually serves version three
    wolfpack events | fails grep "'app-server'.* failed"
    docker exec web sh -c 'kill $(cat /server)'
    eventually eval 'wolfpack events | grep "check keeps failing: its container"'
    eventually serves version three
}

move_out() {
    sed -i 's/echo three/echo four/' /srv/app/compose.yaml
    wolfpack role remove app --to b --yes
    address=10.77.0.2 eventually serves version three
    docker inspect -f '{{.HostConfig.RestartPolicy.Name}} {{.State.Running}}' web | says 'unless-stopped true'
    systemctl is-enabled compose-app
    docker run --rm -v shared:/data localhost/lab cat /data/note | says kept
    docker run --rm -v app_data:/data localhost/lab cat /data/version | says three
}
