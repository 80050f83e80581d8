//! Periodically checks that this machine can see the cluster's disks, whether or not it uses them.
//! Missing ones are recorded in the tree of keys, where all nodes can read them. Otherwise only a
//! failover would reveal an unplugged cable.
//!
//! For kernel disks, the kernel's device list is enough. A disk reached from userspace is checked
//! less often, by logging in and reading its identity; no command touches its medium or its
//! reservation. Once a day, and after the start, the node also registers at each disk with persistent
//! reservations, to learn whether the array would let it take over.
//!
//! A failed group goes to a node as soon as that has its disk again. So a disk that a start has
//! not found is recorded at once. Missing disks are checked often: every second while a group is failed.
//!
//! This is an ordinary client of the core on its own thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use wolfpack_admin::api::{Reply, Request};
use wolfpack_diskarb::device::{Naming, OpenError, Purpose, open_known};
use wolfpack_diskarb::locate::{LocateError, locate};
use wolfpack_diskarb::proof::refusal_to_register;
use wolfpack_types::disks::{Disk, DiskId, DiskSpec};
use wolfpack_types::facts::{DISK_TRIALS, MISSING_DISKS, Readiness};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{ClusterId, NodeId};

use crate::api::ApiCall;
use crate::known_disks::{ask, read};
use crate::post::Post;

const STEP: Duration = Duration::from_secs(1);
/// Steps between two looks.
const LOOK: usize = 20;
/// The same for disks in userspace: arrays write every login down.
const SELDOM: usize = 60;
/// The same while a disk is missing, and before the first look.
const SOON: usize = 3;
/// The same while starts keep missing a disk.
const SUSPECTING: usize = 5;

/// Between two trials of a disk, unless it has refused the last one.
const TRIAL: usize = 24 * 3600;

static SUSPECTED: AtomicBool = AtomicBool::new(false);

/// A start has not found its disk.
pub(crate) fn suspect() {
    SUSPECTED.store(true, Ordering::Relaxed);
}

/// Starts the thread; it ends with the instance of the service.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(cluster: ClusterId, me: NodeId, calls: Post<ApiCall>) -> io::Result<()> {
    let naming = Naming { cluster, node: me, purpose: Purpose::Look };
    let work = move || -> Option<()> {
        // Those in userspace that were missing at the last look.
        let mut unreached = BTreeSet::new();
        let mut misses = false;
        let mut has_looked = false;
        let mut trusted_until = 0;
        let mut trials = Trials::new();
        for step in 1_usize.. {
            thread::sleep(STEP);
            let suspected = step >= trusted_until && SUSPECTED.swap(false, Ordering::Relaxed);
            let awaited = misses && (step.is_multiple_of(SOON) || has_failed_group(&calls)?);
            let is_first = !has_looked && step >= SOON;
            if !suspected && !awaited && !is_first && !step.is_multiple_of(LOOK) {
                continue;
            }
            // None: the core cannot say now.
            let Some(disks) = read(&calls)? else { continue };
            if suspected {
                trusted_until = step + SUSPECTING;
            }
            has_looked = true;
            let all = suspected || is_first || step % SELDOM == LOOK;
            if all || awaited {
                let far = disks.iter().filter(|disk| matches!(disk.spec, DiskSpec::Iscsi(_)));
                let asked = far.filter(|d| all || unreached.contains(&d.name));
                let found =
                    asked.filter_map(|d| Some((d.name.clone(), why_unreached(d, &naming)?)));
                let found = BTreeMap::from_iter(found);
                for (name, why) in found.iter().filter(|(name, _)| !unreached.contains(*name)) {
                    tracing::warn!("disk '{name}' cannot be reached: {why}");
                }
                unreached = found.into_keys().collect();
            }
            // The kernel's disks come late when a machine starts.
            if is_first && step < LOOK && !suspected && unreached.is_empty() {
                continue;
            }
            let missing = disks.iter().filter(|d| is_missing(d) || unreached.contains(&d.name));
            let missing: Vec<String> = missing.map(|d| d.name.clone()).collect();
            misses = !missing.is_empty();
            keep(&calls, me, MISSING_DISKS, missing)?;
            if step % SELDOM == LOOK {
                keep(&calls, me, DISK_TRIALS, refusals(&mut trials, &disks, step, &naming))?;
            }
        }
        None
    };
    thread::Builder::new().name("missing-disks".into()).spawn(work).map(drop)
}

/// By disk: the step of the last trial that it has passed.
type Trials = BTreeMap<DiskId, usize>;

/// Tries the disks that are due. Returns, for each that refuses, its name, a blank, and the refusal.
fn refusals(passed: &mut Trials, disks: &[Disk], step: usize, naming: &Naming) -> Vec<String> {
    passed.retain(|_, at| step < *at + TRIAL);
    let mut refusals = Vec::new();
    for disk in disks.iter().filter(|disk| disk.exclusion == Exclusion::Persistent) {
        if passed.contains_key(&disk.id) || is_missing(disk) {
            continue;
        }
        match refusal_to_register(&disk.spec.to_string(), &disk.id, naming) {
            Some(why) => refusals.push(format!("{} {why}", disk.name)),
            None => drop(passed.insert(disk.id.clone(), step)),
        }
    }
    refusals
}

/// None: the service ends.
fn has_failed_group(calls: &Post<ApiCall>) -> Option<bool> {
    let reply = ask(calls, Request::GroupStatus { group: None })?;
    Some(
        matches!(reply, Some(Reply::Groups { groups }) if groups.iter().any(|g| g.failed.is_some())),
    )
}

/// Why a disk cannot be opened. Tried twice: a target that is busy for some seconds is no reason to keep groups away.
fn why_unreached(disk: &Disk, naming: &Naming) -> Option<OpenError> {
    let is_final = |e: &OpenError| {
        matches!(
            e,
            OpenError::Unreachable { .. }
                | OpenError::Login { .. }
                | OpenError::NoUnit { .. }
                | OpenError::NotADisk { .. }
                | OpenError::Another { .. }
        )
    };
    let attempt =
        || open_known(&disk.spec.to_string(), naming, Some(&disk.id)).err().filter(is_final);
    attempt().and_then(|_| attempt())
}

/// Another node may know it by another name: its identity counts.
fn is_missing(disk: &Disk) -> bool {
    let gone = |spec| match locate(spec, Some(&disk.id)) {
        Ok(_) | Err(LocateError::NoDevice(_) | LocateError::Sysfs(_)) => false,
        // Too many devices are a fault of their own, which its resource names.
        Err(LocateError::Ambiguous { .. }) => false,
        Err(_) => true,
    };
    gone(&disk.spec) && gone(&DiskSpec::Id(disk.id.clone()))
}

/// Writes the names down if others are there. None: the service ends.
pub(crate) fn keep(
    calls: &Post<ApiCall>,
    me: NodeId,
    fact: Readiness,
    entries: Vec<String>,
) -> Option<()> {
    let (key, name) = fact.place(me);
    let reply = ask(calls, Request::TreeGet { key: key.into(), name: Some(name.into()) })?;
    let known = match &reply {
        Some(Reply::TreeValue(entry)) => fact.read(&entry.value).unwrap_or_default(),
        // There was never one, or it cannot be said now.
        _ => &[],
    };
    if known != entries {
        // Without a quorum it is written after a later look.
        ask(calls, Request::TreeApply { transaction: fact.transaction(me, entries) })?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_no_device_of_this_machine_is_is_missing() {
        let disk = |spec: &str| Disk {
            name: "data".into(),
            spec: DiskSpec::parse(spec).unwrap(),
            id: DiskId::parse("naa.60014050badcafe0").unwrap(),
            exclusion: Exclusion::Persistent,
            lets_pass: Vec::new(),
            proven_by: Vec::new(),
            bytes: 1,
            block_size: 512,
            model: String::new(),
        };
        assert!(is_missing(&disk("naa.60014050badcafe0")));
        assert!(is_missing(&disk("/dev/no-such-disk")));
        // Nobody listens at port 1.
        let far = disk("iscsi://127.0.0.1:1/iqn.a/1");
        let node = NodeId::new(1).unwrap();
        let naming = Naming { cluster: ClusterId::default(), node, purpose: Purpose::Look };
        assert!(!is_missing(&far), "the kernel does not know it");
        assert_eq!(why_unreached(&far, &naming).is_some(), cfg!(feature = "iscsi"));
    }
}
