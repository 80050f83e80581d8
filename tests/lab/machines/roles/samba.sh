options() { echo "--mirror 32M --on a:vg0,b:vg0"; }
before() {
    install -d -o backup /srv/samba/private
    cp /etc/passwd /srv/samba/private/0
    printf '%s\n' '[private]' 'path = /srv/samba/private' 'valid users = backup' 'read only = no' >> /etc/samba/smb.conf
    for user in backup games; do printf 'secret\nsecret\n' | smbpasswd -sa $user; done
}
put() {
    smbclient -U backup%secret "//$ip/private" -c "put /etc/passwd $1"
}
get() {
    # No share may show the files to a user whom their own share keeps out.
    shares=$(smbclient -U games%secret -gL "$ip" | grep '^Disk|')
    for share in $(echo "$shares" | cut -d '|' -f 2); do
        for path in 0 private/0; do
            if smbclient -U games%secret "//$ip/$share" -c "get $path /dev/null" > /dev/null 2>&1; then
                echo "the share $share gives a private file away"
                return 1
            fi
        done
    done
    files=$(smbclient -U backup%secret "//$ip/private" -c ls)
    echo "$files" | awk '$3 > 0 { print $1 }'
}
