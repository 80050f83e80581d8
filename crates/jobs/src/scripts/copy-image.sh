# Copies the disk of a guest to that of its group.
[ -b "$WOLFPACK_DEVICE" ] || fail "the group's disk is no block device on this node"
[ "$WOLFPACK_EXISTING" = replace ] || cmp -s -n 1048576 "$WOLFPACK_DEVICE" /dev/zero ||
    fail "the disk has data already: choose with --existing-data keep, or replace, which OVERWRITES it"
qemu-img convert -p -n -t none -f "${image_format:?}" -O raw -- "${image:?}" "$WOLFPACK_DEVICE"
sync "$WOLFPACK_DEVICE"
