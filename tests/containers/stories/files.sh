#!/bin/bash
# The stories of files.rs. Node a owns the group 'web'.

SITE=10.77.0.50

has() { grep -qsx -- "$1" "$2"; }
lacks() { [ ! -e "$1" ]; }
serves() { curl -fsm 2 "http://$1" | grep -qx -- "$2"; }
warns() { wolfpack problem list | grep -Eq -- "$1"; }
is_well() { wolfpack status | grep -q 'all is well'; }
site() { echo "server { listen $1; return 200 '$2'; }" > /etc/nginx/conf.d/site.conf; }

# The numbers differ between the nodes.
add_user() { useradd -r -u "$1" shop; }

create_role() {
    mkdir -p /srv/shop/releases/1 /srv/shop/cache
    cd /srv/shop || return
    echo 1 > releases/1/code
    ln -s releases/1 current
    install -o shop -g shop -m 640 /dev/null secret
    setfacl -m u:shop:r releases/1/code
    setfacl -d -m g:shop:rx releases
    setfattr -n user.origin -v a releases/1/code
    echo own > cache/page
    wolfpack role create nginx web --address $SITE/24 --from a | says 'nginx'
    wolfpack group status web-servers | says online
    fails wolfpack files add web /etc | says 'its own /etc/wolfpack'
    wolfpack files add web /srv/shop/ /etc/systemd/system/sweep.timer --exclude /srv/shop/cache | says 'b +current'
}

has_an_exact_copy() {
    cd /srv/shop || return
    has 1 current/code
    [ "$(readlink current)" = releases/1 ]
    stat -c '%U:%G %a' secret | says '^shop:shop 640$'
    getfacl releases/1/code | says 'user:shop:r--'
    getfacl releases | says 'default:group:shop:r-x'
    getfattr -d releases/1/code | says 'user.origin="a"'
    lacks cache
}

deploy() {
    cd /srv/shop || return
    mkdir releases/2
    echo 2 > releases/2/code
    ln -sfn releases/2 current
    rm -r releases/1
    printf '%s\n' '[Timer]' OnCalendar=daily > /etc/systemd/system/sweep.timer
    site "$SITE:81" one
    systemctl reload nginx
}

follows_by_itself() {
    eventually has 2 /srv/shop/current/code
    eventually lacks /srv/shop/releases/1
    has 1 /var/lib/wolfpack/files/kept/web/*/srv/shop/releases/1/code
    wolfpack files sync web
    systemctl show -P TimersCalendar sweep.timer | says '00:00:00'
    eventually eval "ss -tln | grep -q $SITE:81"
}

a_typo_stays_on_the_owner() {
    echo 'lisen 82;' > /etc/nginx/conf.d/typo.conf
    echo 3 > /srv/shop/current/code
    eventually warns 'files-stale/web/b.*last good.*typo.conf:1'
    fails wolfpack group move web --to b | says 'newest files'
}

has_the_last_good_state() {
    lacks /etc/nginx/conf.d/typo.conf
    has 2 /srv/shop/current/code
}

# The test must miss what was deleted, too.
a_deletion_is_tested() {
    rm /etc/nginx/conf.d/typo.conf
    wolfpack files sync web
    mv /etc/nginx/mime.types /root
    fails wolfpack files sync web | says mime.types
    mv /root/mime.types /etc/nginx
    wolfpack files sync web
    eventually is_well
}

edits_while_the_owner_cannot_be_asked() {
    nft 'table inet cut { chain c { type filter hook output priority 0; tcp dport 3347 reject with tcp reset; }; }'
    echo unseen > /srv/shop/current/code
    eventually warns 'files-stale/web/b.*port 3347'
    nft delete table inet cut
    eventually warns files-undone/web/b
    has 3 /srv/shop/current/code
    grep -rx unseen /var/backups/wolfpack/files/web
    wolfpack files sync web --from a
    eventually is_well
}

edits_on_the_idle_node() {
    echo 5 > /srv/shop/current/code
    rm /srv/shop/secret
    wolfpack files sync web | says 'gave way.*/srv/shop/releases/2/code, /srv/shop/secret .deleted'
    has 3 /srv/shop/current/code
}

both_changes_are_kept() {
    echo new > /srv/shop/later
    wolfpack files sync web --from b
    has 5 /srv/shop/current/code
    has new /srv/shop/later
    lacks /srv/shop/secret
    eventually is_well
}

a_move_takes_the_last_edit_along() {
    echo 6 > /srv/shop/current/code
    wolfpack group move web --to b --wait
    serves "$SITE:81" one
}

a_drain_takes_the_last_edit_along() {
    has 6 /srv/shop/current/code
    echo 7 > /srv/shop/current/code
    wolfpack node pause b --drain --wait
    wolfpack node resume b
    eventually is_well
}

block_copies() { nft 'table inet cut { chain c { type filter hook input priority 0; tcp dport 3347 reject with tcp reset; }; }'; }

an_edit_does_not_arrive() {
    has 7 /srv/shop/current/code
    block_copies
    echo 8 > /srv/shop/current/code
    eventually warns 'files-stale/web/b.*port 3347'
}

serves_the_older_files() {
    eventually serves "$SITE:81" one
    has 7 /srv/shop/current/code
}

the_newer_files_survive() {
    eventually warns 'files-conflict/web/a.*code'
    has 8 /srv/shop/current/code
    wolfpack files sync web --from a
    eventually is_well
}

edit_while_a_is_away() {
    has 8 /srv/shop/current/code
    echo 9 > /srv/shop/current/code
}

catches_up() {
    eventually has 9 /srv/shop/current/code
    eventually is_well
}

# A journal stands for a switch that a power cut has interrupted.
no_start_during_a_switch() {
    systemctl stop wolfpack-files
    touch /var/lib/wolfpack/files/switching/0.web
    wolfpack group move web --to a --force
    sleep 3
    fails curl -fsm 1 http://$SITE:81/
    rm /var/lib/wolfpack/files/switching/0.web
    eventually serves "$SITE:81" one
    systemctl start wolfpack-files
    eventually is_well
}

edits_without_a_flush() {
    echo 10 > /srv/shop/current/code
    wolfpack files sync web
}

still_has_the_edit() {
    wolfpack node resume a
    has 10 /srv/shop/current/code
    eventually is_well
}

owner_is() { wolfpack group status web | grep -Eq "online +$1"; }

a_stop_moves_the_address() {
    systemctl stop nginx
    eventually owner_is b
    eventually serves "$SITE:81" one
    fails wolfpack group move web --to a | says 'online instance'
    systemctl start nginx
    eventually is_well
    wolfpack group move web --to a --wait
}

# Only a restart narrows a listener.
needs_a_restart() {
    site 82 two
    wolfpack files sync web
    site "$SITE:82" three
    systemctl restart nginx
    eventually warns 'files-stale/web/b.*reload of nginx'
    site "$SITE:81" one
    systemctl restart nginx
    wolfpack files sync web
    eventually is_well
}

has_a_path_of_its_own() {
    mkdir /srv/own
    echo own > /srv/own/page
    fails wolfpack files add web /srv/own | says 'from b'
    wolfpack files sync web --from b
}

loses_a_volume() {
    has own /srv/own/page
    mkdir /srv/volume
    mount -t tmpfs tmpfs /srv/volume
    echo kept > /srv/volume/page
    wolfpack files add web /srv/volume
    umount /srv/volume
    eventually warns 'files-stale/web/a.*no longer mounted'
    wolfpack files remove web /srv/volume
}

deletes_by_accident() {
    has kept /srv/volume/page
    rm -r /srv/own
    eventually has own /srv/own/page
    wolfpack files sync web --from a
}

a_path_below_a_link_is_not_listed() {
    ln -s shop /srv/link
    fails wolfpack files add web /srv/link/releases | says 'symbolic link' 'list is as it was'
    wolfpack files list web | fails grep /srv/link
}

# Its directory is missing on the other node, and lies beside the state directory.
lists_a_new_directory() {
    install -d -o shop /var/lib/shop
    wolfpack files add web /var/lib/shop
}

is_updated_while_paused() {
    wolfpack node pause b
    echo updated > /srv/own/page
    chattr +i /srv/shop/secret
    eventually warns 'files-conflict/web/b.*/srv/own/page'
    wolfpack node resume b
}

other_paths_still_flow() {
    echo 3 > /srv/shop/current/code
    echo new > /srv/shop/secret
    fails wolfpack files sync web | says 'secret is immutable'
    echo updated > /srv/own/page
}

has_all_but_one_path() {
    has 3 /srv/shop/current/code
    chattr -i /srv/shop/secret
    wolfpack files sync web
    has new /srv/shop/secret
    eventually is_well
}

a_busy_file_holds_up_no_switchover() {
    systemd-run -q --unit busy sh -c 'while date +%N > /srv/shop/state.new; do mv /srv/shop/state.new /srv/shop/state; sleep 0.02; done'
    sleep 8
    echo 4 > /srv/shop/current/code
    wolfpack group move web --to b --wait
    systemctl stop busy
    wolfpack files sync web --from b
}

undoes_a_deletion() {
    local before time
    has 4 /srv/shop/current/code
    listing() { find /srv/shop/ -path '*/state*' -prune -o -printf '%p %y %m %u %l\n' | sort; getfacl -Rp /srv/shop/releases; }
    before=$(listing)
    sleep 1
    time=$(date -u +%T)
    rm -r /srv/shop/releases /srv/shop/current /srv/shop/secret
    wolfpack files sync web
    fails wolfpack files restore web --at 3d | says 'goes back only'
    fails wolfpack files restore web --at "$time" | says 'add +/srv/shop/releases/2/code' 'add --yes'
    lacks /srv/shop/secret
    wolfpack files restore web --at "$time" --yes
    [ "$(listing)" = "$before" ]
    has 4 /srv/shop/current/code
}

a_change_restarts_all_instances() {
    wolfpack role set web --set check=alive:tcp:80 --yes
    serves "$SITE:81" one
    wolfpack resource checkpoint web-server | says 'b +current'
    wolfpack role check web | says 'Verdict.*expected'
}

a_failed_change_is_undone() {
    printf '%s\n' '[Service]' Type=notify ExecStart=false > /etc/systemd/system/broken.service
    systemctl daemon-reload
    [ "$HOSTNAME" = a ] || return 0
    fails wolfpack role add web broken.service | says 'every node'
    eventually serves "$SITE:81" one
    wolfpack group status web-servers | says online
}

a_disk_ends_the_instances() {
    wolfpack role set web --disk lab --set data=/var/www --yes
    serves "$SITE:81" one
    fails wolfpack group status web-servers
    wolfpack files list web | says /srv/shop | fails grep /etc/nginx
    wolfpack group move web --to b --wait
    serves "$SITE:81" one
}
