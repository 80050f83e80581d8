# Undoes prepare.sh, and starts what ran before. The role's files are removed already.
disable_timers $(with_disabled_timers)
hook "$WOLFPACK_RESTORE"
release_units
[ -z "$WOLFPACK_ENABLED" ] || systemctl enable --quiet --no-reload -- $WOLFPACK_ENABLED
reload_units
start_units $(enabled_among $(activators)) $WOLFPACK_ACTIVE
