# Prints what decides whether this node can run the role. It changes nothing.
fact system "$([ ! -r /etc/os-release ] || { . /etc/os-release; echo "$ID $VERSION_ID"; })"

for package in $WOLFPACK_PACKAGES; do
    fact "package $package" "$(version "$package")"
done

for unit in $WOLFPACK_UNITS; do
    for line in $(systemctl show -p Id,LoadState,ActiveState,UnitFileState -- "$unit"); do
        export "unit_$line"
    done
    fact "unit $unit" "$unit_LoadState $unit_ActiveState $unit_UnitFileState"
    [ "$unit_Id" = "$unit" ] || fact "problem $unit" "$unit is another name of $unit_Id: use that one"
done

set --
for path in $WOLFPACK_DATA $WOLFPACK_REPLICATED; do
    if [ -d "$path" ]; then
        set -- "$@" "$path/"
    elif [ -e "$path" ]; then
        fact "problem $path" "$path is no directory"
    fi
done
accounts=
if [ $# -gt 0 ]; then
    # Owners without a name have only their number, which is the same everywhere.
    accounts=$(find "$@" -ignore_readdir_race -name .before-wolfpack -prune -o -printf '%k:%u:%g\n' | awk -F: '
        { sum += $1 }
        $2 !~ /^[0-9]+$/ && !user[$2]++ { print "user " $2 }
        $3 !~ /^[0-9]+$/ && !group[$3]++ { print "group " $3 }
        END { printf "fact bytes=%.0f\n", sum * 1024 > "/dev/stderr" }')
fi
if [ $# -gt 0 ] && [ -n "$WOLFPACK_FIRST" ] && [ -n "$WOLFPACK_DATA" ]; then
    # Access lists have numbers too.
    accounts=$(echo "$accounts"; getfacl -Rcps -- "$@" 2> /dev/null | sed -En 's/^(default:)?(user|group):([^:0-9][^:]*):.*/\2 \3/p' | sort -u)
    if [ -n "$WOLFPACK_MOVES_IN" ]; then
        file=$(lsattr -Ra -- "$@" 2> /dev/null | sed -En '/^[-a-zA-Z]{4}(i|.a)[-a-zA-Z]* /{s/[^ ]* //p;q}')
        [ -z "$file" ] || fact "warning flags" "$file has a flag of chattr, which is not copied"
        [ "$(printf '%s\n' "$@" | grep -cvE '^/(etc|var/(lib|cache|spool)|srv/docker-volumes)/')" -lt 2 ] ||
            fact "warning mounts" "renames and hard links between the directories will fail: if the application needs them, name their parent"
    fi
fi
[ -n "$WOLFPACK_FIRST" ] || accounts=
[ -n "$WOLFPACK_DATA" ] || accounts=
for account in $({
    for name in $WOLFPACK_USERS; do printf 'user %s\n' "$name"; done
    for name in $WOLFPACK_GROUPS; do printf 'group %s\n' "$name"; done
    printf '%s\n' "$accounts"
} | sort -u); do
    case $account in
        *' root') continue ;;
        user*) entry=$(getent passwd -- "${account#* }") || true ;;
        *) entry=$(getent group -- "${account#* }") || true ;;
    esac
    entry=${entry#*:*:}
    fact "$account" "${entry%%:*}"
done

[ -z "$WOLFPACK_FIRST" ] || [ -z "$WOLFPACK_DATA" ] || command -v rsync > /dev/null || fact "package rsync" ""
[ -z "$WOLFPACK_VOLUME" ] || command -v drbdsetup > /dev/null || fact "package drbd-utils" ""
case $WOLFPACK_VOLUME in
    '' | /*) ;;
    */*) lvs -- "$WOLFPACK_VOLUME" > /dev/null || fact "problem pool" "there is no thin pool $WOLFPACK_VOLUME" ;;
    *)
        if free=$(vgs --noheadings --nosuffix --units b -o vg_free -- "$WOLFPACK_VOLUME"); then
            fact free "${free##* }"
        else
            fact "problem volume" "there is no volume group $WOLFPACK_VOLUME"
        fi
        ;;
esac

own_copy inspect
[ -z "$WOLFPACK_GUEST" ] || [ -z "$WOLFPACK_SURVEY" ] || guest_task try
[ -z "$WOLFPACK_SURVEY" ] || "$WOLFPACK_JOBS" survey
file=$(naming_address)
[ -z "$file" ] || [ -z "$WOLFPACK_FIRST" ] || fact "warning address" "$file still names $WOLFPACK_ENDING_ADDRESS"

if said=$(hook "$WOLFPACK_INSPECT" 2>&1); then
    printf '%s\n' "$said" | sed 's/^/fact found /'
else
    fact "problem inspect" "$(printf '%s\n' "${said:-the script inspect of the role fails}" | tail -n 1)"
fi

said=$(hook "$WOLFPACK_VERIFY" 2>&1) ||
    fact problem "$(printf '%s\n' "${said:-the script verify of the role fails}" | tail -n 1)"
