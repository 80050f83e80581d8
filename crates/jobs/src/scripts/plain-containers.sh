# Has the containers that the unit $1 ran go on without Wolfpack. A person may have edited that unit, as
# for a newer image, so the parameters do not say what to run.
keep_containers() {
    former=$WOLFPACK_KEPT/etc/systemd/system/$1
    variables=/etc/wolfpack/containers/$name.env
    drop_ins=$(find "/etc/systemd/system/$1.d" -name '*.conf' 2> /dev/null | sort)
    [ -e "$former" ] || fail "the unit $1 was missing on this node: start the containers yourself"
    if [ "$engine" = docker ]; then hand_to_docker "$1"; else keep_podman_unit "$1"; fi
}

# systemd splits the unit's command once more, for another verb.
hand_to_docker() {
    once=wolfpack-leave-$1
    said=/run/wolfpack/$once.log
    {
        awk 1 "$former" $drop_ins
        printf '%s\n' '[Service]' Type=oneshot Restart=no ExecStopPost= "StandardOutput=truncate:$said"
    } | sed -e 's/wolfpack-jobs docker run /wolfpack-jobs docker hand_over /' -e "s|=$variables|=$WOLFPACK_KEPT$variables|" \
        > "/run/systemd/system/$once"
    systemctl daemon-reload
    systemctl start -- "$once" 2> /dev/null && status=0 || status=$?
    systemctl reset-failed -- "$once" 2> /dev/null || true
    rm "/run/systemd/system/$once"
    [ $status = 0 ] || fail "the containers do not start: $(tail -n 1 "$said") Their data is in Docker's volumes or /srv/docker-volumes/$name."
    cat "$said"
}

# podman deletes an anonymous volume with its container, so the volumes stay directories.
keep_podman_unit() {
    wrapper=/usr/local/lib/podman-volumes
    renamed="s|/usr/lib/wolfpack/podman|$wrapper|; s|$variables|/etc/containers/$name.env|"
    install -DC --backup=numbered /usr/lib/wolfpack/podman $wrapper
    [ ! -e "$WOLFPACK_KEPT$variables" ] || install -DC --backup=numbered -m 600 "$WOLFPACK_KEPT$variables" "/etc/containers/$name.env"
    [ -z "$drop_ins" ] || sed -i "$renamed" $drop_ins
    {
        sed -e "$renamed" -e '/^#.*\(the cluster\|pending timeout\)/d' "$former"
        printf '%s\n' '' '[Service]' Restart=always RestartSec=5 '[Unit]' Wants=network-online.target After=network-online.target \
            '[Install]' WantedBy=multi-user.target
    } > "/etc/systemd/system/$1"
    systemctl enable --quiet -- "$1"
    systemctl start -- "$1"
    echo "The unit $1 runs podman, also after a boot. Its volumes are the directories in /srv/docker-volumes/$name."
}
