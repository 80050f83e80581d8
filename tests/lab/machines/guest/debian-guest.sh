#!/bin/sh
# Makes /debian-guest.img: an EFI system partition with Debian's kernel, and its tools in an initramfs.
mkdir -p /tmp/guest/hooks /tmp/guest/scripts/init-premount /tmp/guest/conf.d
cd /tmp/guest || exit
printf '%s\n' MODULES=list BUSYBOX=y COMPRESS=gzip RESUME=none > initramfs.conf
printf '%s\n' virtio_pci virtio_blk virtio_net tpm_crb efivarfs button evdev vfat nls_cp437 nls_ascii > modules
install /dev/stdin hooks/tools << 'END'
#!/bin/sh
[ "$1" != prereqs ] || exit 0
. /usr/share/initramfs-tools/hook-functions
for file in /usr/bin/tpm2 /usr/bin/efibootmgr /usr/bin/socat /usr/lib/*/libtss2-tcti-device.so.0; do copy_exec "$file"; done
cat > "$DESTDIR/guest" << 'INIT'
#!/bin/sh
export PATH=/usr/sbin:/usr/bin TPM2TOOLS_TCTI=device:/dev/tpmrm0
mkdir -p /proc /sys /dev /esp
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
modprobe -a $(cat /conf/modules)
mount -t efivarfs vars /sys/firmware/efi/efivars
ip address add 10.77.0.90/24 dev eth0; ip link set eth0 up
socat -t 60 TCP-LISTEN:23,fork,reuseaddr EXEC:'sh -e',stderr &
button=$(grep -l 'Power Button' /sys/class/input/event*/device/name | cut -d / -f 5)
dd if=/dev/input/$button bs=24 count=1
sync; poweroff -f
INIT
chmod 755 "$DESTDIR/guest"
END
kernel=$(basename /lib/modules/*)
mkinitramfs -d . -o initrd "$kernel"
# For the first boot, after which the guest replaces this with a boot entry.
echo 'fs0:linux.efi initrd=initrd rdinit=/guest quiet' > startup.nsh
cp "/boot/vmlinuz-$kernel" linux.efi
truncate -s 64M /debian-guest.img
echo ,,ef | sfdisk -q /debian-guest.img
mformat -i /debian-guest.img@@1M -T 129024
mkdir -p EFI/BOOT
cp /usr/share/efi-shell-x64/shellx64.efi EFI/BOOT/BOOTX64.EFI
mcopy -si /debian-guest.img@@1M EFI linux.efi initrd startup.nsh ::
