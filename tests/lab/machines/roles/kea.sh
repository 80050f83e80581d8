options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    # As the package has it: a path, or only a name.
    socket=$(grep -m 1 '"socket-name"' /etc/kea/kea-dhcp4.conf)
    echo '{"Dhcp4": {"interfaces-config": {"interfaces": ["public/'$ip'"]}, "lease-database": {"type": "memfile"},
        "control-socket": {"socket-type": "unix", '"$socket"'},
        "subnet4": [{"id": 1, "subnet": "10.77.0.0/16", "pools": [{"pool": "10.77.1.0-10.77.9.0"}]}]}}' > /etc/kea/kea-dhcp4.conf
}
put() {
    lease "$1" > "/tmp/lease.$1"
}
get() {
    # A server that has lost leases gives out other addresses when the clients come in another order.
    for n in $(seq "$1" -1 1); do
        now=$(lease "$n")
        [ "$now" != "$(cat "/tmp/lease.$n")" ] || echo "$n"
    done
    echo 0
}
lease() {
    busybox udhcpc -i public -s /bin/true -B -fnq -C -x "0x3d:$(printf %08x "$1")" 2>&1 | grep -o "lease of .* from $ip"
}
