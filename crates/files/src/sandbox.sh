# shellcheck shell=dash
# Runs a role's test in the directory $1, where all else is read-only and there is no network. The other arguments
# are the paths that are covered by their namesakes in $1/root. Each directory in $1/layers is an overlay. Status 77:
# the sandbox cannot be made.
trap 'exit 77' EXIT
cd "$1" || exit
shift
[ ! -w /etc ]
ip link set lo up
for address in $WOLFPACK_ADDRESSES; do ip address add "$address" dev lo; done
# An idle node lacks the configuration that is on the group's disk. An overlay adds its mount points.
for path; do [ -e "$path" ] || mkdir -p "points$path"; done
[ ! -d points/etc ] || mount --no-mtab -t overlay -o lowerdir=points/etc:/etc overlay /etc
for layer in layers/*; do
    [ ! -d "$layer" ] || mount --no-mtab -t overlay -o "lowerdir=$layer/staged:$layer/removed:$layer/real" overlay "$layer/real"
done
for path; do mount --no-mtab --no-canonicalize --bind "root$path" "$path"; done
cd /
trap - EXIT
exec setpriv --bounding-set=-all,+chown,+dac_override,+fowner,+setuid,+setgid,+net_bind_service sh -ec "$WOLFPACK_TEST" 2>&1
