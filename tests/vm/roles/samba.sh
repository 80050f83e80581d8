options() { echo "--mirror 32M --on a:vg0,b:vg0"; }
before() {
    install -d -o backup /srv/samba
    cp /etc/hosts /srv/samba/0
    printf 'secret\nsecret\n' | smbpasswd -sa backup
}
put() {
    smbclient -U backup%secret "//$ip/samba" -c "put /etc/hosts $1"
}
get() {
    files=$(smbclient -U backup%secret "//$ip/samba" -c ls)
    echo "$files" | awk '$3 > 0 { print $1 }'
}
