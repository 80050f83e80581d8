#!/bin/bash
# A Debian guest with UEFI, a TPM and virtio. The witness serves its disks, and is its client.

serve_disks() {
    qemu-nbd --fork --persistent --shared=0 --format=raw --port 10801 /debian-guest.img
    for number in 2 3; do
        truncate -s 16M /$number.img
        qemu-nbd --fork --persistent --shared=0 --format=raw --port 1080$number /$number.img
    done
}

disk() {
    echo "<disk type='network'><driver type='raw' cache='none'/><target dev='$2' bus='virtio'/>
        <source protocol='nbd'><host name='10.99.0.3' port='1080$1'/></source></disk>"
}

install_guest() {
    virsh define /dev/stdin << END
<domain type='qemu'>
  <name>erp</name><memory unit='MiB'>320</memory><features><acpi/></features>
  <os firmware='efi'>
    <type arch='x86_64' machine='q35'>hvm</type>
    <firmware><feature enabled='no' name='secure-boot'/></firmware>
  </os>
  <devices>
    $(disk 1 vda; disk 2 vdb)
    <interface type='bridge'><source bridge='guests'/><model type='virtio'/><rom enabled='no'/></interface>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
    <serial type='file'><source path='/var/log/libvirt/qemu/erp.console'/></serial>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>
END
    virsh start erp
}

inside() {
    local said
    said=$(printf '%s\necho END\n' "$1" | socat -t 30 - TCP:10.77.0.90:23,connect-timeout=1 2> /dev/null)
    [[ $said = *END ]] && printf %s "${said%END}"
}

# Each block has its number and a checksum of that.
block() { echo "$1 $(md5sum <<< "$1")"; }
put() { inside "echo '$(block "$1")' | dd of=/dev/vdb seek=$1 conv=sync,fsync"; }
stored() {
    inside 'dd if=/dev/vdb count=2000 status=none | strings' > /run/blocks || return
    while read -r line; do [ "$line" != "$(block "${line%% *}")" ] || echo "${line%% *}"; done < /run/blocks
}

personalize() {
    eventually inside true
    inside "tpm2 nvdefine 1 -C o -s 5"
    remember first
    inside 'mount -t vfat /dev/vda1 /esp; rm -r /esp/startup.nsh /esp/EFI; umount /esp'
}

# Stores five letters in the TPM, and in a new boot entry.
remember() {
    inside "printf $1 | tpm2 nvwrite 1 -C o -i -
        efibootmgr -qc -d /dev/vda -l linux.efi -L $1 -u 'initrd=initrd rdinit=/guest quiet entry=$1'"
}

remembers() {
    has_every_write
    inside 'tpm2 nvread 1 -C o -s 5' | says "$1"
    inside 'cat /proc/cmdline' | says "entry=$2"
}

back_up() {
    virsh snapshot-create-as erp nightly --disk-only --diskspec vda,snapshot=no --diskspec vdb,file=/var/lib/libvirt/images/overlay
    sleep 3
    virsh blockcommit erp vdb --active --pivot
}

plug() { disk 3 vdc | virsh attach-device erp /dev/stdin --live; }
has_snapshot() { virsh snapshot-list erp | grep nightly; }
