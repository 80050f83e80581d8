//! How long a file system of a dead owner takes to come back once its lease is waited for: the disk is taken
//! by its exclusion, gated, checked and mounted, by real kernels.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use wolfpack_types::event::{EventKind, StampedEvent};
use wolfpack_types::objects::{GroupState, ResourceState};
use wolfpack_vmlab::cluster::{Array, GROUP, Path, wait_for};
use wolfpack_vmlab::{Cluster, ClusterOptions};
use xtask::programs::AS_FOR_TESTS;
use xtask::{setup, step};

const MOUNT: &str = "/srv/data";
const EVENTS: &str = "/var/lib/wolfpack/events.jsonl";

/// # Errors
/// What a machine or a command said.
pub(super) fn run(rounds: u32, json: bool) -> Result<()> {
    let mut steps = step::Steps::new(4);
    steps.announce("set-up");
    setup::run()?;
    steps.run("build", "cargo", &[&AS_FOR_TESTS[..], &["--bins"]].concat())?;
    let mut all = Vec::new();
    for (array, name) in [(Array::Tgt, "tgt"), (Array::Lio, "LIO")] {
        steps.announce(&format!("a disk of {name}"));
        let options = ClusterOptions { array, data: Path::Kernel, ..ClusterOptions::default() };
        let mut cluster = Cluster::new(options)?;
        cluster.make_empty()?;
        cluster.make_file_system("ext4", MOUNT)?;
        for exclusion in ["persistent", "reserve"] {
            excluded_by(&cluster, exclusion)?;
            let mut spans = Vec::new();
            for _ in 0..rounds.max(1) {
                spans.push(power_cut(&mut cluster)?.as_millis());
            }
            if !json {
                let spans: Vec<String> = spans.iter().map(u128::to_string).collect();
                println!("{name}, {exclusion}: mounted after {} ms", spans.join(", "));
            }
            all.push(json!({ "array": name, "exclusion": exclusion, "mounted_ms": spans }));
        }
    }
    if json {
        println!("{}", serde_json::to_string_pretty(&all)?);
    }
    Ok(())
}

/// Has the disk proven anew for an exclusion, and its group online.
fn excluded_by(cluster: &Cluster, exclusion: &str) -> Result<()> {
    let say = |command: &str| cluster.wolfpack("a", command);
    say(&format!("group offline {GROUP} --wait"))?;
    // It takes two nodes, and one may just be suspected on a busy host.
    wait_for("two nodes to prove the disk", || {
        say(&format!("disk prove data --exclusion {exclusion} --timeout 120"))
            .map_err(|e| format!("{e:#}"))
    })?;
    say(&format!("group online {GROUP}"))?;
    cluster.wait_online("a", GROUP).map(drop)
}

/// The owner loses its power; both are members again afterwards. From the end of the wait for its lease until
/// the disk's resource was online elsewhere.
fn power_cut(cluster: &mut Cluster) -> Result<Duration> {
    let owner = cluster.wait_online("a", GROUP)?;
    let other = cluster.other(&owner);
    cluster.lab.machine_mut(&owner).power_cut()?;
    cluster.wait_status(&other, "the group to be online there", |status| {
        let group = status.groups.iter().find(|g| g.name == GROUP)?;
        let there = group.owner.as_deref() == Some(&other);
        (there && group.state == GroupState::Online).then_some(())
    })?;
    let span = mounted_after(&cluster.lab.machine(&other).read(EVENTS)?)?;
    let machine = cluster.lab.machine_mut(&owner);
    machine.power_on()?;
    machine.wait_up()?;
    cluster.wait_members(&["a", "b"])?;
    Ok(span)
}

/// By the events of the node that took the disk over last.
fn mounted_after(events: &str) -> Result<Duration> {
    // The last line may be half written.
    let events = events.lines().filter_map(|line| serde_json::from_str(line).ok());
    let events: Vec<StampedEvent> = events.collect();
    let last = |which: fn(&EventKind) -> bool| {
        events.iter().rfind(|e| which(&e.event.kind)).map(|e| e.boot_us)
    };
    let over = last(|kind| matches!(kind, EventKind::WaitOver { .. }));
    let online = last(
        |kind| matches!(kind, EventKind::ResourceState { name, state: ResourceState::Online, .. } if name == "data"),
    );
    let over = over.context("nobody waited for the dead owner's lease")?;
    let span = online.and_then(|at| at.checked_sub(over));
    Ok(Duration::from_micros(span.context("the disk came online before the wait was over")?))
}

#[cfg(test)]
mod tests {
    use wolfpack_types::event::{Event, EventId, Severity};
    use wolfpack_types::{Guid, NodeId, ResourceId};

    use super::*;

    fn event(kind: EventKind, at_ms: u64) -> String {
        let node = NodeId::new(1).unwrap();
        let event = Event { kind, severity: Severity::Info, text: String::new() };
        let stamped = StampedEvent::plain(EventId::new(node, 1), "a", event);
        serde_json::to_string(&StampedEvent { boot_us: at_ms * 1000, ..stamped }).unwrap()
    }

    #[test]
    fn the_last_take_over_counts() {
        let (name, state) = ("data".to_owned(), ResourceState::Online);
        let online = EventKind::ResourceState {
            resource: ResourceId(Guid(1)),
            name,
            state,
            entered: Some(true),
        };
        let over = EventKind::WaitOver { node: NodeId::new(2).unwrap() };
        let log = [event(online.clone(), 10), event(over, 100), event(online.clone(), 350)];
        assert_eq!(mounted_after(&log.join("\n")).unwrap(), Duration::from_millis(250));
        assert!(mounted_after(&event(online, 10)).is_err());
    }
}
