# A node that is a container itself may lack the controller for podman's default limit of processes.
engine_options() { echo "--stop-signal=KILL --pids-limit=0 --runtime=$(command -v runc || command -v crun)"; }
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set image=localhost/lab --set 'options=$(engine_options) -v named:/named -e WORD=a%b%%' --set 'command=/bin/httpd -f -p 84 -h /data' --set check=tcp:84"; }
everywhere() {
    # The machine's root is an overlay itself.
    printf '%s\n' '[storage]' 'driver = "vfs"' 'runroot = "/run/containers"' 'graphroot = "/var/lib/containers"' > /etc/containers/storage.conf
    install -D /bin/busybox /tmp/image/bin/sh
    for name in httpd sync sort uniq awk; do ln -sf sh /tmp/image/bin/$name; done
    mkdir -p /tmp/image/declared /tmp/image/fresh
    echo 0 > /tmp/image/fresh/numbers
    tar -C /tmp/image -c . | podman import -q --change 'VOLUME /declared' --change 'VOLUME /fresh' - localhost/lab
}
# A number counts if it is in the role's directory, in a named volume, and in both that the image declares.
install_pages() {
    local files='/data/numbers /named/numbers /declared/numbers /fresh/numbers'
    mkdir -p "$1/cgi-bin"
    printf '%s\n' '#!/bin/sh' '[ "$WORD" = a%b%% ] || exit' \
        "for file in $files; do echo \$QUERY_STRING >> \$file || exit; done; echo; echo stored" > "$1/cgi-bin/put"
    printf '%s\n' '#!/bin/sh' echo "for file in $files; do sort -u \$file; done | sort | uniq -c | awk '\$1 == 4 { print \$2 }'" > "$1/cgi-bin/get"
    chmod +x "$1"/cgi-bin/*
    echo 0 > "$1/numbers"
}
# Gives two volumes of a container their data, and leaves /fresh to the image.
use_volumes() {
    podman inspect -f '{{range .Mounts}}{{.Destination}} {{.Source}}{{"\n"}}{{end}}' "$1" | while read -r target source; do
        case $target in /named | /declared) echo 0 > "$source/numbers" ;; esac
    done
}
before() {
    install_pages /opt/old
    podman create --name old -v /opt/old:/data -v named:/named localhost/lab /bin/sh
    use_volumes old
}
refusals() {
    create 2>&1 | grep -F 'podman rename old container'
    podman rename old container
    create 2>&1 | grep -F 'cp -aT /opt/old /srv/containers/container'
    mkdir -p /srv/containers
    cp -aT /opt/old /srv/containers/container
}
put() {
    curl -fsS "http://$ip:84/cgi-bin/put?$1" | grep stored
}
get() {
    curl -fsS "http://$ip:84/cgi-bin/get"
}
