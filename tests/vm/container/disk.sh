#!/bin/sh -e
# Stands in for the type physical-disk: mounts the lab's disk at $POINT, and its directories as $BINDS says.
IFS=,
for_all() { nsenter --target 1 --mount "$@"; }
case $1 in
    online)
        mkdir -p "$POINT"
        for_all mount -o "${OPTIONS:-defaults}" /dev/role-disk "$POINT"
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
