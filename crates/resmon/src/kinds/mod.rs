//! The behaviour of resource types: one file and one entry in [`BUILT_IN`] for each built-in type,
//! plus the two types that run third-party code (`plugin`, `agent`). The schemas of built-in types
//! are in `wolfpack_kinds as kinds`.

mod address;
mod agent;
mod application;
mod balancer;
mod bgp;
mod checked;
mod disk;
mod guest;
mod miss;
mod name;
mod plugin;
mod probe;
mod program;
mod provider;
mod replica;
mod script;
mod service;
mod share;
mod sites;
pub(crate) mod stamp;
pub mod steering;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_kinds as kinds;
use wolfpack_kinds::properties::CLUSTER_SOCKET;
use wolfpack_kinds::{
    file_share, generic_application, generic_script, generic_service, ip_address, network_name,
    physical_disk,
};
use wolfpack_resource::kind::{Fault, ResourceType, Terminator};
use wolfpack_resource::section::LeaseReader;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::{self, Entry, Held, Ledger, LedgerError};
use wolfpack_supervision::node::Setup;
use wolfpack_supervision::storage::pause::Pauses;
use wolfpack_supervision::storage::room;
use wolfpack_supervision::tag::{self, Tag};
use wolfpack_types::monitor::ResourceSpec;
use wolfpack_types::resource_type::Origin;
use wolfpack_types::{Instant, ResourceId};

use crate::agent::Agents;
use crate::jobs;
use crate::own::Own;
use crate::plugin::Plugins;

/// Opens a resource of a type.
type Open = fn(ResourceSpec, Arc<Context>) -> Result<Box<dyn ResourceType>, Fault>;

/// The built-in types.
const BUILT_IN: [(&str, Open); 14] = [
    (physical_disk::NAME, disk::open),
    (ip_address::NAME, address::open),
    (generic_application::NAME, application::open),
    (generic_service::NAME, service::open),
    (generic_script::NAME, script::open),
    (file_share::NAME, share::open),
    (network_name::NAME, name::open),
    (kinds::replica::NAME, replica::open),
    (kinds::primary::NAME, replica::open_primary),
    (kinds::load_balancer::NAME, balancer::open),
    (kinds::virtual_machine::NAME, guest::open),
    (kinds::probe_port::NAME, probe::open),
    (kinds::bgp_route::NAME, bgp::open),
    (kinds::provider_address::NAME, provider::open),
];

/// How long SIGKILL may take before it is said that something does not end.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// What all resources of a monitor share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) setup: Setup,
    pub(crate) ledger: Ledger,
    pub(crate) lease: LeaseReader,
    /// Wakes the guard: something is held that was not, or the ledger has changed.
    pub(crate) poke: OwnedFd,
    /// The disks of each group, and where each is reached, for the environment of its applications.
    pub(crate) disks: Mutex<BTreeMap<String, BTreeMap<String, PathBuf>>>,
    /// Disks that hold their requests during a regroup.
    pub(crate) pauses: Pauses,
    /// Shared objects that were loaded.
    pub(crate) plugins: Plugins,
    /// Agents that were asked what they are.
    pub(crate) agents: Agents,
    /// What was tried for resources whose lenient check has failed. It outlasts their restarts.
    pub(crate) cures: Mutex<BTreeMap<ResourceId, (checked::Cure, Instant)>>,
}

impl Context {
    /// Wakes the guard.
    pub(crate) fn poke(&self) {
        // A counter that is full has woken it already; a closed one means that the guard is gone,
        // and this process with it.
        let _ = nix::unistd::write(&self.poke, &1_u64.to_ne_bytes());
    }

    /// Records what is about to be started, and tells the guard.
    ///
    /// # Errors
    /// It cannot be recorded: it must not be started.
    pub(crate) fn record(&self, spec: &ResourceSpec, what: Held) -> Result<(), Fault> {
        let mut entry = Entry::new(self.setup.instance, spec.id, &spec.name, what);
        entry.at_lease_end = entry.what.at_lease_end(spec.hold, false);
        entry.guards_ports =
            spec.origin == Origin::BuiltIn && spec.kind.name() == kinds::probe_port::NAME;
        entry.group.clone_from(&spec.group);
        if let Ok(Some(former)) = self.ledger.get(spec.id) {
            entry.footprint = former.footprint;
            entry.admits_jobs = former.admits_jobs;
        }
        entry.what.cgroup().into_iter().for_each(|cgroup| entry.footprint.note(cgroup));
        self.ledger.put(&entry).map_err(|e| Fault::of(&e))?;
        self.poke();
        Ok(())
    }

    /// Records that the work of what is online is in processes of its own.
    ///
    /// # Errors
    /// It cannot be recorded.
    pub(crate) fn record_processes(&self, spec: &ResourceSpec) -> Result<(), Fault> {
        let entry = self.ledger.get(spec.id).map_err(|e| Fault::of(&e))?;
        let Some(mut entry) = entry.filter(|e| !e.own_processes) else { return Ok(()) };
        entry.own_processes = true;
        self.ledger.put(&entry).map_err(|e| Fault::of(&e))
    }

    /// Records whether a resource can be held now (see [`Held::at_lease_end`]), and its footprint.
    ///
    /// # Errors
    /// It cannot be recorded.
    pub(crate) fn record_hold(
        &self,
        resource: ResourceId,
        fingerprint: Option<u32>,
        steady: bool,
        has_long_wait: bool,
    ) -> Result<(), LedgerError> {
        let Some(former) = self.ledger.get(resource)? else { return Ok(()) };
        let mut entry = former.clone();
        entry.at_lease_end = entry.what.at_lease_end(fingerprint, steady);
        entry.has_long_wait = has_long_wait;
        entry.admits_jobs |= steady;
        if let Some(cgroup) = entry.what.cgroup() {
            entry.footprint.note(cgroup);
            // Only before a stop, because this lists all processes.
            let escapees = if steady { Vec::new() } else { tag::known_escapees_of(cgroup) };
            tag::cgroups_of(&escapees).keys().for_each(|cgroup| entry.footprint.note(cgroup));
            entry.footprint.trim();
        }
        if entry == former { Ok(()) } else { self.ledger.put(&entry) }
    }

    /// Removes a resource from the ledger whose processes have ended, once its sockets are silent too.
    ///
    /// # Errors
    /// A job may still run, a socket may still send, or the entry cannot be removed.
    pub(crate) fn record_end(&self, resource: ResourceId) -> Result<(), Fault> {
        jobs::end_with(&self.ledger, resource, Duration::ZERO)?;
        if let Some(entry) = self.ledger.get(resource).ok().flatten().filter(Entry::of_this_boot) {
            let claims = std::cell::LazyCell::new(|| {
                wolfpack_supervision::addresses::claims(&self.ledger.all().unwrap_or_default().0)
            });
            entry
                .footprint
                .finish(|ip| claims.iter().any(|claim| claim.ip == ip))
                .map_err(|e| Fault::of(&e))?;
        }
        self.ledger.remove(resource).map_err(|e| Fault::of(&e))
    }

    /// Whether a process of the resource waits for a processor or a disk. One that hangs sleeps.
    fn is_at_work(&self, resource: ResourceId) -> bool {
        let entry = self.ledger.get(resource).ok().flatten();
        entry.is_some_and(|entry| {
            entry
                .what
                .cgroup()
                .into_iter()
                .flat_map(Cgroup::processes)
                .any(wolfpack_supervision::tree::is_at_work)
        })
    }

    /// Whether a hold has interrupted what began at `since`, or is about to.
    pub(crate) fn interrupted(&self, since: Instant) -> bool {
        !self.authority() || self.lease.last_hold().end >= since
    }

    /// Whether the last hold ended so recently that connections to storage may still be in their
    /// back-off, which lasts at most as long as the interruption did.
    pub(crate) fn recovering(&self) -> bool {
        let hold = self.lease.last_hold();
        let times = &self.setup.config.times;
        let back_off = hold.end.since(hold.start) + times.lease + times.register_lease;
        hold.end > Instant::ZERO && boottime() < hold.end + back_off
    }

    /// The resource's cgroup, where there are any.
    ///
    /// # Errors
    /// It cannot be made: without it, a process that wipes its environment would be lost sight of.
    pub(crate) fn cgroup_of(&self, spec: &ResourceSpec) -> Result<Option<Cgroup>, Fault> {
        let cgroup = self.setup.cgroups.as_ref().map(|base| base.sub(&cgroup_name(spec)));
        let mut cgroup =
            cgroup.transpose().map_err(|e| Fault::of(&e).while_doing("making a cgroup for it"))?;
        if let Some(cgroup) = &mut cgroup {
            cgroup.tag = Tag::for_program(&self.setup.config.run_dir, &spec.id.to_string());
        }
        Ok(cgroup)
    }

    /// What every process of a resource has in its environment: where it belongs, and the mark by which
    /// it is found.
    pub(crate) fn marks(&self, spec: &ResourceSpec) -> BTreeMap<String, String> {
        let mut marks = BTreeMap::from([
            ("WOLFPACK_NODE".into(), self.setup.config.name.clone()),
            ("WOLFPACK_GROUP".into(), spec.group.clone()),
            ("WOLFPACK_RESOURCE".into(), spec.name.clone()),
            (ledger::MARK_NAME.into(), spec.id.to_string()),
        ]);
        if let Some(socket) = self.socket_of(spec) {
            marks.insert("WOLFPACK_SOCKET".into(), socket.display().to_string());
            marks.insert("WOLFPACK_KEY".into(), self.own(spec).scope.key);
        }
        marks
    }

    /// Where the resource's own socket is, if it has one.
    pub(crate) fn socket_of(&self, spec: &ResourceSpec) -> Option<PathBuf> {
        // To an agent or a plug-in the name may mean something else.
        let wanted = spec.properties.get(CLUSTER_SOCKET).is_some_and(|value| value == "true");
        (wanted && matches!(spec.origin, Origin::BuiltIn))
            .then(|| self.setup.config.run_dir.join(format!("sockets/{}", spec.id)))
    }

    /// The cluster as the resource has it.
    pub(crate) fn own(&self, spec: &ResourceSpec) -> Own {
        Own::new(spec, &self.setup.config.run_dir)
    }

    /// Why a resource failed, and beside it what the kernel refused to its processes, and what its disks
    /// have no room for.
    pub(crate) fn explain(&self, spec: &ResourceSpec, fault: &Fault) -> String {
        let places: Vec<PathBuf> = lock(&self.disks)
            .get(&spec.group)
            .into_iter()
            .flat_map(|d| d.values().cloned())
            .collect();
        let cgroup = self.setup.cgroups.as_ref().map(|base| base.at(&cgroup_name(spec)));
        let refusals = cgroup.iter().flat_map(Cgroup::refusals);
        let lacks = refusals.chain(places.iter().filter_map(|place| room::lack(place)));
        lacks.fold(fault.to_string(), |text, lack| format!("{text}; {lack}"))
    }

    /// Whether the node has a lease now.
    #[must_use]
    pub(crate) fn authority(&self) -> bool {
        self.lease.remaining(boottime()).is_some()
    }
}

fn cgroup_name(spec: &ResourceSpec) -> String {
    format!("resource-{}", spec.id)
}

/// Readies the code of the resource's type: loads it, if that was not done before.
///
/// # Errors
/// It cannot be loaded; the words say why.
pub(crate) fn startup(spec: &ResourceSpec, context: &Arc<Context>) -> Result<(), Fault> {
    match &spec.origin {
        Origin::Library { file, .. } => context.plugins.load(file).map(drop),
        Origin::Agent { agent, .. } => context.agents.get(agent).map(drop),
        Origin::BuiltIn => Ok(()),
    }
}

/// Opens a resource.
///
/// # Errors
/// Its properties are wrong, or name what this node does not have.
pub(crate) fn open(
    spec: &ResourceSpec,
    context: &Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let spec = spec.clone();
    let context = Arc::clone(context);
    match &spec.origin {
        Origin::Library { file, .. } => {
            let library = context.plugins.load(file)?;
            Ok(Box::new(plugin::PluginResource::open(spec, &library, context)?))
        }
        Origin::Agent { agent, .. } => {
            let agent = agent.clone();
            agent::AgentResource::open(spec, &agent, context)?.kept()
        }
        Origin::BuiltIn => match BUILT_IN.iter().find(|(name, _)| *name == spec.kind.name()) {
            Some((_, open)) => open(spec, context),
            None => {
                Err(Fault(format!("this release has no built-in resource type '{}'", spec.kind)))
            }
        },
    }
}

/// Whether a check that does not return says something about the resource. Those of these types only wait for
/// systemd, a lock of the kernel or the system disk.
pub(crate) fn hang_is_evidence(spec: &ResourceSpec) -> bool {
    let own = [
        generic_application::NAME,
        generic_service::NAME,
        ip_address::NAME,
        network_name::NAME,
        kinds::load_balancer::NAME,
        kinds::virtual_machine::NAME,
        kinds::probe_port::NAME,
        kinds::bgp_route::NAME,
    ];
    spec.origin != Origin::BuiltIn || !own.contains(&spec.kind.name())
}

/// Removes what a deleted resource has left while it was offline. Only the log can say how that ended.
pub(crate) fn forget(spec: &ResourceSpec) {
    if spec.kind.name() == network_name::NAME
        && let Err(fault) = name::forget(spec)
    {
        tracing::warn!(
            resource = spec.name,
            "it is deleted, but its name is still in DNS: {fault}"
        );
    }
}

/// The hand that clears up what a ledger entry names when its processes have been killed and nobody waits for
/// an orderly end.
#[must_use]
pub(crate) fn clearer_of(entry: &Entry) -> Arc<dyn Terminator> {
    match &entry.what {
        Held::Program { end, cgroup } => {
            Arc::new(program::End::of_entry(entry, end.clone(), cgroup.clone()).at_once())
        }
        _ => terminator_of(entry),
    }
}

/// The hand that ends what a ledger entry names, without the resource being open.
#[must_use]
pub(crate) fn terminator_of(entry: &Entry) -> Arc<dyn Terminator> {
    match &entry.what {
        Held::Application { process, cgroup, client } => Arc::new(application::End::new(
            entry.resource,
            *process,
            cgroup.clone(),
            client.clone(),
        )),
        Held::Address { .. } => Arc::new(address::End::of(entry)),
        Held::Disk { .. } => disk::terminator_of(entry.resource),
        Held::Program { end, cgroup } => {
            Arc::new(program::End::of_entry(entry, end.clone(), cgroup.clone()))
        }
        // In a monitor's own process: it ended with it, as far as the type did not start others.
        Held::Plugin { cgroup, .. } => {
            Arc::new(application::End::new(entry.resource, None, cgroup.clone(), None))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_type_can_be_opened() {
        let schemas = kinds::all().iter().map(|schema| &*schema.name);
        assert!(schemas.eq(BUILT_IN.iter().map(|(name, _)| *name)), "in the order of the schemas");
    }
}
