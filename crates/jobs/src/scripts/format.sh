# Makes a file system on the group's disk, unless that has any signature.
udevadm settle
signatures=$(wipefs --no-act --noheadings "$WOLFPACK_DEVICE")
[ -n "$signatures" ] || mkfs.ext4 -q "$WOLFPACK_DEVICE"
