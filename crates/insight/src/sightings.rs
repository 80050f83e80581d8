//! Strays, and what else would let a resource run twice.

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::programs::SENTRY;
use wolfpack_admin::sightings::{Sighting, SightingKind};

use crate::problems::{Code, Problem};

pub(crate) fn problem(sighting: &Sighting) -> Problem {
    let Sighting { kind, node, resource, object } = sighting;
    let stray = |noun: &str, command: String| {
        Code::Stray.error(
            &[resource, node, object],
            format!(
                "{noun} {object} of resource '{resource}' runs on node '{node}' outside the cluster"
            ),
            format!("two at once may damage the data: run '{command}' there"),
        )
    };
    let no_restart = format!("docker update --restart no {object}");
    match kind {
        SightingKind::StrayUnit => stray("unit", format!("systemctl stop {object}")),
        SightingKind::StrayProcess => stray("process", format!("kill {object}")),
        SightingKind::StrayContainer => {
            stray("container", format!("{no_restart}; docker stop {object}"))
        }
        SightingKind::StrayGuest => stray("guest", format!("virsh destroy {object}")),
        SightingKind::RestartPolicy => Code::StartsAtBoot.warning(
            &[resource, node, object],
            format!(
                "Docker would start container {object} of resource '{resource}' when node '{node}' \
                 boots, wherever its group runs then"
            ),
            format!("run '{no_restart}' there, and remove the restart policy from its definition"),
        ),
        SightingKind::NoAnswer => Code::Unguarded.warning(
            &[resource, node, object],
            format!(
                "{object} does not answer on node '{node}', so resource '{resource}' could run there \
                 outside the cluster unnoticed"
            ),
            "'journalctl -u wolfpack-sentry' there has the error",
        ),
        // Only a node with 0.4.0 reports a lack of processes; later ones have the group wait for proof.
        SightingKind::Unguarded | SightingKind::NoProcess => Code::Unguarded.warning(
            &[resource, node, object],
            format!(
                "node '{node}' cannot keep {object} of resource '{resource}' from running twice"
            ),
            "'journalctl -u wolfpack-sentry' there has the reason",
        ),
    }
}

/// Copied machines, and nodes that would not report a stray.
pub(crate) fn of_nodes(s: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let twins = s.twins.iter().map(|(node, mac)| {
        Code::NodeCopied.warning(
            &[node],
            format!(
                "node '{node}' runs on two machines: one is probably a copy, and the one outside the \
                 cluster has the MAC address {mac}"
            ),
            "switch the copy off, or take it off the cluster's networks and disks",
        )
    });
    twins.chain(s.unsearched.iter().map(|node| {
        Code::ProgramSilent.warning(
            &[node, SENTRY.name],
            format!("node '{node}' has no current report on what runs outside the cluster there"),
            "read 'journalctl -u wolfpack-sentry' there, then run 'systemctl restart wolfpack-sentry'",
        ).explained_by(node)
    }))
}
