#!/bin/bash
# The stories of drill.rs. Node a owns the groups.

SITE=10.77.0.50

shows() { wolfpack status | grep -Eq -- "$1"; }
is_well() { shows 'all is well'; }
has_verdict() { shows "^$1 +online +a +[0-9.]+ +yes +$2 "; }
exits() {
    local status=0
    "${@:2}" || status=$?
    [ $status = "$1" ]
}

create_site() {
    # No comparison of the nodes can see what this does.
    sed -i 's|^\s*location / {|&\nif (-f /run/broken-at-$server_addr) { return 502; }|' /etc/nginx/sites-available/default
    wolfpack role create nginx web --address $SITE/24 --from a
    eventually has_verdict web expected
    wolfpack check | says '^WOLFPACK OK - .* 1 expected \| groups=2 serving=2'
    exits 3 wolfpack check nothing
    exits 3 wolfpack check --wrong
}

a_drill_proves_it() {
    exits 2 wolfpack drill web < /dev/null | says 'Expected outage' 'Nothing was changed'
    wolfpack drill web --yes | says "served on node 'b' after" "served on node 'a' after"
    # The rehearsals after the moves must find the same basis.
    wolfpack role check web | says 'Verdict if node a fails: proved'
    has_verdict web proved
    wolfpack what-if node-fails a | says 'Measured on 20.*Z: it served on node .b. after' 'Verdict: proved'
}

a_change_ends_the_proof() {
    echo 'server { listen 82; }' > /etc/nginx/conf.d/more.conf
    eventually has_verdict web expected
    wolfpack why group web | says 'has changed since its drill'
}

# The witness machine stands in for a router.
use_a_router() { ip route replace default via 10.77.0.3; }
lose_the_router() { ip route del default; }
ignore_moves() { ip neigh replace $SITE lladdr "$(curl -so /dev/null $SITE; ip neigh show $SITE | awk '{ print $5 }')" dev public nud permanent; }
follow_moves() { ip neigh del $SITE dev public; }
hold_a_connection() { systemd-run -q bash -c "exec 3<> /dev/tcp/$SITE/80; sleep $1"; eventually eval "ss -Htn dst $SITE:80 | grep ESTAB"; }

a_missing_route_is_named() {
    fails wolfpack role check web | says "node 'b' lacks the default route"
    fails wolfpack drill web --yes | says "refused: the verdict is 'doubtful'"
}

a_drain_is_awaited() {
    wolfpack group move web --to a --wait
    wolfpack drill web --yes | says "served on node 'b'" 'Verdict.*proved'
}

lose_the_bus() { systemctl stop dbus.socket dbus; }
a_missing_bus_is_named() { fails wolfpack role check web | says 'D-Bus does not answer'; }

a_deaf_router_is_named() {
    local began=$SECONDS
    fails wolfpack drill web --yes | says "no router answers $SITE" 'undo: return to a'
    # The open connection would be drained for a minute.
    [ $((SECONDS - began)) -lt 55 ]
}

# Each node has its own, as after a renewal that has reached only one.
certify() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout /srv/key.pem \
        -not_before 20200101000000Z -not_after "$1"0101000000Z -out /srv/certificate.pem 2> /dev/null
    systemctl try-reload-or-restart nginx
}

an_expired_certificate_is_named() {
    echo 'server { listen 443 ssl; ssl_certificate /srv/certificate.pem; ssl_certificate_key /srv/key.pem; return 204; }' \
        > /etc/nginx/conf.d/more.conf
    wolfpack files sync web
    systemctl reload nginx
    eventually curl -fsk https://$SITE/
    fails wolfpack role check web | says certificate.pem
    for id in $(wolfpack problem list | grep -o '^node-differs/[^ ]*'); do wolfpack problem ack "$id"; done
    fails wolfpack drill web --yes --limit 6s | says 'certificate has expired'
}

break_unseen() { touch /run/broken-at-$SITE; }
repair() { rm /run/broken-at-$SITE; }

a_drill_finds_it() {
    fails wolfpack drill web --yes --limit 10s | says 'undo: return to a' '502'
    curl -fsS -o /dev/null http://$SITE/
    eventually has_verdict web 'would fail'
    exits 2 wolfpack check | says "CRITICAL - group 'web' would stop if node a fails: .*502"
    fails wolfpack validate | says 'BAD .*would fail'
    fails wolfpack role check web | says 'drill-failed/web/b/move'
    fails wolfpack group move web | says 'a passed drill'
}

a_scheduled_drill_waits_for_an_acknowledgement() {
    wolfpack drill web --schedule 'daily 0-24' --yes | says 'once in each window daily 00:00-24:00'
    sleep 7
    wolfpack drill --list | says 'web +daily 00:00-24:00 +never'
    wolfpack problem ack drill-failed/web/b/move
    eventually has_verdict web proved
    eventually is_well
    wolfpack drill web --schedule off
    wolfpack drill --list | says 'no drill is scheduled'
}

fill_run() {
    mount -o remount,size=64M /run
    cat /dev/zero > /run/ballast || true
}
empty_run() { rm /run/ballast; }

a_full_run_would_fail() {
    eventually has_verdict web 'would fail'
    wolfpack what-if node-fails a | says 'Verdict: would fail' "BUT /run/wolfpack on node 'b' is full"
    fails wolfpack drill --node-fails a --yes | says "refused: the verdict is 'would fail'"
}

sql() { PGPASSWORD=secret PGCONNECT_TIMEOUT=2 timeout 5 psql -XqAt -h 10.77.0.60 -U postgres -c "$1"; }
put() { sql "INSERT INTO t VALUES ($1)"; }
stored() { sql 'SELECT n FROM t'; }

prepare_pager() {
    printf '%s\n' '#!/bin/sh' 'echo "$WOLFPACK_NOTIFY_SEVERITY $WOLFPACK_NOTIFY_TITLE" >> /var/tmp/pages' > /usr/local/bin/page
    chmod +x /usr/local/bin/page
    install -m 666 /dev/null /var/tmp/pages
}

create_database() {
    systemctl start "postgresql@$(pg_lsclusters -h | awk '{ print $1 "-" $2 }')"
    su - postgres -c "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE t (n int)\""
    wolfpack role create postgresql-replicated shop --address 10.77.0.60/24 --from a
    eventually is_well
    wolfpack notify add pager --run /usr/local/bin/page
}

a_failover_is_proved() {
    wolfpack drill --node-fails a --yes | says "served on node 'b' after .* in a drill's failover"
    eventually is_well
    eventually has_verdict shop proved
    wolfpack log | says 'a is unreachable'
    wolfpack what-if node-fails a | says "Measured on .* in a drill's failover"
    wolfpack drill shop --yes
    # Three losses in an hour would otherwise have the node avoided.
    wolfpack database get SharedLosses | says '1 '
}

no_page_was_sent() { fails grep -Ei '^(warning|error)' /var/tmp/pages; }

begin_a_drill() {
    eventually is_well
    systemd-run -q wolfpack drill --node-fails a --yes
    eventually nft list table inet wolfpack_drill
    systemctl stop wolfpack-jobs
}

returns_by_itself() {
    eventually eval 'wolfpack status | grep -Eq "^shop +online +b"'
    systemctl start wolfpack-jobs
    wolfpack job show
    eventually has_verdict shop proved
    fails nft list table inet wolfpack_drill
}
