# like container
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set image=localhost/lab --set volume=/home --set 'options=--restart always -v site:/data' --set 'command=/bin/httpd -f -p 84 -h /data' --set check=tcp:84"; }
# Two imports would differ in their dates.
everywhere() {
    install -D /bin/busybox /tmp/image/bin/sh
    for name in httpd sync sleep cat; do ln -sf sh /tmp/image/bin/$name; done
    tar -C /tmp/image --mtime=@0 --sort=name -cf /tmp/layer.tar .
    printf '{"os": "linux", "architecture": "%s", "created": "2020-01-01T00:00:00Z",
        "config": {"StopSignal": "KILL", "Volumes": {"/declared": {}}},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
        "$(dpkg --print-architecture)" "$(sha256sum /tmp/layer.tar)" > /tmp/config.json
    echo '[{"Config": "config.json", "RepoTags": ["localhost/lab:latest"], "Layers": ["layer.tar"]}]' > /tmp/manifest.json
    tar -C /tmp -c manifest.json config.json layer.tar | docker load -q
    sync -f /var/lib/docker
}
fill() {
    data=$(docker volume inspect -f '{{.Mountpoint}}' "$1")
    mkdir -p "$data/cgi-bin"
    printf '%s\n' '#!/bin/sh' 'echo $QUERY_STRING >> /data/numbers && sync /data/numbers && echo && echo stored' > "$data/cgi-bin/put"
    chmod +x "$data/cgi-bin/put"
    echo 0 > "$data/numbers"
}
before() {
    fill "$(docker volume create site)"
}
get() {
    curl -fsS "http://$ip:84/numbers"
}
refusals() { :; }
afterwards() { docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' container-docker | grep -x always; }
