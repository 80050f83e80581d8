# The chores of roles. A job appends the call of one function.

# Fails if anything has written to the originals since the last pass, or still could.
set_original_aside() {
    own_copy set-aside
    enter_disk
    set --
    for path in $WOLFPACK_DATA; do set -- "$@" "$(own_copy where "$path")"; done
    "$WOLFPACK_JOBS" survey "$@"
    data check-originals
}

copy_back() {
    enter_disk
    for path in $WOLFPACK_DATA; do
        aside=$(own_copy where "$path")
        make_holder "$aside"
    done
    data copy-back
}

make_holder() {
    mkdir -p "${1%/*}"
    chmod 700 "${1%/*}"
}

# The original is the newest data again, so the next attempt starts afresh.
discard_copy() {
    mountpoint -q "$WOLFPACK_MOUNT" || return 0
    enter_disk
    if [ ! -e ".passes/configured-$WOLFPACK_BEGAN" ]; then
        # A cancelled copy may still be ending.
        rm -rf .moving-in .passes || { sleep 3; rm -rf .moving-in .passes; }
        return
    fi
    for path in $WOLFPACK_DATA; do
        [ ! -e ".moving-in$path" ] || continue
        (umask 077; mkdir -p ".moving-in${path%/*}")
        mv -T "./$WOLFPACK_ROLE$path" ".moving-in$path"
    done
    sync -f .
}

confirm() {
    # The group may have failed over since.
    [ -z "$WOLFPACK_DATA" ] || mountpoint -q "$WOLFPACK_MOUNT" || return 0
    rm -rf "$WOLFPACK_MOUNT/.passes"
    said=$(hook "$WOLFPACK_CONFIRM" 2>&1) || fail "the group runs, but $(printf '%s\n' "$said" | tail -n 1)"
}

# The group's address already leads to the server that is about to move in.
note_logins() {
    hook "$WOLFPACK_TRY_LOGIN" > /run/wolfpack/open-logins
}

try_logins() {
    open=$(hook "$WOLFPACK_TRY_LOGIN")
    touch /run/wolfpack/open-logins
    new=$(printf '%s\n' "$open" | grep -vxFf /run/wolfpack/open-logins | head -n 1)
    [ -z "$new" ] || fail "node $WOLFPACK_NODE can log in $new without a password, which it could not before: forbid that"
}

# Repeats this script where the node's own directories are not below the group's mounts.
uncover() {
    [ -n "$WOLFPACK_DATA" ] || exit 0
    if [ -z "$WOLFPACK_UNCOVERED" ]; then
        WOLFPACK_UNCOVERED=yes exec unshare --mount --propagation slave sh -ec "$WOLFPACK_SCRIPT"
    fi
    for path in $WOLFPACK_DATA; do
        [ "$(stat -Lc %d:%i "$path" 2>&1)" != "$(stat -c %d:%i "$WOLFPACK_MOUNT/$WOLFPACK_ROLE$path" 2>&1)" ] || umount -nl "$path"
    done
}

copy_out() {
    file=$(naming_address '(listen|bind|interfaces)')
    [ -z "$file" ] || fail "$file has the application listen at $WOLFPACK_ENDING_ADDRESS: change that, or add --keep-address"
    discard_copy_out
    enter_disk
    for path in $WOLFPACK_DATA; do
        aside=$(own_copy where "$path")
        make_holder "$aside"
        needed=$(du -sk "./$WOLFPACK_ROLE$path" 2> /dev/null | cut -f 1)
        [ "$(df -k --output=avail "${aside%/*}" | tail -n 1)" -gt "${needed:-0}" ] ||
            fail "this node has no room for the $((needed / 1024)) MiB of $path; its outdated copy is $aside"
    done
    data copy-out
}

finish_copy_out() {
    enter_disk
    data finish-copy-out
}

discard_copy_out() {
    uncover
    for path in $WOLFPACK_DATA; do
        aside=$(own_copy where "$path")
        rm -rf "$aside.incoming" "$aside.passes"
    done
}

start_plain() {
    said=$(hook "$WOLFPACK_LEAVE")
    for line in $said; do remark "$line"; done
    [ -z "$WOLFPACK_PLAIN_UNITS" ] || systemctl enable --quiet --no-reload -- $WOLFPACK_PLAIN_UNITS
    reload_units
    start_units $(enabled_among $(activators)) $WOLFPACK_PLAIN_UNITS
    said=$(hook "$WOLFPACK_LEFT" 2>&1) || remark "warning: $(printf '%s\n' "$said" | tail -n 1)"
    [ -z "$WOLFPACK_ENDING_ADDRESS" ] || release_jobs
}

# The group is gone, so its guards would keep these jobs from running. On the other nodes they still do.
release_jobs() {
    guard="[^ =+]*wolfpack +if-owner( +--may-overlap)? +'?$WOLFPACK_GROUP'?( +--may-overlap)?"
    for file in $(grep -RlsE "^[^#]*$guard( |\$)" /etc/crontab /etc/cron.d /etc/cron.hourly /etc/cron.daily \
        /etc/cron.weekly /etc/cron.monthly /var/spool/cron /etc/systemd/system | xargs -r -d '\n' realpath | sort -u); do
        (umask 077; mkdir -p "$WOLFPACK_KEPT"; cp -p --parents "$file" "$WOLFPACK_KEPT")
        sed -Ei -e "/^Exec[A-Za-z]*=[+]?$guard *\$/d" -e "s/$guard +--( +|\$)//" -e "s/$guard( |\$)/true\\3/" "$file"
        remark "The job in $file now runs without 'wolfpack if-owner', on this node only."
    done
    reload_units
}

convert() {
    hook "$WOLFPACK_CONVERT"
}
