//! Pacemaker with DRBD, as LINBIT's guide sets it up. It has no fencing: that is its fastest case, and not a safe one.

use anyhow::Result;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::cluster::{TIMEOUT, wait_for};
use wolfpack_vmlab::mirror::{self, Acknowledged, MOUNT};
use wolfpack_vmlab::{Cluster, Machine};

use super::SIZE;

pub(super) const PACKAGES: &[&str] =
    &["corosync", "pacemaker", "pacemaker-cli-utils", "resource-agents"];
/// While a machine has this file, Pacemaker starts with it.
const ON: &str = "/state/pacemaker";

const CIB: &str = r#"<configuration>
<crm_config><cluster_property_set id="options">
  <nvpair id="no-fencing" name="stonith-enabled" value="false"/>
</cluster_property_set></crm_config>
<resources>
<clone id="mirror">
  <meta_attributes id="mirror-meta">
    <nvpair id="promotable" name="promotable" value="true"/><nvpair id="notify" name="notify" value="true"/>
    <nvpair id="promoted-max" name="promoted-max" value="1"/><nvpair id="clone-max" name="clone-max" value="2"/>
  </meta_attributes>
  <primitive id="drbd" class="ocf" provider="linbit" type="drbd">
    <instance_attributes id="drbd-is"><nvpair id="r0" name="drbd_resource" value="r0"/></instance_attributes>
    <operations>
      <op id="primary" name="monitor" interval="29s" role="Promoted"/>
      <op id="secondary" name="monitor" interval="31s" role="Unpromoted"/>
    </operations>
  </primitive>
</clone>
<group id="web">
  <primitive id="data" class="ocf" provider="heartbeat" type="Filesystem">
    <instance_attributes id="data-is">
      <nvpair id="device" name="device" value="/dev/drbd0"/><nvpair id="fstype" name="fstype" value="ext4"/>
      <nvpair id="directory" name="directory" value="MOUNT"/>
    </instance_attributes>
  </primitive>
  <primitive id="lines" class="systemd" type="lines"/>
</group>
</resources>
<constraints>
  <rsc_colocation id="with" rsc="web" with-rsc="mirror" with-rsc-role="Promoted" score="INFINITY"/>
  <rsc_order id="after" first="mirror" first-action="promote" then="web" then-action="start"/>
</constraints>
<rsc_defaults><meta_attributes id="all"><nvpair id="stay" name="resource-stickiness" value="100"/></meta_attributes></rsc_defaults>
<op_defaults><meta_attributes id="ops"><nvpair id="patience" name="timeout" value="120s"/></meta_attributes></op_defaults>
</configuration>"#;

fn install(cluster: &Cluster, writer: &str) -> Result<()> {
    let mut nodes = String::new();
    for node in cluster.nodes() {
        let (name, id) = (node.name(), node.host());
        let [private, public] = [Wire::Private, Wire::Public].map(|wire| node.address(wire));
        nodes += &format!(
            "node {{\nname: {name}\nnodeid: {id}\nring0_addr: {private}\nring1_addr: {public}\n}}\n"
        );
    }
    let corosync = format!(
        "totem {{\nversion: 2\ncluster_name: peer\n}}\nlogging {{\nto_syslog: yes\n}}\n\
         quorum {{\nprovider: corosync_votequorum\ntwo_node: 1\n}}\nnodelist {{\n{nodes}}}\n"
    );
    let drbd = format!("global {{ usage-count no; }}\n{}", resource(cluster, 0));
    let only_if = format!("[Unit]\nConditionPathExists={ON}\n");
    let lines = format!("[Service]\nEnvironment=WOLFPACK_DISK_DATA={MOUNT}\nExecStart={writer}\n");
    [
        ("/etc/corosync/corosync.conf", &corosync),
        ("/etc/drbd.conf", &drbd),
        ("/etc/systemd/system/corosync.service.d/lab.conf", &only_if),
        ("/etc/systemd/system/pacemaker.service.d/lab.conf", &only_if),
        ("/etc/systemd/system/lines.service", &lines),
    ]
    .into_iter()
    .try_for_each(|(path, content)| cluster.lab.install(path, content))
}

/// The configuration of the DRBD resource `rN`, on the logical volume of that name.
pub(super) fn resource(cluster: &Cluster, n: u16) -> String {
    let copy = |node: &Machine| {
        format!("on {} {{ address {}:{}; }}\n", node.name(), node.address(Wire::Private), 7789 + n)
    };
    let copies: String = cluster.nodes().map(copy).collect();
    format!(
        "resource r{n} {{ device minor {n}; disk /dev/vg0/r{n}; meta-disk internal; disk {{ resync-rate 100M; }}\n{copies}}}\n"
    )
}

pub(super) fn everywhere(cluster: &Cluster, command: &str) -> Result<()> {
    let jobs = cluster.nodes().map(|node| node.start(command)).collect::<Result<Vec<_>>>()?;
    jobs.into_iter().try_for_each(|job| job.wait(TIMEOUT)?.ok().map(drop))
}

/// Boots the machines, and makes the DRBD resource `r0` with a file system. It is down afterwards.
pub(super) fn prepare(cluster: &mut Cluster) -> Result<Acknowledged> {
    let heard = Acknowledged::listen(cluster)?;
    install(cluster, &heard.writer())?;
    cluster.lab.boot()?;
    mirror::volume_groups(cluster)?;
    everywhere(
        cluster,
        &format!(
            "lvcreate -q -n r0 -L {SIZE} vg0 && drbdadm create-md --force r0 && drbdadm up r0"
        ),
    )?;
    let a = cluster.lab.machine("a");
    a.sh("drbdadm wait-connect r0 && drbdadm new-current-uuid --clear-bitmap r0/0")?;
    a.sh(
        "drbdadm primary r0 && mkfs.ext4 -q /dev/drbd0 && udevadm settle && drbdadm secondary r0",
    )?;
    everywhere(cluster, "drbdadm down r0")?;
    Ok(heard)
}

/// Has the writer run on `r0`.
pub(super) fn start(cluster: &Cluster, heard: &Acknowledged) -> Result<()> {
    everywhere(cluster, &format!("touch {ON} && sync && systemctl start pacemaker"))?;
    let a = cluster.lab.machine("a");
    a.write("/run/cib.xml", CIB.replace("MOUNT", MOUNT).as_bytes())?;
    wait_for("Pacemaker to take its configuration", || {
        let load = "crm_mon -1 | grep 'Online: . a b' && cibadmin --modify --allow-create -o configuration -x /run/cib.xml";
        a.sh(load).map_err(|e| format!("{e:#}"))
    })?;
    heard.more(None).map(drop)
}

/// Waits until the copies are equal, Pacemaker would promote either, and has nothing left to do.
pub(super) fn whole(cluster: &Cluster) -> Result<()> {
    let ask = "grep -q ds:UpToDate/UpToDate /proc/drbd && \
               test $(cibadmin -Q -o status | grep -c 'name=\"master-drbd\" value=\"10000\"') = 2 && \
               timeout 30 crm_resource --wait";
    wait_for("Pacemaker to rest", || {
        cluster.lab.machine("a").sh(ask).map(drop).map_err(|e| format!("{e:#}"))
    })
}

pub(super) fn stop(cluster: &Cluster) -> Result<()> {
    everywhere(cluster, &format!("systemctl stop pacemaker corosync && rm {ON} && sync"))
}
