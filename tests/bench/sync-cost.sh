#!/bin/bash
# Measures what the mount option 'sync' costs on ext4, on a loop device in this directory. Needs root.
set -eu
work=$(mktemp -d "${1:-/var/tmp}/sync-cost.XXXXXX")
mkdir "$work/mount"
fallocate -l 1G "$work/image"
device=$(losetup --find --show --direct-io=on "$work/image")
trap 'umount -q "$work/mount" || true; losetup -d "$device"; rm -r "$work"' EXIT
mkfs.ext4 -q -E nodiscard,lazy_itable_init=0,lazy_journal_init=0 "$device"

for _ in 1 2 3 4 5; do
    for option in async sync; do
        mount -o "$option" "$device" "$work/mount"
        python3 - "$work/mount" "$option" << 'END'
import os, sys, time

def report(case, count, act):
    began = time.monotonic()
    for number in range(count):
        act(number)
    print(f"{case}, {sys.argv[2]}: {(time.monotonic() - began) / count * 1000:.3f} ms")
    os.sync()

def store(name, piece, pieces):
    with open(name, "wb", buffering=0) as file:
        for _ in range(pieces):
            file.write(bytes(piece))

def commit(number):
    os.pwrite(log, bytes(8192), number * 8192)
    os.fdatasync(log)

def scatter(number):
    for page in range(10):
        os.pwrite(log, bytes(8192), (number * 20 + page * 2) * 8192)
    os.fdatasync(log)

os.chdir(sys.argv[1])
report("a file of 16 KiB", 200, lambda number: store(f"small-{number}", 16 << 10, 1))
report("32 MiB in writes of 32 KiB", 1, lambda _: store("upload", 32 << 10, 1024))
report("32 MiB in writes of 1 MiB", 1, lambda _: store("large", 1 << 20, 32))
log = os.open("large", os.O_WRONLY)
report("8 KiB and a flush", 200, commit)
report("ten times 8 KiB and a flush", 50, scatter)
END
        find "$work/mount" -type f -delete
        umount "$work/mount"
    done
done | sort -t : -k 1,1 -k 2n
