# Precedes the scripts for a replicated database.
as_server() {
    runuser -u "$WOLFPACK_ACCOUNT" -- "$@"
}

# The links of a data directory to its log and its tablespaces.
links() {
    find "$1/pg_wal" "$1/pg_tblspc" -maxdepth 1 -type l -xtype d 2> /dev/null || true
}

# All directories of a copy.
places() {
    [ ! -d "$1" ] || realpath "$1" $(links "$1")
}

relink() {
    as_server ln -sfT "$2" "$1"
    sync -f "${1%/*}"
}

# The server's user can make links to anywhere, so root makes $2 only beside a directory $1 of that user.
make_beside() {
    [ "$(stat -c %U "$1")" = "$WOLFPACK_ACCOUNT" ] || fail "$1 does not belong to $WOLFPACK_ACCOUNT"
    [ -d "$2" ] || { mkdir -m 700 "$2"; chown -h "$WOLFPACK_ACCOUNT:" "$2"; }
}

# For has_room: the MiB of directory $1, and the free MiB and the mount point of $2. Options of du follow.
needs() (
    from=$1 to=$2
    shift 2
    echo "$(du -sm "$@" "$from" 2> /dev/null | cut -f 1) $(df -m --output=avail,target "$to" | tail -n 1)"
)

has_room() {
    awk -v work="$1" -v advice="$2" '{ sum[$3] += $1; free[$3] = $2 } END {
        for (disk in sum) if ((need = sum[disk] + 128) > free[disk]) {
            printf "%s needs %d MiB in %s, which has %d free: %s\n", work, need, disk, free[disk], advice
            exit 1
        }
    }'
}
