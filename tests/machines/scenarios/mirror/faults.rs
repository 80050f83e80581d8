//! What happens to machines with a mirror, and what must follow without a person.

use anyhow::{Result, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::Cluster;
use wolfpack_vmlab::cluster::{GROUP, wait_for};
use wolfpack_vmlab::mirror::{Acknowledged, VOLUME, power_on, says, whole};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    OwnerLosesPower,
    StandbyLosesPower,
    BothLosePower,
    /// Both lose power, and one is a member again before the other is switched on.
    StandbyReturnsFirst,
    OwnerReturnsFirst,
    StandbyReboots,
    /// The replication line alone.
    LineCut,
    /// The owner freezes, and its lease ends while it is frozen (M6).
    OwnerCutOff,
    OwnersDiskFails,
    StandbysDiskFails,
    OwnersDiskHangs,
    StandbysDiskHangs,
    ServiceKilled,
    AgentsKilled,
    Moved,
}

pub(crate) const ALL: [Fault; 15] = [
    Fault::OwnerLosesPower,
    Fault::StandbyLosesPower,
    Fault::BothLosePower,
    Fault::StandbyReturnsFirst,
    Fault::OwnerReturnsFirst,
    Fault::StandbyReboots,
    Fault::LineCut,
    Fault::OwnerCutOff,
    Fault::OwnersDiskFails,
    Fault::StandbysDiskFails,
    Fault::OwnersDiskHangs,
    Fault::StandbysDiskHangs,
    Fault::ServiceKilled,
    Fault::AgentsKilled,
    Fault::Moved,
];

/// One fault with lines under way. Afterwards all is whole again.
pub(crate) fn strike(cluster: &mut Cluster, heard: &Acknowledged, fault: Fault) -> Result<()> {
    let owner = &heard.more(None)?;
    let standby = &cluster.other(owner);
    match fault {
        Fault::OwnerLosesPower | Fault::StandbyLosesPower => {
            let lost = if matches!(fault, Fault::OwnerLosesPower) { owner } else { standby };
            cluster.lab.machine_mut(lost).power_cut()?;
            heard.more(Some(&cluster.other(lost)))?;
            power_on(cluster, &[lost])?;
        }
        Fault::BothLosePower => {
            cluster.lab.machine_mut(owner).power_cut()?;
            cluster.lab.machine_mut(standby).power_cut()?;
            power_on(cluster, &["a", "b"])?;
        }
        Fault::StandbyReturnsFirst | Fault::OwnerReturnsFirst => {
            let first = if matches!(fault, Fault::OwnerReturnsFirst) { owner } else { standby };
            cluster.lab.machine_mut(standby).power_cut()?;
            cluster.lab.machine_mut(owner).power_cut()?;
            power_on(cluster, &[first])?;
            says(cluster, first, "status", "in doubt")?;
            let second = cluster.other(first);
            power_on(cluster, &[&second])?;
        }
        Fault::StandbyReboots => {
            cluster.lab.machine(standby).start("systemctl reboot")?;
            cluster.lab.machine_mut(standby).wait_up()?;
            heard.more(Some(owner))?;
        }
        Fault::StandbysDiskHangs => {
            cluster.lab.machine(standby).local_disk().hang(true);
            says(cluster, owner, "database get Mirrors/data Standing", "only")?;
            says(cluster, owner, "disk show data", "has answered no read")?;
            heard.more(Some(owner))?;
            cluster.lab.machine(standby).local_disk().hang(false);
        }
        Fault::OwnersDiskHangs => {
            cluster.lab.machine(owner).local_disk().hang(true);
            heard.more(Some(standby))?;
            cluster.lab.machine(owner).local_disk().hang(false);
            if needs_reboot(cluster, owner)? {
                cluster.lab.machine_mut(owner).power_cut()?;
                power_on(cluster, &[owner])?;
            }
        }
        Fault::LineCut => {
            cluster.lab.switch.part(owner, standby, Wire::Private)?;
            says(cluster, standby, "database get Mirrors/data Standing", "only")?;
            heard.more(Some(owner))?;
            let moved = format!("wolfpack group move {GROUP} --to {standby}");
            let moved = cluster.lab.machine(owner).run(&moved)?;
            ensure!(!moved.success(), "a move to the outdated copy was taken: {}", moved.stdout);
            cluster.lab.switch.heal()?;
        }
        Fault::OwnerCutOff => {
            cluster.lab.switch.unplug_all(owner)?;
            heard.more(Some(standby))?;
            Wire::ALL
                .into_iter()
                .try_for_each(|wire| cluster.lab.switch.cable(owner, wire, true))?;
        }
        Fault::OwnersDiskFails | Fault::StandbysDiskFails => {
            let broken = if matches!(fault, Fault::OwnersDiskFails) { owner } else { standby };
            let machine = cluster.lab.machine(broken);
            machine.sh(&format!(
                "dmsetup table {VOLUME} > /run/table && dmsetup wipe_table --force {VOLUME}"
            ))?;
            says(cluster, broken, "disk show data", "failed")?;
            heard.more(Some(&cluster.other(broken)))?;
            machine.sh(&format!("dmsetup load {VOLUME} /run/table && dmsetup resume {VOLUME}"))?;
        }
        Fault::ServiceKilled => {
            cluster.lab.machine(owner).sh("systemctl kill -s KILL wolfpackd")?;
        }
        Fault::AgentsKilled => {
            for node in cluster.nodes() {
                node.sh("systemctl kill -s KILL wolfpack-mirror")?;
            }
        }
        Fault::Moved => {
            cluster.wolfpack(owner, &format!("group move {GROUP} --to {standby}"))?;
            heard.more(Some(standby))?;
        }
    }
    cluster.wait_members(&["a", "b"])?;
    heard.more(None)?;
    whole(cluster, ["a", "b"])
}

/// A node whose volume answers again returns, or says that DRBD has lost the flush which was hanging (M9).
fn needs_reboot(cluster: &Cluster, node: &str) -> Result<bool> {
    let ask = "journalctl -b -u wolfpack-mirror | grep 'reboot this node' || wolfpack node status";
    let said = wait_for("the node to return, or to ask for a reboot", || {
        cluster.lab.machine(node).sh(ask).map_err(|e| format!("{e:#}"))
    })?;
    Ok(said.contains("reboot this node"))
}
