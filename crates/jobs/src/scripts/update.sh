# Updates the drained node, and tells if that has changed its own copy of a role's data.

# Each line has a directory and one of its files. The copy is set aside, except for a role of 0.2.0.
own_files() {
    for path in $WOLFPACK_DATA; do
        for place in "$path" "$path/.before-wolfpack/${path##*/}" "${path%/*}/.before-wolfpack/${path##*/}"; do
            [ ! -d "$place" ] || find "$place/" -ignore_readdir_race -name .before-wolfpack -prune -o -type f ! -empty -printf '%s:%T@ %P\n' -o -type l -printf '%s %P\n'
        done | top=$path awk '{ print ENVIRON["top"] "\t" $0 }'
    done
}

before=$(mktemp -p /var/tmp)
trap 'rm -f "$before"' EXIT
own_files > "$before"
if [ -n "$WOLFPACK_COMMAND" ]; then
    await_apt
    sh -ec "$WOLFPACK_COMMAND"
elif uses_dnf; then
    dnf -y upgrade
else
    apt_get --with-new-pkgs upgrade
fi
for line in $(own_files | sort - "$before" | uniq -u | awk -F '\t' '!seen[$1]++ { sub(/[^ ]* /, "", $2); print $1 " (" $2 ")" }'); do
    remark "warning: the update has changed node $WOLFPACK_NODE's own copy of $line, and NOT the group's. If the package converts its data there, run 'dpkg-reconfigure' for it on the owner"
done
