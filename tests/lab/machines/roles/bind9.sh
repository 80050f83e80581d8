options() { echo "--mirror 16M --on a:vg0,b:vg0"; }
before() {
    printf '%s\n' '@ 60 SOA ns root 1 60 60 60 60' '@ NS ns' "ns A $ip" '0 TXT kept' > /var/lib/bind/lab
    chown bind /var/lib/bind/lab
    echo 'zone "lab" { type primary; file "/var/lib/bind/lab"; allow-update { any; }; allow-transfer { any; }; };' > /etc/bind/named.conf.local
    echo 'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; notify no; };' > /etc/bind/named.conf.options
}
put() {
    printf '%s\n' "server $ip" 'zone lab' "add $1.lab 60 TXT kept" send | nsupdate -v
}
get() {
    zone=$(dig "@$ip" lab AXFR)
    echo "$zone" | grep kept | cut -d. -f1
}
