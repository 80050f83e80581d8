//! Keeps the drop-ins of the cluster's units, and finds units and their processes where they must not run.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::ResourceStatus;
use wolfpack_admin::sightings::SightingKind;
use wolfpack_kinds::generic_service;
use wolfpack_kinds::properties::outside;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::ledger::Entry;
use wolfpack_supervision::systemd::components::{self, Component, Resources};
use wolfpack_supervision::systemd::permits::Permits;
use wolfpack_supervision::systemd::pin::Pin;
use wolfpack_supervision::systemd::{self, State, Unit, drop_in};
use wolfpack_supervision::tag::{self, Tag};
use wolfpack_types::objects::ResourceState;

use super::{Look, by_hand};
use crate::delegation;

/// By the identity of each resource, its unit as it was last read. Reading makes systemd load the unit.
#[derive(Default)]
pub(super) struct Units(BTreeMap<String, Known>);

pub(super) struct Known {
    /// The unit's name, the resource's state, and whether the resource was started here.
    occasion: (String, ResourceState, bool),
    unit: State,
    /// The same, unless the unit is a timer or socket.
    pub(super) service: State,
    /// With the service's activators.
    components: Vec<Component>,
    /// The service's command lines and scripts.
    pub(super) text: String,
    delegation: Option<String>,
    /// False until the resource is first started: another cluster manager may still run the unit.
    is_ours: bool,
    is_guarded: bool,
}

impl Known {
    fn read(
        occasion: (String, ResourceState, bool),
        resources: impl FnOnce() -> Result<Resources, Fault>,
    ) -> Result<Self, Fault> {
        let unit = Unit::load(&occasion.0)?.state()?;
        let service = systemd::service_of(&unit)?;
        let components =
            [components::of(&service, resources)?, systemd::activators_of(&service)?].concat();
        let text = delegation::with_scripts(&service.commands, &service.directory);
        let delegation = delegation::of_service(&service)
            .or_else(|| components.iter().find_map(|c| delegation::of_service(&c.state)));
        Ok(Self {
            occasion,
            unit,
            service,
            components,
            text,
            delegation,
            is_ours: false,
            is_guarded: false,
        })
    }

    /// Reading a unit delays those that start or stop. A guarded one is read again once it runs here.
    fn serves(&self, occasion @ (name, state, is_here): &(String, ResourceState, bool)) -> bool {
        let runs_here = *is_here && *state == ResourceState::Online;
        self.occasion == *occasion || self.is_guarded && self.occasion.0 == *name && !runs_here
    }

    fn states(&self) -> impl Iterator<Item = &State> {
        [&self.unit, &self.service].into_iter().chain(self.components.iter().map(|c| &c.state))
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.states().map(|state| &state.id)
    }

    /// Returns whether systemd must read its units again.
    fn guard(&self, permits: &Permits, started: &BTreeSet<String>) -> std::io::Result<bool> {
        // Where the resource runs, a new component has no permit until the monitor has found it too.
        let is_due =
            |state: &State| !started.contains(&self.unit.id) || started.contains(&state.id);
        [&self.unit, &self.service].iter().try_for_each(|state| drop_in::write(state, permits))?;
        for component in self.components.iter().filter(|component| is_due(&component.state)) {
            drop_in::write_for_component(component, &self.occasion.0, permits)?;
        }
        let mut is_outdated = false;
        for state in self.states().filter(|state| is_due(state)) {
            is_outdated |= drop_in::persist(&state.id)? || !drop_in::is_in_force(state, permits);
        }
        Ok(is_outdated)
    }
}

impl Units {
    /// The unit of a resource that the cluster has taken over.
    pub(super) fn of(&self, resource: &ResourceStatus) -> Option<&Known> {
        self.0.get(&resource.id).filter(|known| known.is_ours)
    }

    pub(super) fn look(
        &mut self,
        look: &mut Look<'_>,
        all: &[ResourceStatus],
    ) -> Result<(), Fault> {
        let mut before = std::mem::take(&mut self.0);
        // systemd shows who else needs a unit only among those that it has loaded.
        let pins = LazyCell::new(|| {
            Vec::from_iter(Resources::new(all, "").all.iter().map(|unit| Pin::new(unit)))
        });
        for resource in look.resources.iter().filter(|r| r.kind == generic_service::NAME) {
            let name = components::unit_of(resource)?;
            let occasion = (name, resource.state, look.started.contains_key(&resource.id));
            let known = match before.remove(&resource.id).filter(|_| !look.is_thorough) {
                Some(known) if known.serves(&occasion) => Known { occasion, ..known },
                _ => Known::read(occasion, || {
                    LazyCell::force(&pins);
                    Ok(Resources::new(all, &resource.group))
                })?,
            };
            self.0.insert(resource.id.clone(), known);
        }
        drop(pins);
        // Several resources may name one unit, each for another node.
        let started = look.started.values().flat_map(Entry::units).map(Into::into).collect();
        self.keep_drop_ins(look, &started)?;
        for resource in look.resources.clone() {
            if let Some(known) = self.0.get(&resource.id) {
                locate_work(look, resource, known)?;
            }
        }
        self.find_strays(look, &started)
    }

    fn keep_drop_ins(
        &mut self,
        look: &mut Look<'_>,
        started: &BTreeSet<String>,
    ) -> Result<(), Fault> {
        let permits = Permits::new(&look.config.run_dir);
        let present = drop_in::units();
        let mut wanted = started.clone();
        let mut changed = Vec::new();
        for resource in look.resources.clone() {
            let Some(known) = self.0.get_mut(&resource.id) else { continue };
            let has_drop_in = present.contains(&known.unit.id);
            known.is_ours = has_drop_in || resource.state != ResourceState::Offline;
            wanted.extend(known.names().cloned());
            let exists = known.unit.load_state == "loaded";
            if !known.is_ours || !exists || known.is_guarded && has_drop_in {
                continue;
            }
            match known.guard(&permits, started) {
                Ok(is_outdated) => {
                    known.is_guarded = true;
                    if is_outdated {
                        changed.push(&resource.id);
                    }
                }
                Err(e) => {
                    tracing::warn!(unit = known.unit.id, "cannot write the drop-in: {e}");
                    look.report(SightingKind::Unguarded, resource, &known.unit.id);
                }
            }
        }
        let former: Vec<&String> = present.difference(&wanted).collect();
        former.iter().try_for_each(|unit| drop_in::release(unit))?;
        if !former.is_empty() || !changed.is_empty() {
            systemd::reload()?;
        }
        for (_, known) in self.0.iter_mut().filter(|(id, _)| changed.contains(id)) {
            known.service = Unit::load(&known.service.id)?.state()?;
        }
        Ok(())
    }

    fn find_strays(&self, look: &mut Look<'_>, started: &BTreeSet<String>) -> Result<(), Fault> {
        let programs = LazyCell::new(by_hand::programs);
        let mut names = BTreeMap::new();
        let mut tags = BTreeMap::new();
        for resource in look.resources.clone() {
            let Some(known) = self.of(resource) else { continue };
            let commands = || known.service.commands.lines();
            if let Some(stray) =
                programs.iter().find(|program| commands().any(|line| program.is(line)))
            {
                look.report(SightingKind::StrayProcess, resource, &stray.pid.to_string());
            }
            if started.contains(&known.unit.id) {
                continue;
            }
            names.extend(
                known
                    .names()
                    .filter(|name| !started.contains(*name))
                    .map(|name| (name.as_str(), resource)),
            );
            tags.extend(Tag::of_unit(known.service.slack).map(|tag| (tag, resource)));
            if let Some(slice) =
                systemd::work_of(&known.service, &[])?.and_then(|mut work| work.others.pop())
                && !slice.processes().is_empty()
            {
                look.report(SightingKind::StrayUnit, resource, &slice.name());
            }
        }
        for name in systemd::active(&Vec::from_iter(names.keys().copied()))? {
            names
                .get(&*name)
                .into_iter()
                .for_each(|r| look.report(SightingKind::StrayUnit, r, &name));
        }
        let mut named = BTreeSet::new();
        for stray in tag::escapees(&tags).into_iter().filter(|stray| named.insert(&stray.owner.id))
        {
            look.report(SightingKind::StrayProcess, stray.owner, &stray.pid.to_string());
        }
        Ok(())
    }
}

/// Deals with a unit whose work the guard would not find.
fn locate_work(look: &mut Look<'_>, resource: &ResourceStatus, known: &Known) -> Result<(), Fault> {
    let is_open =
        resource.state == ResourceState::Online && !resource.properties.contains_key(outside::NAME);
    let cgroup = look.started.get(&resource.id).and_then(|entry| entry.what.cgroup());
    let mut why = known.delegation.clone();
    if why.is_none() && is_open && cgroup.is_some() {
        let components = known.components.iter().map(|component| &component.state);
        why = delegation::of_running(&known.unit, components, cgroup)?;
    }
    if let Some(why) = why {
        look.mark(resource, &why);
    }
    Ok(())
}
