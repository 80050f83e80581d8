//! The sentry runs on every node, also where no resource does. It keeps others from starting the
//! cluster's units and guests, reports strays, repairs its packet filter, and notices work that another daemon does.
//!
//! It is an ordinary client of the local socket. No lease depends on it, so it may hang in D-Bus,
//! Docker or a file system.

mod by_hand;
mod callers;
mod docker;
mod guests;
mod reach;
mod rules;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use wolfpack_admin::api::{Reply, Request, ResourceStatus};
use wolfpack_admin::instances;
use wolfpack_admin::programs::SENTRY;
use wolfpack_admin::sightings::{self, Sighting, SightingKind};
use wolfpack_client::{ClientError, Service};
use wolfpack_host::beat;
use wolfpack_ipowner::Undelivered;
use wolfpack_kinds as kinds;
use wolfpack_kinds::properties::outside;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::cgroup::Cgroup;
use wolfpack_supervision::ledger::{Entry, Ledger};
use wolfpack_supervision::node::{Node, NodeError};
use wolfpack_supervision::tag;
use wolfpack_types::config::Config;
use wolfpack_types::disks::readiness_key;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::record;

use self::callers::Callers;
use self::units::Units;
use crate::delegation;

/// Between two looks, and more for each resource: a large cluster is asked less often.
const LOOK: Duration = Duration::from_secs(2);
const EACH: Duration = Duration::from_millis(5);
/// Units and scripts are read again after so many looks.
const THOROUGH: u32 = 30;
/// After so many pauses without a complete look, `status` warns.
const OVERDUE: u32 = 20;
/// So many fit into a value of the tree.
const SIGHTINGS_MAX: usize = 100;

/// What one look knows and finds.
struct Look<'a> {
    config: &'a Config,
    /// Those that may run on this node. Another node may use a unit of the same name for itself.
    resources: Vec<&'a ResourceStatus>,
    /// What the cluster has started here, by the identity of the resource.
    started: BTreeMap<String, Entry>,
    is_thorough: bool,
    sightings: BTreeSet<Sighting>,
}

impl Look<'_> {
    fn report(&mut self, kind: SightingKind, resource: &ResourceStatus, object: &str) {
        self.sightings.insert(Sighting {
            kind,
            node: self.config.name.clone(),
            resource: resource.name.clone(),
            object: format!("{object:.200}"),
        });
    }

    /// Makes a resource count as running outside.
    fn mark(&mut self, resource: &ResourceStatus, why: &str) {
        if let Some(Err(e)) = delegation::marking(resource, why).map(|set| ask(self.config, &set)) {
            tracing::warn!(resource = resource.name, "{e}");
            self.report(SightingKind::Unguarded, resource, "the work");
        }
    }
}

#[derive(Default)]
struct Sentry {
    units: Units,
    reach: reach::Reach,
    /// What the last look found. A resource may start or stop during one look, so only what two of
    /// them find is reported.
    suspected: BTreeSet<Sighting>,
    /// The clients of daemons that ran at the last look. A brief one may be a health check.
    clients: BTreeSet<i32>,
    /// The resources whose scripts were read since they have started.
    examined: BTreeSet<String>,
    lists_sockets: bool,
}

/// Runs until the process is killed.
///
/// # Errors
/// The configuration cannot be read.
pub fn run(config: &Path) -> Result<(), NodeError> {
    let config = Node::load(config)?.config;
    let mut sentry = Sentry::default();
    let callers = Callers::listen(&config.run_dir);
    let mut rules = rules::Rules::default();
    for round in (0..THOROUGH).cycle() {
        if let (Err(e), 0) = (rules.repair(&config.run_dir), round) {
            tracing::warn!("cannot verify the packet filter: {e}");
        }
        let all = resources(&config);
        let count = all.iter().flatten().map(Vec::len).sum::<usize>();
        let pause = LOOK + EACH * u32::try_from(count).unwrap_or_default();
        match all.map(|all| all.map_or(Ok(()), |all| sentry.look(&config, &all, round == 0))) {
            Ok(Ok(())) => beat::promise(&config.run_dir.join(SENTRY.beat_file), pause * OVERDUE),
            Ok(Err(e)) => tracing::warn!("cannot look for strays: {e}"),
            Err(ClientError::NotRunning { .. }) => {}
            Err(e) => tracing::warn!("cannot look for strays: {e}"),
        }
        callers.serve_for(pause, || {
            // What this finds is dropped: only two looks with a pause between them confirm a stray.
            if let Some(Err(e)) = resources(&config)
                .unwrap_or_default()
                .as_ref()
                .map(|all| sentry.guard(&config, all, false))
            {
                tracing::warn!("cannot update the start guards: {e}");
            }
        });
    }
    Ok(())
}

fn ask(config: &Config, request: &Request) -> Result<Reply, ClientError> {
    Service::of_node(&config.run_dir).ask(request)
}

/// None without a quorum: an outdated or empty database must remove no start guard.
fn resources(config: &Config) -> Result<Option<Vec<ResourceStatus>>, ClientError> {
    let has_quorum = matches!(ask(config, &Request::QuorumShow)?, Reply::Quorum(q) if q.has_quorum);
    Ok(
        match has_quorum
            .then(|| ask(config, &Request::ResourceStatus { resource: None }))
            .transpose()?
        {
            Some(Reply::Resources { resources }) => Some(resources),
            _ => None,
        },
    )
}

fn possible_here<'a>(all: &'a [ResourceStatus], node: &str) -> Vec<&'a ResourceStatus> {
    let mut elsewhere = BTreeSet::new();
    for resource in all {
        let group = &*resource.group;
        let definition = instances::definition(&resource.group);
        let owners = resource.policy.get("possible_owners").filter(|owners| !owners.is_empty());
        if owners.is_some_and(|owners| owners.split(',').all(|owner| owner != node)) {
            elsewhere.insert(group);
        }
        if instances::is_instance(group) {
            elsewhere.insert(definition);
            if group != instances::name(definition, node) {
                elsewhere.insert(group);
            }
        }
    }
    all.iter().filter(|resource| !elsewhere.contains(&*resource.group)).collect()
}

impl Sentry {
    /// Begins a look, with the parts that keep start guards.
    fn guard<'a>(
        &mut self,
        config: &'a Config,
        all: &'a [ResourceStatus],
        is_thorough: bool,
    ) -> Result<Look<'a>, Fault> {
        let entries = Ledger::open(&config.run_dir).and_then(|ledger| ledger.all());
        let entries = entries.map_err(|e| Fault::of(&e))?.0.into_iter();
        let mut look = Look {
            config,
            resources: possible_here(all, &config.name),
            started: entries.map(|entry| (entry.resource.to_string(), entry)).collect(),
            is_thorough,
            sightings: BTreeSet::new(),
        };
        guests::look(&mut look, all);
        self.units.look(&mut look, all)?;
        Ok(look)
    }

    fn look(
        &mut self,
        config: &Config,
        all: &[ResourceStatus],
        is_thorough: bool,
    ) -> Result<(), Fault> {
        if let Err(e) = self.reach.report(config, &possible_here(all, &config.name)) {
            tracing::warn!("cannot report which servers this node reaches: {e}");
        }
        let mut look = self.guard(config, all, is_thorough)?;
        docker::look(&mut look, &self.units);
        self.find_clients(&mut look);
        self.check_kernel(&mut look);
        let before = std::mem::replace(&mut self.suspected, look.sightings);
        let confirmed = before.intersection(&self.suspected).take(SIGHTINGS_MAX);
        publish(config, &confirmed.cloned().collect::<Vec<_>>()).map_err(|e| Fault::of(&e))
    }

    /// A kernel without socket monitoring would deliver what a killed resource has queued.
    fn check_kernel(&mut self, look: &mut Look<'_>) {
        if look.is_thorough || !self.lists_sockets {
            let listed = Undelivered::of(&BTreeSet::new());
            self.lists_sockets = listed.is_ok();
            if look.is_thorough
                && let Err(e) = listed
            {
                tracing::warn!("{e}; the kernel needs CONFIG_INET_DIAG");
            }
        }
        if let Some(&resource) = look.resources.first()
            && !self.lists_sockets
        {
            look.report(SightingKind::Unguarded, resource, "the connections");
        }
    }

    /// Looks at the processes and scripts of what runs here.
    fn find_clients(&mut self, look: &mut Look<'_>) {
        let before = std::mem::take(&mut self.clients);
        self.examined.retain(|id| look.started.contains_key(id) && !look.is_thorough);
        for resource in look.resources.clone() {
            let schema = kinds::built_in(&resource.kind);
            let properties = &resource.properties;
            let is_decided = properties.contains_key(outside::NAME)
                || outside::of(&resource.kind, schema, properties).is_some();
            let cgroup = look.started.get(&resource.id).and_then(|entry| entry.what.cgroup());
            let Some(cgroup) =
                cgroup.filter(|c| !is_decided && !c.others.iter().any(Cgroup::is_slice))
            else {
                continue;
            };
            let command =
                schema.and_then(|s| s.command(properties).or_else(|| properties.get("script")));
            let unread = command.filter(|_| {
                resource.state == ResourceState::Online && self.examined.insert(resource.id.clone())
            });
            let has_process =
                || !cgroup.processes().is_empty() || !tag::escapees_of(cgroup).is_empty();
            let mut why = unread.and_then(|command| delegation::of_command(command, has_process()));
            for pid in cgroup.processes() {
                let Some(calls) = delegation::of_process(pid) else { continue };
                self.clients.insert(pid);
                why = why.or_else(|| before.contains(&pid).then_some(calls));
            }
            if let Some(why) = why {
                self.examined.remove(&resource.id);
                look.mark(resource, &why);
            }
        }
    }
}

fn publish(config: &Config, found: &[Sighting]) -> Result<(), ClientError> {
    let service = Service::of_node(&config.run_dir);
    let key = readiness_key(config.me);
    match service.read::<Vec<Sighting>>(&key, sightings::VALUE).map(Option::unwrap_or_default) {
        Ok(known) if known == found => Ok(()),
        _ => service.apply(Vec::new(), vec![record::set(key, sightings::VALUE, &found)]),
    }
}
