//! What would go wrong when another node takes over, and what remains of the last move.

use wolfpack_types::api::{ClusterStatus, FailedTrial, NodeState, ResourceStatus};
use wolfpack_types::kinds::held_disk;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::properties::outside;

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
    let late = s.resources.iter().filter_map(|resource| stops_late(s, resource));
    s.failed_trials.iter().map(failed).chain(late).chain(drains)
}

fn failed(FailedTrial { node, disk, why }: &FailedTrial) -> Problem {
    let access = format!("give node '{node}' full access to the disk at the array");
    let Some(disk) = disk else {
        let what = format!(
            "node '{node}' could not take the witness over, so it would lose the quorum with the leader: {why}"
        );
        let advice = match why.contains("LUN RESET") {
            true => "exclusion 'none' needs no reset, and is as safe. It takes a change of the witness: \
                     'wolfpack quorum set --witness ANOTHER --exclusion none', and then the same for \
                     this disk, if you want to keep it"
                .to_owned(),
            false => access,
        };
        return Code::WitnessRefuses.warning(&[node], what, advice);
    };
    let what = format!("node '{node}' could not take disk '{disk}' over: {why}");
    Code::DiskRefuses.warning(&[disk, node], what, access)
}

/// A resource that may write until its own program has stopped it, which the next owner does not wait for.
fn stops_late(s: &ClusterStatus, r: &ResourceStatus) -> Option<Problem> {
    let is_certain = outside::writes_in_kernel(&r.kind, &r.properties);
    let is_open = r.state == ResourceState::Online
        && (is_certain || outside::is_unknown(&r.kind))
        && !s.sightings.iter().any(|seen| seen.resource == r.name)
        && !r.properties.contains_key(outside::NAME);
    let moves = || {
        s.nodes.iter().filter(|node| node.state != NodeState::Evicted).count() > 1
            && s.groups.iter().any(|g| g.name == r.group && g.instances.is_empty())
            && !wolfpack_types::instances::is_instance(&r.group)
    };
    (is_open && moves() && !is_behind_gate(&s.resources, r)).then(|| {
        let (group, name) = (&r.group, &r.name);
        if !is_certain {
            let what = format!(
                "if its node is cut off, the processes of resource '{name}' are killed in time, but its \
                 stop script may still run when group '{group}' starts elsewhere"
            );
            let advice = format!(
                "if that script touches shared data, have the group wait for proof: 'wolfpack resource \
                 set {name} --set runs_outside=true'. Otherwise set that to false"
            );
            return Code::StopsLate.note(&[group, name], what, advice);
        }
        let what = format!(
            "if its node is cut off, resource '{name}' may still write when group '{group}' starts \
             elsewhere: only its agent stops it, and that can outlast the lease"
        );
        let advice = format!(
            "use a disk of the cluster instead ('wolfpack disk add'), or have the group wait for proof: 'wolfpack resource set \
             {name} --set runs_outside=true'. If two writers do no harm, set that to false"
        );
        Code::StopsLate.warning(&[group, name], what, advice)
    })
}

/// Whether a resource depends on a disk of the cluster, whose gate the kernel closes.
fn is_behind_gate(all: &[ResourceStatus], r: &ResourceStatus) -> bool {
    let (mut below, mut next) = (vec![r], 0);
    while let Some(&resource) = below.get(next) {
        for name in resource.depends_on.iter().flat_map(|names| names.split('|')) {
            let is_new = below.iter().all(|known| known.name != name);
            below.extend(all.iter().find(|other| is_new && other.name == name));
        }
        next += 1;
    }
    below.into_iter().any(|resource| held_disk(&resource.kind, &resource.properties).is_some())
}
