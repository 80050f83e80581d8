#!/bin/sh
# Runs in the image with the packages of all roles. Together their servers would take minutes to boot.
for unit in cups dovecot epmd haproxy kea mariadb named nginx nmbd podman postfix postgresql rabbitmq redis samba smbd tgt logrotate; do
    rm -f /etc/systemd/system/*.wants/"$unit"*
done
printf '127.0.0.1 localhost a b\n' > /etc/hosts

# What a role writes to /etc must be there after a boot, so the changes go to the machine's own disk.
mkdir /keep
rm /usr/sbin/init
cat > /usr/sbin/init <<'END'
#!/bin/sh
export PATH=/usr/sbin:/usr/bin
if grep -q wplab.host=[12] /proc/cmdline && mount -t ext4 -o noatime /dev/vdb /keep; then
    mkdir -p /keep/upper /keep/work
    mount -t overlay -o lowerdir=/etc,upperdir=/keep/upper,workdir=/keep/work etc /etc
fi
exec /lib/systemd/systemd
END
chmod +x /usr/sbin/init
