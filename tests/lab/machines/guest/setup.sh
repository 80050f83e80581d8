#!/bin/sh
# Who this machine is, from the kernel's command line: wplab.host=N wplab.name=NAME; and its disk of
# its own, which is what survives a power cut.
for word in $(cat /proc/cmdline); do
  case $word in
    wplab.host=*) host=${word#*=} ;;
    wplab.name=*) name=${word#*=} ;;
  esac
done
[ -n "$host" ] || exit 0
echo "$name" > /etc/hostname
hostname "$name"
echo "InitiatorName=iqn.2026-11.org.wolfpack.lab:node-$name" > /etc/iscsi/initiatorname.iscsi
ip -batch - <<B
link set lo up
link set eth0 name private
link set eth1 name public
link set eth2 name storage
addr add 10.88.0.$host/24 dev private
addr add 10.77.0.$host/24 dev public
addr add 10.99.0.$host/24 dev storage
addr add fd58::$(printf %x "$host")/64 dev private nodad
addr add fd4d::$(printf %x "$host")/64 dev public nodad
addr add fd63::$(printf %x "$host")/64 dev storage nodad
link set private up
link set public up
link set storage up
B
mkdir -p /state
if mount -t ext4 -o noatime /dev/vdb /state; then
  for pair in lib:/var/lib/wolfpack etc:/etc/wolfpack iscsi-nodes:/etc/iscsi/nodes iscsi-targets:/etc/iscsi/send_targets; do
    mkdir -p "/state/${pair%%:*}" "${pair#*:}"
    mount --bind "/state/${pair%%:*}" "${pair#*:}"
  done
fi
exit 0
