unit=iqn.2026-12.invalid.wolfpack:iscsi/1
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set size=2M --set clients=10.77.0.0/24 --set password=secretsecret"; }
access() { echo clients=192.0.2.0/24 clients=10.77.0.0/24; }
before() {
    mkdir /srv/iscsi
    echo 0 > /srv/iscsi/iscsi.img
}
put() {
    # Without a flush.
    printf '%-511s\n' "$1" > /tmp/sector
    qemu-io -t unsafe -f raw -c "write -s /tmp/sector $(($1 * 512)) 512" "iscsi://iscsi%secretsecret@$ip/$unit"
}
get() {
    if qemu-img info "iscsi://$ip/$unit" >&2; then echo "it needs no password"; return 1; fi
    qemu-img convert -f raw "iscsi://iscsi%secretsecret@$ip/$unit" /tmp/disk
    tr -d '\0 ' < /tmp/disk
}
