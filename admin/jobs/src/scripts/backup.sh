# Restores a replicated database on this node, by pgBackRest or by the user's command.
as_server() {
    (cd / && runuser -u "$WOLFPACK_ACCOUNT" -- "$@")
}

# Finds what would fail the restore, while the database still serves.
check_backup() {
    [ -z "$WOLFPACK_COMMAND" ] || return 0
    command -v pgbackrest > /dev/null || fail "pgBackRest is not installed: run 'apt install pgbackrest'"
    about=$(as_server pgbackrest --stanza="$WOLFPACK_STANZA" --output=json info)
    first=$(printf %s "$about" | grep -o '"timestamp":{"start":[0-9]*,"stop":[0-9]*' | sed -n '1s/.*://p')
    [ -n "$first" ] || fail "stanza '$WOLFPACK_STANZA' has no backup on this node: see 'pgbackrest info'"
    [ -n "$WOLFPACK_TIME" ] || return 0
    target=$(date -d "$WOLFPACK_TIME" +%s)
    [ "$target" -gt "$first" ] || fail "the oldest backup has ended only at $(date -u -d "@$first" '+%F %T+00')"
    [ "$target" -le "$(date +%s)" ] || fail "$WOLFPACK_TIME is in the future"
}

restore_backup() {
    if [ -n "$WOLFPACK_COMMAND" ]; then
        as_server sh -ec "$WOLFPACK_COMMAND"
    else
        set -- --stanza="$WOLFPACK_STANZA" --pg1-path="$WOLFPACK_DATA" --delta --link-all
        [ -z "$WOLFPACK_TIME" ] || set -- "$@" --type=time --target="$WOLFPACK_TIME"
        as_server pgbackrest "$@" restore
    fi
    sync -f "$WOLFPACK_DATA"
}
