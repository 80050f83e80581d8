options() { echo "--mirror 16M --on a:vg0,b:vg0 --set clients=10.77.0.0/24"; }
access() { echo clients=192.0.2.0/24 clients=10.77.0.0/24; }
before() {
    systemctl start cups
    lpadmin -p lab -v file:/dev/null -o printer-is-shared=true
    cupsaccept lab
    lp -d lab -U u0 /etc/passwd
    sed -i 's/JobPrivateValues default/JobPrivateValues none/' /etc/cups/cupsd.conf
}
put() {
    lp -h "$ip" -U "u$1" -d lab /etc/passwd
}
get() {
    jobs=$(lpstat -h "$ip" -o lab)
    echo "$jobs" | awk '$3 > 0 { print substr($2, 2) }'
}
