# Prints where a server that leaves its group is to listen, separated by blanks: at the addresses that are
# its arguments, and at this node's own in the group's subnet. The group's address counts only if it stays.
plain_addresses() {
    case " $* " in *'*'* | *' 0.0.0.0 '* | *' :: '* | '  ') echo "$*"; return ;; esac
    own=$(ip -o route get "${subnet%/*}" 2> /dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p')
    [ -n "$WOLFPACK_ENDING_ADDRESS" ] || own="$own $address"
    all=
    for word in "$@" $own; do
        [ "${word#-}" != "$WOLFPACK_ENDING_ADDRESS" ] || continue
        case "$all " in *" ${word#-} "* | *" -${word#-} "*) ;; *) all="$all $word" ;; esac
    done
    # At a boot, the server may start before its addresses.
    printf '%s\n' net.ipv4.ip_nonlocal_bind=1 -net.ipv6.ip_nonlocal_bind=1 > "/etc/sysctl.d/60-$name-addresses.conf"
    /usr/lib/systemd/systemd-sysctl "/etc/sysctl.d/60-$name-addresses.conf" >&2
    echo "${all# }"
}
