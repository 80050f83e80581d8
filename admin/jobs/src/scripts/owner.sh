# Runs a command as the owner of the working directory, because root would follow that user's links to any
# file. A directory of root that was reached by a link counts as that of the nearest other owner above.
as_owner() (
    owner=$(stat -c %u:%g .) || exit
    place=$PWD
    while [ "${owner%:*}" = 0 ] && [ -n "${place%/*}" ] && [ "$(pwd -P)" != "$PWD" ]; do
        place=${place%/*}
        owner=$(stat -Lc %u:%g "$place") || exit
    done
    [ "${owner%:*}" != "$(id -u)" ] || exec "$@"
    exec setpriv --reuid="${owner%:*}" --regid="${owner#*:}" --clear-groups -- "$@"
)

# Appends the standard input to a file there. A file that the owner cannot write is replaced by a copy.
append_as_owner() {
    # shellcheck disable=SC2016
    as_owner sh -ec '[ -w "$0" ] || [ ! -e "$0" ] || { cp -p "$0" "$0.new"; chmod u+w "$0.new"; mv -f "$0.new" "$0"; }; cat >> "$0"' "$1"
}
