//! Ends an owner's wait for a silent disk, if the disk answers this node.
//!
//! An owner waits for its array, because a failover cannot help while the controllers change over. It
//! helps if only the owner's path is broken, and only another node can know that. This node reports
//! it in the tree. If the disk is still silent on the owner, that gives it up without a restart.
//!
//! This is an ordinary client of the core on its own thread.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{io, thread};

use wolfpack_admin::api::{Reply, Request, ResourceStatus};
use wolfpack_admin::forecast::Supposition;
use wolfpack_diskarb::device::{Naming, Purpose, answers};
use wolfpack_kinds::held_disk;
use wolfpack_types::ClusterId;
use wolfpack_types::condition::ConcernKind;
use wolfpack_types::config::Config;
use wolfpack_types::disks::DiskSpec;
use wolfpack_types::facts::ANSWERING_DISKS;

use crate::api::ApiCall;
use crate::known_disks::{ask, read};
use crate::missing_disks::keep;
use crate::post::Post;

/// Between two looks, and more for each resource: a large cluster is asked less often.
const LOOK: Duration = Duration::from_secs(2);
const EACH: Duration = Duration::from_millis(5);
/// The same while no resource has a disk.
const IDLE: Duration = Duration::from_secs(10);

/// Starts the thread; it ends with the instance of the service.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(cluster: ClusterId, config: &Config, calls: Post<ApiCall>) -> io::Result<()> {
    let me = Some(config.name.clone());
    let naming = Naming { cluster, node: config.me, purpose: Purpose::Trial };
    let work = move || -> Option<()> {
        // By resource and owner: since when the disk has answered here, and not there.
        let mut answering = BTreeMap::<(String, Option<String>), Instant>::new();
        loop {
            let all = match ask(&calls, Request::ResourceStatus { resource: None })? {
                Some(Reply::Resources { resources }) => resources,
                _ => Vec::new(),
            };
            let before = std::mem::take(&mut answering);
            let with_disks = Vec::from_iter(
                all.iter().filter_map(|r| Some((r, held_disk(&r.kind, &r.properties)?))),
            );
            let mut steady = Vec::new();
            for &(resource, (disk, limit)) in &with_disks {
                if !ConcernKind::CutOff.is_among(&resource.concerns)
                    || resource.node == me
                    || !could_move(&calls, resource)?
                    || !place(&calls, disk)?.is_some_and(|place| answers(&place, &naming))
                {
                    continue;
                }
                let key = (resource.id.clone(), resource.node.clone());
                let since = before.get(&key).copied().unwrap_or_else(Instant::now);
                answering.insert(key, since);
                if since.elapsed() >= limit {
                    steady.push(resource.name.clone());
                }
            }
            keep(&calls, naming.node, ANSWERING_DISKS, steady)?;
            let pause = if with_disks.is_empty() && !all.is_empty() { IDLE } else { LOOK };
            thread::sleep(pause + EACH * u32::try_from(all.len()).unwrap_or_default());
        }
    };
    thread::Builder::new().name("silent-disks".into()).spawn(work).map(drop)
}

/// Whether another node could take the resource's group. None: the service ends.
fn could_move(calls: &Post<ApiCall>, resource: &ResourceStatus) -> Option<bool> {
    let Some(node) = resource.node.clone() else { return Some(false) };
    Some(match ask(calls, Request::WhatIf(Supposition::NodeFails { node }))? {
        Some(Reply::Forecast(forecast)) => forecast.moves.iter().any(|m| m.group == resource.group),
        _ => false,
    })
}

/// Where a resource's disk is. None: the service ends.
fn place(calls: &Post<ApiCall>, disk: &str) -> Option<Option<String>> {
    if DiskSpec::parse(disk).is_ok() {
        return Some(Some(disk.to_owned()));
    }
    let mut known = read(calls)?.into_iter().flatten();
    Some(known.find(|known| known.name == disk).map(|known| known.spec.to_string()))
}
