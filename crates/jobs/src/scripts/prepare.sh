# The role's files are written already, and keep its units from starting outside the cluster.
hook "$WOLFPACK_PREPARE"
disable_units $WOLFPACK_ENABLED
reload_units
for service in $(with_disabled_timers); do
    timers=$(cat "$DISABLED_TIMERS/$service")
    # If somebody has enabled them since, an undo must not disable them.
    [ -z "$(enabled_among $timers)" ] || rm "$DISABLED_TIMERS/$service"
    systemctl enable --quiet --now -- $timers
done
