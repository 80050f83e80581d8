#!/bin/busybox sh
# The first program of a machine: the read-only image below, memory above, the host's share, what the
# lab has installed, and on to systemd.
/bin/busybox --install -s /bin 2>/dev/null
export PATH=/bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
for m in $(cat /lib/order); do insmod /lib/$m; done
n=0; while [ ! -b /dev/vda ] && [ $n -lt 400 ]; do sleep 0.05; n=$((n+1)); done
mount -r -t ext4 -o noload /dev/vda /ro || exec sh
mount -t tmpfs -o size=60% rw /rw; mkdir /rw/u /rw/w
mount -t overlay -o lowerdir=/ro,upperdir=/rw/u,workdir=/rw/w ov /new
if mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144,ro,cache=loose share /new/share; then
  [ ! -d /new/share/.overlay ] || cp -a /new/share/.overlay/. /new/
fi
mount --move /dev /new/dev; mount --move /sys /new/sys; mount --move /proc /new/proc
exec switch_root /new /sbin/init
