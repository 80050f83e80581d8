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

# Appends the standard input to a file there. A link may lead out of the group's copy, so it is replaced
# by a copy, as is a file that the owner cannot write. The original is kept.
append_as_owner() {
    if [ -L "$1" ] || { [ -e "$1" ] && ! as_owner test -w "$1"; }; then
        as_owner cp -p -- "$1" "$1.new"
        as_owner chmod u+w -- "$1.new"
        as_owner mv -fT -- "$1" "$1.before-wolfpack"
        as_owner mv -T -- "$1.new" "$1"
        printf '\nremark: warning: %s was a link or read-only, and is replaced by a copy\n' "$1" >&2
    fi
    as_owner tee -a -- "$1" > /dev/null
}
