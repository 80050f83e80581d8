//! Checks that this machine has the programs, units, users, agents, plug-ins and networks of all
//! resources, and records the missing ones in the tree of keys. Otherwise only a failover would
//! reveal them.
//!
//! This is an ordinary client of the core on its own thread, which may hang in a file system.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use wolfpack_admin::api::{Reply, Request, ResourceStatus};
use wolfpack_kinds::equipment::Equipment;
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_resource::equipment::{lack, may_travel};
use wolfpack_types::config::Config;
use wolfpack_types::facts::LACKING;

use crate::api::ApiCall;
use crate::known_disks::ask;
use crate::mirrors;
use crate::missing_disks::keep;
use crate::post::Post;
use crate::upkeep::Upkeep;

/// Between two looks, and more for each resource: a large cluster is asked less often.
const LOOK: Duration = Duration::from_secs(2);
const EACH: Duration = Duration::from_millis(2);
/// So many fit into a value of the tree.
const NAMED_MAX: usize = 500;

/// For each thing, by group, one resource that needs it.
type Needs = BTreeMap<Equipment, BTreeMap<String, String>>;

/// Starts the thread; it ends with the service. `stored` is set whenever the database may have changed.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(
    config: Config,
    stored: Arc<AtomicBool>,
    calls: Post<ApiCall>,
) -> io::Result<()> {
    let work = move || -> Option<()> {
        let mut needs = Needs::new();
        let mut count = 0;
        let mut kept = None;
        let mut stale = true;
        let mut upkeep = Upkeep::new();
        loop {
            // Before the pause, in which what was stored is applied.
            stale |= stored.swap(false, Ordering::Relaxed);
            thread::sleep(LOOK + EACH * count);
            mirrors::silent::look(&calls, &config.run_dir, config.me);
            upkeep.look(&calls, &config)?;
            if stale {
                let resources = ask(&calls, Request::ResourceStatus { resource: None })?;
                let types = ask(&calls, Request::ResourceTypeStatus { kind: None })?;
                let (Some(Reply::Resources { resources }), Some(Reply::ResourceTypes { types })) =
                    (resources, types)
                else {
                    continue;
                };
                count = u32::try_from(resources.len()).ok()?;
                (needs, kept, stale) = (needed(&resources, &types), None, false);
            }
            let missing =
                needs.iter().filter_map(|(thing, by)| Some((lack(thing, Some(&config))?, by)));
            let entries = missing
                .flat_map(|(thing, by)| by.values().map(move |name| format!("{name} {thing}")));
            let entries: Vec<String> = entries.take(NAMED_MAX).collect();
            // If it is not written for want of a quorum, the next view is stored, and it is tried again.
            if kept.as_ref() != Some(&entries) {
                keep(&calls, config.me, LACKING, entries.clone())?;
                kept = Some(entries);
            }
        }
    };
    thread::Builder::new().name("equipment".into()).spawn(work).map(drop)
}

fn needed(resources: &[ResourceStatus], types: &[TypeSchema]) -> Needs {
    let types: BTreeMap<&str, &TypeSchema> = types.iter().map(|t| (&*t.name, t)).collect();
    let all = || resources.iter().filter_map(|r| Some((r, *types.get(r.kind.as_str())?)));
    let addresses: BTreeSet<&String> =
        all().filter(|(_, t)| t.traits.address.is_some()).map(|(r, _)| &r.name).collect();
    let mut needs = Needs::new();
    for (r, schema) in all() {
        // Whatever starts before it may mount or make its program, but for an address.
        let gets_files = r.properties.contains_key("checkpoints")
            || r.depends_on.iter().any(|d| !addresses.contains(d));
        let things = Equipment::all(schema, &r.properties).into_iter();
        for thing in things.filter(|t| !(gets_files && may_travel(t))) {
            needs
                .entry(thing)
                .or_default()
                .entry(r.group.clone())
                .or_insert_with(|| r.name.clone());
        }
    }
    needs
}
