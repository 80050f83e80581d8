#!/bin/sh
# Runs in the image of virtual machines that play roles.
printf '127.0.0.1 localhost a b\n' > /etc/hosts

# What a role writes to /etc must be there after a boot, so the changes go to the machine's own disk.
mkdir /keep /etc.image
rm /usr/sbin/init
cat > /usr/sbin/init <<'END'
#!/bin/sh
export PATH=/usr/sbin:/usr/bin
if grep -q wplab.host=[12] /proc/cmdline && mount -t ext4 -o noatime /dev/vdb /keep; then
    mkdir -p /keep/upper /keep/work
    # A copy, because overlays stack only two deep: the root is one, and a rehearsal adds one.
    mount -t tmpfs -o mode=755 image /etc.image && cp -a /etc/. /etc.image
    mount -t overlay -o lowerdir=/etc.image,upperdir=/keep/upper,workdir=/keep/work etc /etc
fi
exec /lib/systemd/systemd
END
chmod +x /usr/sbin/init
