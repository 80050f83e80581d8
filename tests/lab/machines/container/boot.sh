#!/bin/sh -e
# Boots a container, and again when it reboots. This runs in the container's network namespace, and in
# a mount namespace of its own, so no mount outlives a power cut.
name=$1 dir=$2 disk=$3 layers=$4 group=$5 share=$6
shift 6
cd "$dir"
# The host may have control groups of version 1, and a systemd that must not hear of this container.
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /run
mkdir -p disk root "/sys/fs/cgroup/$group/keeper"
echo $$ > "/sys/fs/cgroup/$group/keeper/cgroup.procs"

mount -o loop,discard,noinit_itable "$disk" disk
mkdir -p disk/files disk/work
# Without redirect_dir, a directory of the image could not be renamed.
mount -t overlay -o "redirect_dir=on,lowerdir=$layers,upperdir=disk/files,workdir=disk/work" overlay root
if [ ! -d root/state ]; then
    mkdir root/state
    echo "$name" > root/etc/hostname
    tr -d - < /proc/sys/kernel/random/uuid > root/etc/machine-id
    printf '%s\n' '127.0.0.1 localhost' '::1 localhost' '10.77.0.1 a' '10.77.0.2 b' '10.77.0.3 c' > root/etc/hosts
    : > root/etc/resolv.conf
fi

export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
boots=0 status=133
# That status of systemd-nspawn asks for a reboot.
while [ $status = 133 ]; do
    boots=$((boots + 1)) status=0
    [ ! -d "$share/.overlay" ] || cp -a "$share/.overlay/." root/
    sync -f disk
    nft flush ruleset
    mkdir "/sys/fs/cgroup/$group/$boots"
    sh -ec 'echo $$ > "$0/cgroup.procs"; exec "$@"' "/sys/fs/cgroup/$group/$boots" \
        systemd-nspawn --boot --directory=root --machine="$name" --register=no --keep-unit \
        --link-journal=no --resolv-conf=off --timezone=off --console=read-only \
        --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --system-call-filter='bpf @keyring' \
        --bind-ro="$share:/share" "$@" || status=$?
done
