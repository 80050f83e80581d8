#!/bin/sh -e
# Stands in for the type physical-disk: mounts the lab's disk at $POINT, and its directories as $BINDS says.
IFS=,
for_all() { nsenter --target 1 --mount "$@"; }
case $1 in
    online)
        mkdir -p "$POINT"
        device=/dev/role-disk-$DISK
        for_all test -e "$device" || device=/dev/role-disk
        for_all mount -o "${OPTIONS:-defaults}" "$device" "$POINT"
        for bind in $BINDS; do
            mkdir -p "${bind#*=}"
            for_all mount --bind "$POINT/${bind%=*}" "${bind#*=}"
        done
        ;;
    offline | terminate)
        for bind in $BINDS "$POINT"; do
            ! for_all mountpoint -q "${bind#*=}" || for_all umount --lazy "${bind#*=}"
        done
        ;;
    *) for_all mountpoint -q "$POINT" ;;
esac
