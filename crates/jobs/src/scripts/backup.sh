# Restores a replicated database on this node, by pgBackRest or by the user's command.
data=$(realpath -m "$WOLFPACK_DATA")
ending=before-$WOLFPACK_BEGAN

# Each of these servers works in its data directory. A person's shell there has a terminal.
check_no_other_server() {
    # Processes end while find reads them.
    candidates=$(find /proc -mindepth 2 -maxdepth 2 -name cwd -user "$WOLFPACK_ACCOUNT" 2> /dev/null) || true
    for link in $candidates; do
        [ "$(readlink "$link")" = "$data" ] || continue
        process=${link%/cwd}
        terminal=$(sed 's/.*) //' "$process/stat" | cut -d ' ' -f 5)
        group=$(sed -n 's/^0:://p' "$process/cgroup") || continue
        case $terminal:$group in
            0:*/wolfpack*) ;;
            0:*) fail "another server runs on $data (process ${process#/proc/} of ${group##*/}): 'wolfpack node prepare' stops it" ;;
        esac
    done
}

# Finds what would fail the restore, while the database still serves.
check_backup() {
    check_no_other_server
    [ -z "$WOLFPACK_COMMAND" ] || exec sh -nc "$WOLFPACK_COMMAND"
    command -v pgbackrest > /dev/null || fail "pgBackRest is not installed: run 'apt install pgbackrest'"
    about=$(as_server pgbackrest --stanza="$WOLFPACK_STANZA" --output=json info)
    first=$(printf %s "$about" | grep -o '"timestamp":{"start":[0-9]*,"stop":[0-9]*' | sed -n '1s/.*://p')
    [ -n "$first" ] || fail "stanza '$WOLFPACK_STANZA' has no backup on this node: see 'pgbackrest info'"
    [ -n "$WOLFPACK_TIME" ] || return 0
    target=$(date -d "$WOLFPACK_TIME" +%s)
    [ "$target" -gt "$first" ] || fail "the oldest backup has ended only at $(date -u -d "@$first" '+%F %T+00')"
    [ "$target" -le "$(date +%s)" ] || fail "$WOLFPACK_TIME is in the future"
    # A recovery reaches its time only at a later commit. A standby or a stopped server can make none.
    socket=$(sed -n 5p "$data/postmaster.pid" 2> /dev/null) || return 0
    as_server timeout 10 psql -Xqw -h "$socket" -p "$WOLFPACK_PORT" -d postgres -c 'SET synchronous_commit = local' \
        -c 'SELECT pg_current_xact_id()' > /dev/null 2>&1 || true
}

check_room() {
    command -v rsync > /dev/null || fail "saving the present copy needs rsync: run 'apt install rsync'"
    for place in $(places "$data"); do
        needs "$place" "$(dirname "$place")"
    done | has_room "saving the present copy" "make room, or add --no-way-back"
}

discard_partial_copy() {
    for place in $(places "$data"); do
        [ -d "$place.$ending.partial" ] || continue
        as_server find "$place.$ending.partial" -mindepth 1 -delete
        rmdir "$place.$ending.partial"
    done
}

# Half a copy has links to the live tablespaces, so only a whole one gets its name.
save_copy() {
    trap discard_partial_copy EXIT
    trap 'exit 1' TERM
    for place in $(places "$data"); do
        make_beside "$place" "$place.$ending.partial"
        as_server rsync -aHS --info=progress2 --exclude=/lost+found "$place/" "$place.$ending.partial/"
        sync -f "$place.$ending.partial"
    done
    for link in $(links "$data"); do
        relink "$data.$ending.partial${link#"$data"}" "$(realpath "$link").$ending"
    done
    for place in $(places "$data" | tac); do
        (cd "${place%/*}/" && as_owner mv -T "${place##*/}.$ending.partial" "${place##*/}.$ending")
        sync -f "$place.$ending"
    done
}

put_copy_back() {
    check_no_other_server
    for saved in $(places "$data.$ending"); do
        [ -d "${saved%."$ending"}" ] || make_beside "$saved" "${saved%."$ending"}"
        as_server rsync -aHS --info=progress2 --exclude=/lost+found --ignore-times --delete-before "$saved/" "${saved%."$ending"}/"
        sync -f "${saved%."$ending"}"
    done
    for link in $(links "$data"); do
        saved=$(readlink "$link")
        relink "$link" "${saved%."$ending"}"
    done
}

# Changes with any file below a path.
fingerprint() {
    find -H "$1" -type f -printf '%p %i %C@\n' 2> /dev/null | sort | cksum
}

# Prints a configuration of Redis, with the files that it includes.
redis_configuration() {
    tr -d "\"'\r" < "$1" | while IFS=' 	' read -r name value || [ -n "$name" ]; do
        [ "$name" = include ] || { printf '%s %s\n' "$name" "$value"; continue; }
        (set +f; for file in $value; do [ ! -f "$file" ] || redis_configuration "$file"; done)
    done
}

redis_setting() {
    redis_configuration "$WOLFPACK_CONFIG" | sed -n "s/^$1 //Ip" | tail -n 1 | grep . || echo "$2"
}

# With 'appendonly' the server ignores its snapshot, unless that is the base of its log.
restore_redis() {
    snapshot=$data/$(redis_setting dbfilename dump.rdb)
    log=$data/$(redis_setting appenddirname appendonlydir)
    stem=$(redis_setting appendfilename appendonly.aof)
    appends=$(redis_setting appendonly no | grep -ix yes || true)
    former_snapshot=$(fingerprint "$snapshot") former_log=$(fingerprint "$log")
    as_server sh -ec "$WOLFPACK_COMMAND"
    if [ -n "$appends" ] && [ -s "$log/$stem.manifest" ] && [ "$(fingerprint "$log")" != "$former_log" ]; then
        return
    fi
    [ -s "$snapshot" ] && [ "$(fingerprint "$snapshot")" != "$former_snapshot" ] ||
        fail "the command has not written $snapshot${appends:+ or $log}, from which the server starts"
    [ -z "$appends" ] || as_server sh -ec 'mkdir -p "$2"; cd "$2"; rm -f "./$3".*; cp "$1" "$3.1.base.rdb"
        echo "file $3.1.base.rdb seq 1 type b" > "$3.manifest"' sh "$snapshot" "$log" "$stem"
}

# $1 is a path that every database of this kind has.
restore_files() {
    former=$(fingerprint "$data/$1")
    as_server sh -ec "$WOLFPACK_COMMAND"
    [ -e "$data/$1" ] && [ "$(fingerprint "$data/$1")" != "$former" ] ||
        fail "the command has not written $data/$1, so it has restored no database there"
}

# The archive's latest timeline may be that of a drill, or of a restore that has left the wanted time behind.
# So each restore notes until when the timeline that it abandons has served.
restore_postgresql() {
    note=$data/wolfpack-timelines
    timelines=$(as_server grep -sx '[0-9]* [0-9]*' "$note" || true)
    own=$(find "$data/pg_wal/" -maxdepth 1 -printf '%f\n' 2> /dev/null | grep -Ex '[0-9A-F]{24}' | sort | tail -n 1 | cut -c 1-8)
    now=$(date +%s)
    [ -z "$own" ] || [ -z "$WOLFPACK_IS_GOOD" ] || timelines="$timelines$IFS$now $((0x$own))"
    if [ -n "$WOLFPACK_COMMAND" ]; then
        restore_files global/pg_control
    else
        timeline=$(echo "$timelines" | awk -v time="$(date -d "${WOLFPACK_TIME:-@$now}" +%s)" 'NF && $1 >= time { print $2; exit }')
        set -- --stanza="$WOLFPACK_STANZA" --pg1-path="$WOLFPACK_DATA" --delta --link-all --target-timeline="${timeline:-latest}"
        [ -z "$WOLFPACK_TIME" ] || set -- "$@" --type=time --target="$WOLFPACK_TIME"
        as_server pgbackrest "$@" restore
    fi
    echo "$timelines" | as_server tee "$note" > /dev/null
}

restore_backup() {
    check_no_other_server
    case $WOLFPACK_ENGINE in
        redis) restore_redis ;;
        mariadb) restore_files mysql ;;
        postgresql) restore_postgresql ;;
    esac
    for place in $(places "$data"); do sync -f "$place"; done
}
