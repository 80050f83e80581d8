//! What would go wrong when another node takes over, and what remains of the last move.

use wolfpack_admin::api::{ClusterStatus, FailedTrial};

use super::{Code, Problem};

pub(super) fn problems(s: &ClusterStatus) -> impl Iterator<Item = Problem> {
    let drains = s.drains.iter().map(|drain| {
        let what = format!(
            "address {} is draining: node '{}' passes its older connections to '{}'",
            drain.address, drain.to, drain.from
        );
        let advice =
            format!("keep the server on '{}' running until 'drain_ms' is over", drain.from);
        Code::Draining.note(&[&drain.to, &drain.address], what, advice)
    });
    s.failed_trials.iter().map(failed).chain(drains)
}

fn failed(FailedTrial { node, disk, why }: &FailedTrial) -> Problem {
    let access = format!("give node '{node}' full access to the disk at the array");
    let Some(disk) = disk else {
        let what = format!(
            "node '{node}' could not take the witness over, so it would lose the quorum with the leader: {why}"
        );
        let advice = if why.contains("LUN RESET") {
            "exclusion 'none' needs no reset, and is as safe. It takes a change of the witness: \
                     'wolfpack quorum set --witness ANOTHER --exclusion none', and then the same for \
                     this disk, if you want to keep it"
                .to_owned()
        } else {
            access
        };
        return Code::WitnessRefuses.warning(&[node], what, advice);
    };
    let what = format!("node '{node}' could not take disk '{disk}' over: {why}");
    Code::DiskRefuses.warning(&[disk, node], what, access)
}
