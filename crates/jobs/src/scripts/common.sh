# Precedes every script. They run with 'sh -e', and lists have one item on each line.
set -f
IFS='
'

fail() {
    printf '%s\n' "$1" >&2
    exit 1
}

# Runs a script of the role file in a shell of its own, which has 'fail' too.
hook() {
    sh -ec 'fail() { printf "%s\n" "$1" >&2; exit 1; }; eval "$1"' role "$1"
}

# The sockets and paths that would start the units on demand.
activators() {
    for unit in $WOLFPACK_UNITS; do
        systemctl show -P TriggeredBy -- "$unit" | tr ' ' '\n' | grep -E '\.(socket|path)$' || true
    done
}

enabled_among() {
    for unit; do
        [ "$(systemctl is-enabled -- "$unit" 2> /dev/null)" != enabled ] || echo "$unit"
    done
}

# systemctl would also delete the link that is the unit's file.
disable_units() {
    for unit in $(enabled_among "$@"); do
        target=$(readlink "/etc/systemd/system/$unit") || true
        systemctl disable --quiet --no-reload -- "$unit"
        [ -z "$target" ] || ln -sfn "$target" "/etc/systemd/system/$unit"
    done
}

stop_units() {
    set --
    for unit in $(activators) $WOLFPACK_UNITS; do
        [ "$(systemctl show -P LoadState -- "$unit")" = not-found ] || set -- "$@" "$unit"
    done
    [ $# = 0 ] || systemctl stop -- "$@"
}

start_units() {
    [ $# -gt 0 ] || return 0
    # The cluster's attempts may have used up the limit of starts.
    systemctl reset-failed -- "$@" 2> /dev/null || true
    systemctl start -- "$@" && return
    # systemd may try again, as for an application whose database starts beside it.
    for _ in $(seq 30); do
        states=$(systemctl is-active -- "$@") || true
        printf '%s\n' "$states" | grep -qvx active || return 0
        printf '%s\n' "$states" | grep -qx activating || break
        sleep 1
    done
    return 1
}

# wolfpack-sentry would remove these drop-ins too, but only at its next look.
release_units() {
    for unit in $WOLFPACK_UNITS; do
        components=$(grep -rlsxF --include=zz-wolfpack.conf "# It goes with $unit." /etc/systemd/system /run/systemd/system |
            sed 's|\.d/zz-wolfpack\.conf$||; s|.*/||')
        for part in "$unit" $components $(systemctl show -P ConsistsOf,BoundBy,Triggers,TriggeredBy -- "$unit" | tr ' ' '\n'); do
            rm -f "/etc/systemd/system/$part.d/zz-wolfpack.conf" "/run/systemd/system/$part.d/zz-wolfpack.conf"
            rmdir "/etc/systemd/system/$part.d" 2> /dev/null || true
        done
    done
}

# Has a file for each service whose timers were disabled here, with their names.
DISABLED_TIMERS=/var/backups/wolfpack/disabled-timers

# Without its condition, the job of such a service would run on every node.
disable_timers() {
    for service; do
        timers=$(systemctl show -P TriggeredBy -- "$service" | tr ' ' '\n')
        [ -n "$timers" ] || continue
        (umask 077; mkdir -p $DISABLED_TIMERS)
        printf '%s\n' "$timers" > "$DISABLED_TIMERS/$service"
        disable_units $timers
        systemctl stop -- $timers
    done
}

# The services of the role whose timers this node had to disable when it left the group.
with_disabled_timers() {
    for service in $WOLFPACK_JOB_UNITS; do [ ! -e "$DISABLED_TIMERS/$service" ] || echo "$service"; done
}

# Without its start guard, a unit would start at boot on outdated data, and beside the real one.
release_node() {
    for unit in $(activators) $WOLFPACK_UNITS; do
        # One that still runs is a plain server's, after a 'role create' that was undone.
        [ -n "$WOLFPACK_RUNS_ON" ] || systemctl --quiet is-active -- "$unit" || disable_units "$unit"
    done
    [ -n "$WOLFPACK_RUNS_ON" ] || disable_timers $WOLFPACK_JOB_UNITS
    release_units
    reload_units
}

# The role's files are written already.
put_in_force() {
    [ -z "$WOLFPACK_REENABLED" ] || systemctl enable --quiet --no-reload -- $WOLFPACK_REENABLED
    reload_units
    hook "$WOLFPACK_RECONFIGURE"
    # Otherwise a power cut would bring back an access that was withdrawn.
    sync -f /etc
    [ ! -d "$WOLFPACK_MOUNT" ] || sync -f "$WOLFPACK_MOUNT"
}

# All later paths on the disk are relative: if it is taken away, writes fail, and do not go to the root disk.
enter_disk() {
    cd "$WOLFPACK_MOUNT" && mountpoint -q . || fail "the group's disk is not mounted on this node"
}

reload_units() {
    systemctl daemon-reload
    sync -f /etc
}

own_copy() {
    "$WOLFPACK_JOBS" own-copy "$@"
}

guest_task() {
    "${WOLFPACK_JOBS%/*}/wolfpack-guests" job "$1"
}

data() {
    "$WOLFPACK_JOBS" data "$1"
}

inspect() {
    "$WOLFPACK_JOBS" inspect "$1"
}

inspect_node() {
    [ -z "$WOLFPACK_GUEST" ] || [ -z "$WOLFPACK_SURVEY" ] || guest_task try
    inspect fitness
    file=$(naming_address '')
    [ -z "$file" ] || [ -z "$WOLFPACK_FIRST" ] || printf 'fact warning address=%s\n' "$file still names $WOLFPACK_ENDING_ADDRESS"
}

# Adds a line to the job's output.
remark() {
    printf '\nremark: %s\n' "$1"
}

# Prints a file of the configuration in which the pattern $1 precedes the address that the group gives up.
naming_address() {
    [ -n "$WOLFPACK_ENDING_ADDRESS" ] && [ -n "$WOLFPACK_CONFIGURATION" ] || return 0
    grep -rIilsE -- "^[^#;]*$1[^#;]*\<$WOLFPACK_ENDING_ADDRESS\>" $WOLFPACK_CONFIGURATION | head -n 1
}

# apt itself waits only for the lock of dpkg, and not for those of its lists and archives.
await_apt() {
    end=$(($(date +%s) + 1800))
    while holder=$(lslocks -nro COMMAND,PID,PATH | grep -m 1 -E ' /var/(lib/apt/lists|cache/apt/archives|lib/dpkg)/lock'); do
        [ "$(date +%s)" -lt $end ] || fail "for 30 minutes, a lock was held by $holder"
        echo "waiting for $holder"
        sleep 2
    done
}

apt_get() {
    for attempt in 1 2 last; do
        await_apt >&2
        {
            errors=$(DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=600 \
                -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@" 2>&1 >&3) && status=0 || status=$?
        } 3>&1
        printf '%s\n' "$errors" >&2
        # Another program may have been quicker.
        case $attempt:$status:$errors in
            [12]:100:*'Could not get lock'*) sleep 2 ;;
            *) return $status ;;
        esac
    done
}

uses_dnf() {
    ! command -v apt-get > /dev/null && command -v dnf > /dev/null
}
