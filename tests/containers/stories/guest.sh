#!/bin/bash
# What libvirt's users do to the small guest, whose images are in a directory of both nodes.

images=/srv/shared
seed=/var/lib/libvirt/images/seed.iso

pid() { cat /run/libvirt/qemu/erp.pid; }
status_says() { wolfpack status 2>&1 | grep -E -- "$1"; }
is_well() { eventually status_says 'all is well'; }
uses() { virsh domblklist erp | grep "$1"; }
is_recorded() { wolfpack-guests definition erp | grep -- "$1"; }
has_snapshot() { virsh snapshot-current erp --name | grep -x "$1"; }
move() { wolfpack group move erp --wait=200; }
snapshot() { virsh snapshot-create-as erp "$1" --disk-only --atomic "${@:2}"; }

# A volume of a pool that only this node has, above a backing file, with a TPM and a cloud-init medium.
install_guest() {
    qemu-img create -q -f qcow2 $images/base.qcow2 4M
    qemu-img create -q -f qcow2 -F qcow2 -b $images/base.qcow2 $images/erp.qcow2
    virsh pool-create-as images dir --target $images
    echo 'instance-id: erp' > $seed
    truncate -s 366K $seed
    sed "s|</devices>|<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>\n\
        <disk device='cdrom'><source file='$seed'/><target dev='hdc'/></disk>&|" /share/erp.xml > /erp.xml
    virsh define /erp.xml
    virsh autostart erp
    virsh start erp
}

is_refused() {
    sed "s/>erp</>other</; $1" /erp.xml > /other.xml
    fails wolfpack role create virtual-machine other --domain /other.xml | says 'nothing was changed' "$2"
}

mistakes_stop_nothing() {
    local before
    before=$(pid)
    qemu-img create -q -f qcow2 /own.qcow2 4M
    is_refused "s|'volume'|'file'|; s|pool=.*qcow2'|file='/own.qcow2'|" 'on node b, line 5: /own.qcow2 is missing'
    is_refused "s/'guests'/'br9'/" "line 6: there is no interface 'br9'"
    is_refused "s/'pc'/'pc-q35-99'/; s|<devices>|&<emulator>/usr/bin/qemu-system-x86_64</emulator>|" 'line 3: libvirt refuses'
    is_refused "s|</os>|&<seclabel type='dynamic' model='selinux'/>|" 'line 3: libvirt does not use selinux'
    is_refused "s|</os>|<loader readonly='yes' type='pflash'>/share/guest</loader><nvram>/none</nvram>&|" 'line 3: its UEFI variables'
    fails wolfpack role create virtual-machine typo | says 'virsh list --all'
    wolfpack role create virtual-machine erp --dry-run | says 'shut the guest down'
    [ "$(pid)" = "$before" ]
}

a_failed_start_gives_it_back() {
    mkdir -p /etc/libvirt/hooks
    printf '#!/bin/sh\n! ls /run/wolfpack/guests/*.receipt || ! wolfpack group status erp\n' | install /dev/stdin /etc/libvirt/hooks/qemu
    systemctl reload libvirtd
    fails wolfpack role create virtual-machine erp | says 'undo: on a: give the guest back'
    virsh dominfo erp | says running 'Autostart: *enable'
    rm /etc/libvirt/hooks/qemu
}

move_in() {
    wolfpack role create virtual-machine erp
    # Containers have no watchdog, but their power cut ends all writes.
    wolfpack resource set erp-guest --set runs_outside=false
    is_well
}

a_closed_port_is_named() {
    nft 'table inet closed { chain input { type filter hook input priority 0; tcp dport 3346 drop; }; }'
    eventually status_says "node '$(hostname)' has port 3346/tcp closed"
    nft insert rule inet closed input iifname public accept
    is_well
    nft delete table inet closed
}

# Node b's firewall is open, so only a real packet shows this.
a_filter_on_the_way_is_named() {
    nft 'table inet way { chain input { type filter hook input priority 0; tcp sport 3346 drop; }; }'
    eventually status_says "port 3346/tcp of node 'b' does not answer node 'a'"
    nft insert rule inet way input iifname public accept
    is_well
    nft delete table inet way
}

change_and_move() {
    EDITOR='sed -i s/16384/32768/' virsh edit erp
    snapshot before-upgrade
    sleep 1
    move
    eventually fails virsh domuuid erp
}

has_everything() {
    uses erp.before-upgrade
    grep -q instance-id $seed
    eventually has_snapshot before-upgrade
    [ ! -e /var/log/swtpm/libvirt/qemu/erp-swtpm.log ] || fails grep manufacturing /var/log/swtpm/libvirt/qemu/erp-swtpm.log
}

runs_again() { [ "$(pid 2> /dev/null || echo "$1")" != "$1" ] && virsh domstate erp | grep -q running && wolfpack status > /dev/null; }

shutdowns_are_no_failures() {
    local before
    for _ in 1 2 3 4; do
        before=$(pid)
        sleep 2
        virsh shutdown erp
        eventually runs_again "$before"
    done
    virsh dominfo erp | says 32768
    wolfpack resource set erp-guest --set on_shutdown=stay-off --set migration_rate=1G
    sleep 2
    virsh shutdown erp
    eventually status_says 'erp +offline'
    virsh desc erp --config edited-while-off
    wolfpack group online erp --wait
    is_recorded edited-while-off
}

a_local_overlay_is_an_error() {
    snapshot backup --no-metadata --diskspec hda,file=/var/lib/libvirt/images/overlay
    eventually status_says 'could not fail over.*images/overlay'
    fails move | says images/overlay
    virsh blockcommit erp hda --active --shallow --pivot
    eventually fails status_says 'could not fail over'
}

refuse_restores() {
    printf '#!/bin/sh\n[ "$''2" != restore ]\n' | install /dev/stdin /etc/libvirt/hooks/qemu
}

an_old_definition_keeps_the_new_image() {
    wolfpack resource set erp-guest --set "domain=$(wolfpack-guests definition erp | sed 's/erp.before-upgrade/erp.qcow2/')"
    wolfpack group offline erp --wait
    wolfpack group online erp --wait
    uses erp.before-upgrade
}

get_ready_to_pivot() {
    qemu-img create -q -f qcow2 /var/lib/libvirt/images/copy 4M
    virsh blockcopy erp hda /var/lib/libvirt/images/copy --format qcow2 --reuse-external --transient-job --wait
    eventually fails wolfpack-guests definition erp
}

waits_for_a_choice() {
    eventually status_says "$1.*wolfpack-guests choose erp"
    fails pid
    wolfpack resource offline erp-guest --wait
    wolfpack-guests choose erp "hda=$images/$2"
    wolfpack group online erp --wait
}

move_out() {
    wolfpack role remove erp --to "$(hostname)" --yes
    virsh dominfo erp | says running 'Autostart: *enable' 'Persistent: *yes'
}

goes_back_to_a_snapshot() {
    virsh snapshot-create-as erp whole
    wolfpack group offline erp --wait
    wolfpack group online erp --wait
    fails wolfpack-guests revert erp typo
    wolfpack-guests revert erp whole
    virsh domstate erp | says running
}

shuts_down_without_libvirt() {
    systemctl stop 'libvirtd*.socket' libvirtd
    wolfpack group offline erp --wait=100
}

leaves_no_definition() {
    sed 's/>erp</>other</' /share/erp.xml | grep -v '<disk\|<interface' > /other.xml
    for _ in 1 2; do
        wolfpack role create virtual-machine other --domain /other.xml
        wolfpack resource set other-guest --set stop_timeout_ms=1000
        wolfpack role remove other --yes
    done
    eventually fails virsh domuuid other
    virsh dominfo erp | says running 'Persistent: *yes'
}
