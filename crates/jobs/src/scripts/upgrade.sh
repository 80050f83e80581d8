# This node's part of a major upgrade of PostgreSQL. The new version gets an instance of its own, as Debian
# arranges them, and the old instance stays until a person drops it.
old=$WOLFPACK_OLD new=$WOLFPACK_NEW instance=$WOLFPACK_INSTANCE
old_data=$WOLFPACK_OLD_DATA new_data=$WOLFPACK_NEW_DATA
old_etc=/etc/postgresql/$old/$instance new_etc=/etc/postgresql/$new/$instance
old_bin=/usr/lib/postgresql/$old/bin new_bin=/usr/lib/postgresql/$new/bin
# Has the timeline and the position at which the converted database begins.
beginning=$new_data/wolfpack-upgraded
export LANGUAGE=C

control() {
    as_server "$1/pg_controldata" "$2" | sed -n "s/^$3: *//p"
}

# Runs a client of the server that has the data $1.
client() (
    socket=$(sed -n 5p "$1/postmaster.pid")
    shift
    as_server env PGOPTIONS='-c synchronous_commit=local -c statement_timeout=0' "$@" -w -h "$socket" -p "$WOLFPACK_PORT"
)

# Replaces the path $1 by $2 in files.
replace_path='BEGIN { ($from, $to) = splice @ARGV, 0, 2 } s/\Q$from\E(?![\w-])/$to/g'

enter_work() {
    work=$(as_server mktemp -d /var/tmp/wolfpack-upgrade.XXXXXX)
    trap 'as_server rm -rf "$work"' EXIT
    cd "$work" || exit
}

# Copies the configuration to $1.
copy_configuration() {
    as_server cp -RLT --preserve=mode "$old_etc" "$1"
    adapt_all "$1" "$1"
}

# Makes the files in $1 name the new instance, whose configuration is in $2.
adapt_all() {
    adapt "$1" "$old_etc" "$2"
    adapt "$1" "$old_data" "$new_data"
    adapt "$1" "/$old-$instance" "/$new-$instance"
    adapt "$1" "'$old/$instance" "'$new/$instance"
}

adapt() {
    as_server find "$1/" -name '*.conf' -exec perl -pi -e "$replace_path" -- "$2" "$3" {} +
}

# Makes an empty database in $1 that pg_upgrade accepts. Options of initdb follow.
initialise() {
    if [ "$(control "$old_bin" "$old_data" 'Data page checksum version')" != 0 ]; then
        set -- "$@" --data-checksums
    elif [ "$new" -ge 18 ]; then
        set -- "$@" --no-data-checksums
    fi
    segment=$(control "$old_bin" "$old_data" 'Bytes per WAL segment')
    as_server "$new_bin/initdb" -D "$@" --no-sync --auth=peer --wal-segsize=$((segment >> 20)) > /dev/null
    as_server rm "$1/postgresql.conf" "$1/pg_hba.conf" "$1/pg_ident.conf"
    as_server chmod --reference="$old_data" "$1"
    as_server find "$old_data/" -maxdepth 1 -regex '.*\.\(conf\|crt\|key\|pem\|crl\)' -exec cp -at "$1" {} +
}

# Writes the file $1 for a server with the configuration $2 and the data $3.
configure() {
    printf "include '%s'\n%s\ndata_directory = '%s'\nsynchronous_standby_names = ''\n" \
        "$2/postgresql.conf" "$WOLFPACK_SETTINGS" "$3" | as_server tee "$1" > /dev/null
}

# For the configuration $1 and the data $2. Options of pg_upgrade follow.
run_pg_upgrade() {
    configure old.conf "$old_etc" "$old_data"
    configure new.conf "$1" "$2"
    said=$(as_server "$new_bin/postgres" --config-file=new.conf --log_line_prefix= -C port 2>&1) ||
        fail "PostgreSQL $new refuses the configuration: $(echo "$said" | sed "s|$1|$old_etc|; s|$2|$old_data|; s|file .$work/new.conf.*|the property settings|; q")"
    reports=$2/pg_upgrade_output.d
    shift
    # If this fails, the standbys follow the old server again.
    as_server "$new_bin/pg_upgrade" -D "$@" -d "$old_data" -b "$old_bin" -B "$new_bin" \
        -o "-c config_file=$work/old.conf -c wal_log_hints=on -c wal_keep_size=1GB" \
        -O "-c config_file=$work/new.conf -c archive_mode=off -c logging_collector=off" && return
    # The reports go with the new data, so the job's log gets them.
    as_server find "$reports" -regex '.*\.\(log\|txt\)' -exec tail -vn 30 {} + || true
    why=$(as_server find "$reports" -name '*internal.log' -exec sed -n '/ \(fatal\|ok\)$/ { s/.*//; h; d }; H; $ { x; p }' {} + |
        tr -s ' \n' ' ' | sed 's/\(A list of\|\*failure\).*//')
    details=$(as_server find "$reports" -name '*.txt' -exec head -qn 4 {} + -o -name '*.log' -exec grep -hEm 1 'FATAL:|error:' {} + |
        grep -v 'lock file' | tr -s ' \n' ' ')
    fail "$(printf '\npg_upgrade has failed\n%.250s\n%.320s' "${details:-no report}" "$why")"
}

check_vacancy() {
    [ ! -e "$new_etc/postgresql.conf" ] ||
        fail "the instance $new/$instance exists: if it has nothing that you need, run 'pg_dropcluster --stop $new $instance'"
    for place in "$new_data" $(new_log); do
        [ -z "$(find "$place/" -mindepth 1 ! -name lost+found -print -quit 2> /dev/null)" ] || fail "$place has files: move them away"
    done
    for link in $(links "$old_data"); do
        taken=$(find "$(realpath "$link")" -maxdepth 1 -name "PG_${new}_*" -print -quit)
        [ -z "$taken" ] || fail "$taken is in the way of the new tablespace: move it away"
    done
}

# The new directory of the log, if the old one is outside the data.
new_log() {
    [ ! -L "$old_data/pg_wal" ] || echo "$(realpath "$old_data/pg_wal" | sed "s/-$old\$//")-$new"
}

check_disks() {
    nearest=$new_data
    while [ ! -d "$nearest" ]; do nearest=$(dirname "$nearest"); done
    if [ "$(stat -Lc %d "$old_data")" != "$(stat -Lc %d "$nearest")" ]; then
        [ "$nearest" = "$new_data" ] && [ -z "$WOLFPACK_LINK" ] ||
            fail "$new_data would be on another disk than $old_data: make it a link to an empty directory on the right disk"
    fi
    for link in $(links "$old_data"); do
        ! mountpoint -q "$link/" || fail "$(realpath "$link") is a mount point, which two versions cannot share: use a directory in it"
    done
    [ -z "$WOLFPACK_LINK" ] || return 0
    {
        needs "$old_data/" "$nearest" --exclude=pg_wal
        for link in $(links "$old_data" | grep /pg_tblspc/); do needs "$link/" "$link/"; done
    } | has_room "the new copy" "make room"
}

# Standbys are checked too, because each needs the new version of every extension.
check_upgrade() {
    [ -x "$new_bin/pg_upgrade" ] || fail "PostgreSQL $new is not installed: run 'apt install postgresql-$new'"
    case $WOLFPACK_SETTINGS in
        *"$old_etc"/* | *"$old_data"/*) fail "the property settings names a file of the old instance: move that file out of $old_etc and $old_data" ;;
    esac
    check_vacancy
    check_disks
    enter_work
    copy_configuration "$work/etc"
    initialise "$work/data"
    adapt_all "$work/data" "$work/etc"
    # The running server has the memory.
    run_pg_upgrade "$work/etc" "$work/data" --check -p "$WOLFPACK_PORT" -O '-c shared_buffers=16MB -c huge_pages=off'
}

# With those above it that are missing, for the server's user.
make_directory() (
    [ ! -d "$1/" ] || exit 0
    make_directory "${1%/*}"
    cd "${1%/*}/" || exit
    as_owner mkdir "${1##*/}"
    as_owner chown -h "$WOLFPACK_ACCOUNT:" "${1##*/}"
)

create_instance() {
    check_vacancy
    # pg_dropcluster leaves the files that it does not know.
    [ ! -e "$new_etc" ] || (cd "${new_etc%/*}" && as_owner mv -T "${new_etc##*/}" "${new_etc##*/}.before-$WOLFPACK_BEGAN")
    make_directory "$new_etc"
    make_directory "$new_data"
    as_server touch "$new_etc/.job-$WOLFPACK_BEGAN"
    copy_configuration "$new_etc"
    retire "$new"
    # pg_dropcluster deletes the directory that this file names, however the old one was spelled.
    as_server pg_conftool "$new" "$instance" set data_directory "$new_data"
    [ ! -e "$new_data/lost+found" ] || rmdir "$new_data/lost+found"
    as_server chmod 700 "$new_data"
    log=$(new_log)
    [ -z "$log" ] || make_beside "$(realpath "$old_data/pg_wal")" "$log"
    if [ -n "$WOLFPACK_IS_SOURCE" ]; then
        initialise "$new_data" ${log:+"--waldir=$log"}
        adapt_all "$new_data" "$new_etc"
    elif [ -n "$log" ]; then
        # The link tells the keeper where its clone keeps the log.
        relink "$new_data/pg_wal" "$log"
    fi
    sync -f /etc "$new_data"
}

# Only what this job has made, and no client has seen. No server has run on linked files yet.
discard_instance() {
    [ -e "$new_etc/.job-$WOLFPACK_BEGAN" ] || return 0
    [ ! -e "$old_data/global/pg_control.old" ] || as_server mv -n "$old_data/global/pg_control.old" "$old_data/global/pg_control"
    for link in $(links "$new_data"); do
        as_server find "$link/" -maxdepth 1 -name "PG_${new}_*" -exec rm -r {} +
    done
    for place in "$new_data" $(new_log) "$new_etc"; do
        [ ! -d "$place" ] || as_server find "$place/" -mindepth 1 -delete
        rmdir "$place" 2> /dev/null || true
    done
    sync -f /etc "$old_data"
}

convert() {
    enter_work
    run_pg_upgrade "$new_etc" "$new_data" --jobs="$(nproc)" ${WOLFPACK_LINK:+--link}
    checkpoint | as_server tee "$beginning" > /dev/null
    as_server touch "$new_data/$WOLFPACK_KEEPS_TIMELINE"
    sync -f "$new_data"
}

checkpoint() {
    control "$new_bin" "$new_data" "Latest checkpoint's TimeLineID"
    control "$new_bin" "$new_data" 'Latest checkpoint location'
}

# Debian's tools tell instances apart by their ports.
retire() {
    echo disabled | as_server tee "/etc/postgresql/$1/$instance/start.conf" > /dev/null
    as_server pg_conftool "$1" "$instance" set port "$(pg_lsclusters -h | awk '$3 > port { port = $3 } END { print port + 1 }')"
}

pgbackrest_files() {
    find /etc/pgbackrest.conf /etc/pgbackrest -name '*.conf' -xtype f -exec realpath {} + 2> /dev/null || true
}

# From version $1 with the data $2 to version $3 with the data $4. A clone needs the directory of a
# tablespace for itself, so the idle version's files are shelved beside it. The order outlasts a power cut.
switch() {
    for link in $(links "$2" | grep /pg_tblspc/); do
        place=$(realpath "$link")
        [ "$place" = "${place%.shelved-*}" ] || continue
        make_beside "$place" "$place.shelved-$WOLFPACK_BEGAN"
        relink "$link" "$place.shelved-$WOLFPACK_BEGAN"
        as_server find "$place" -maxdepth 1 -name "PG_$1_*" -exec mv -t "$link/" {} +
        sync -f "$place"
    done
    for link in $(links "$4"); do
        shelf=$(realpath "$link")
        [ "$shelf" != "${shelf%.shelved-*}" ] || continue
        as_server find "$shelf" -maxdepth 1 -name "PG_$3_*" -exec mv -t "${shelf%.shelved-*}" {} +
        sync -f "$shelf"
        relink "$link" "${shelf%.shelved-*}"
        rmdir --ignore-fail-on-non-empty "$shelf"
    done
    retire "$1"
    echo manual | as_server tee "/etc/postgresql/$3/$instance/start.conf" > /dev/null
    as_server pg_conftool "$3" "$instance" set port "$WOLFPACK_PORT"
    for file in $(pgbackrest_files); do perl -pi -e "$replace_path" -- "$2" "$4" "$file"; done
    sync -f /etc
}

switch_to_new() {
    [ -z "$(find "$old_data/global" -name pg_control -newer "$beginning" 2> /dev/null)" ] ||
        fail "the old server has run since its conversion"
    switch "$old" "$old_data" "$new" "$new_data"
}

switch_to_old() {
    switch "$new" "$new_data" "$old" "$old_data"
}

check_old() {
    [ -x "$old_bin/postgres" ] || fail "PostgreSQL $old is no longer installed"
    [ -e "$old_etc/postgresql.conf" ] || fail "the instance $old/$instance was dropped"
}

check_old_data() {
    control "$old_bin" "$old_data" 'Database cluster state' | grep -q '^shut down' || fail "$old_data has no stopped database"
}

keep_old_timeline() {
    as_server touch "$old_data/$WOLFPACK_KEEPS_TIMELINE"
}

# Reads the log since the conversion. ANALYZE and VACUUM commit too, but change only pg_statistic and
# pg_statistic_ext_data with their TOAST tables, or pg_class in place. A write to an unlogged table leaves
# only its commit.
check_unwritten() {
    advice="--lose-writes goes back nevertheless"
    [ "$(control "$new_bin" "$new_data" 'Database cluster state')" = 'shut down' ] ||
        client "$new_data" "$new_bin/psql" -XqAt -d postgres -c CHECKPOINT -c 'SELECT pg_is_in_recovery()' | grep -qx f ||
        fail "this server has crashed or become a standby, so clients may have written since the upgrade; $advice"
    set -- $(cat "$beginning") $(checkpoint)
    [ "$1" = "$3" ] || fail "the primary has changed, so clients may have written since the upgrade; $advice"
    last=$(printf 'lsn: %s/%08X,' "${4%/*}" "0x${4#*/}")
    verdict=$(as_server "$new_bin/pg_waldump" -p "$new_data/pg_wal" -t "$1" -s "$2" 2> /dev/null | awk -v last="$last" '
        index($0, last) { print "unwritten"; exit }
        { match($0, /tx: *[0-9]+/); tx = substr($0, RSTART, RLENGTH) }
        $2 ~ /^Heap/ && / desc: INPLACE| rel [0-9]+\/[0-9]+\/(2619|2840|3429|3430) / { upkeep[tx]; next }
        $2 ~ /^Heap/ && / desc: (MULTI_|HOT_)?(INSERT|UPDATE|DELETE)/ || $2 == "Sequence" ||
            $2 == "Transaction" && / desc: (COMMIT|PREPARE)/ && !(tx in upkeep) { print "written"; exit }')
    [ "$verdict" != written ] || fail "clients have written since the upgrade; $advice"
    [ "$verdict" = unwritten ] || fail "the log since the upgrade is gone, so clients may have written; $advice"
}

# Without this, pgBackRest refuses the log of the other version.
upgrade_stanzas() {
    for stanza in $(awk -F '[][= \t\r]+' '/^[ \t]*\[/ { section = $2 }
        /^[ \t]*pg[0-9]*-path/ { for (i = 2; i <= NF; i++) if ($i == ENVIRON["WOLFPACK_DATA"]) print section }' \
        /dev/null $(pgbackrest_files) | sort -u); do
        as_server pgbackrest --stanza="$stanza" stanza-upgrade
    done
}

analyze() {
    client "$new_data" "$new_bin/vacuumdb" --all --analyze-in-stages $([ "$new" -lt 18 ] || echo --missing-stats-only)
}
