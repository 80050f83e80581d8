//! Finds the *components* of a service: the units that start with it and belong to it. They get its
//! start guard, and are frozen, killed and stopped with it. The monitor and the sentry both ask here.

use std::collections::{BTreeSet, VecDeque};

use wolfpack_admin::api::ResourceStatus;
use wolfpack_admin::instances;
use wolfpack_kinds::generic_service;
use wolfpack_resource::kind::Fault;

use super::{DAEMONS, NFS_SERVER, State, Unit, drop_in};

/// Mounts, devices and slices do no work of their own.
const TYPES: [&str; 5] = [".service", ".target", ".timer", ".socket", ".path"];
/// Nearly every service has these, and a failover should not wait until they are read.
const COMMON: [&str; 2] = ["sysinit.target", "network-online.target"];

#[derive(Clone, Debug)]
pub struct Component {
    pub state: State,
    /// Nothing but the application starts it, so it needs no disabling when its start guard goes.
    pub(crate) is_private: bool,
}

/// The units that are resources themselves.
#[derive(Debug, Default)]
pub struct Resources {
    pub all: BTreeSet<String>,
    of_group: BTreeSet<String>,
}

impl Resources {
    pub fn new(all: &[ResourceStatus], group: &str) -> Self {
        let mut units = Self::default();
        for resource in all.iter().filter(|resource| resource.kind == generic_service::NAME) {
            // One whose properties are wrong never starts.
            let Ok(unit) = unit_of(resource) else { continue };
            if instances::definition(&resource.group) == instances::definition(group) {
                units.of_group.insert(unit.clone());
            }
            units.all.insert(unit);
        }
        units
    }
}

/// # Errors
/// The resource names no unit.
pub fn unit_of(resource: &ResourceStatus) -> Result<String, Fault> {
    let mut properties = resource.properties.clone();
    // The others may be hidden, or of a later release.
    properties.retain(|name, _| name == "unit");
    Ok(generic_service::read(&properties).map_err(|e| Fault::of(&e))?.unit)
}

/// Those that need others come first. `resources` is called only if the service may have components.
///
/// # Errors
/// systemd does not answer, or `resources` fails.
pub fn of(
    service: &State,
    resources: impl FnOnce() -> Result<Resources, Fault>,
) -> Result<Vec<Component>, Fault> {
    if service.id == NFS_SERVER {
        return Ok(Vec::new());
    }
    let read = |name: &str| Unit::load(name)?.state();
    for name in started_with(service).filter(|name| !service.triggered_by.contains(name)) {
        if service.parts.contains(name) || !is_of_system(&read(name)?, service) {
            let Resources { all, of_group } = resources()?;
            let is_taken = |name: &str| all.contains(name) || drop_in::is_of_resource(name);
            return Search { service, of_group: &of_group, is_taken: &is_taken, read: &read }.run();
        }
    }
    Ok(Vec::new())
}

fn started_with(unit: &State) -> impl Iterator<Item = &String> {
    let all = unit.needs.iter().chain(&unit.triggers);
    all.filter(|name| TYPES.iter().any(|end| name.ends_with(end)) && !COMMON.contains(&&***name))
}

/// Whether others may need a unit, although no dependency says so. A package's unit is the system's,
/// unless it is named after the application, or is a plain server that was disabled.
fn is_of_system(unit: &State, service: &State) -> bool {
    let first_word = |unit: &State| unit.id.split(['-', '_', '@', '.']).next().map(str::to_owned);
    let is_disabled_server = unit.id.ends_with(".service")
        && unit.file_state == "disabled"
        && unit.triggered_by.is_empty()
        && !unit.is_basic;
    DAEMONS.contains(&&*unit.id)
        || unit.id.starts_with("systemd-")
        || unit.is_packaged && !is_disabled_server && first_word(unit) != first_word(service)
}

struct Search<'a> {
    service: &'a State,
    of_group: &'a BTreeSet<String>,
    is_taken: &'a dyn Fn(&str) -> bool,
    read: &'a dyn Fn(&str) -> Result<State, Fault>,
}

impl Search<'_> {
    fn run(&self) -> Result<Vec<Component>, Fault> {
        let mut own = BTreeSet::from_iter(self.service.triggered_by.iter().cloned());
        own.insert(self.service.id.clone());
        let mut found = Vec::new();
        let mut queue = VecDeque::from([self.service.clone()]);
        while let Some(above) = queue.pop_front() {
            for name in started_with(&above) {
                if own.contains(name) || (self.is_taken)(name) {
                    continue;
                }
                let state = (self.read)(name)?;
                if state.load_state != "loaded" || state.accepts {
                    continue;
                }
                let is_private = self.is_private(&state, &own)?;
                if is_private || above.parts.contains(name) {
                    own.insert(name.clone());
                    queue.push_back(state.clone());
                    found.push(Component { state, is_private });
                }
            }
        }
        Ok(found)
    }

    /// Whether every chain of units that would start this one begins in the application.
    fn is_private(&self, unit: &State, own: &BTreeSet<String>) -> Result<bool, Fault> {
        let mut seen = BTreeSet::from([unit.id.clone()]);
        let mut open = vec![unit.clone()];
        while let Some(state) = open.pop() {
            // A person or a program starts a unit that no other one does.
            let is_beginning = state.started_by.is_empty() && state.id != unit.id;
            if is_beginning || is_of_system(&state, self.service) || (self.is_taken)(&state.id) {
                return Ok(false);
            }
            for name in state.started_by {
                let is_known = own.contains(&name) || self.of_group.contains(&name);
                if !is_known && seen.insert(name.clone()) {
                    open.push((self.read)(&name)?);
                }
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The components of `shop.service`, where each pair is a dependency. `api.service` is of its group,
    /// and `db.service` of another one.
    fn found(pairs: &[(&str, &str)], change: impl Fn(&mut State)) -> String {
        let full = |name: &str| {
            if name.contains('.') { name.to_owned() } else { format!("{name}.service") }
        };
        let read = |name: &str| {
            let mut state =
                State { id: name.into(), load_state: "loaded".into(), ..State::default() };
            state.needs.extend(pairs.iter().filter(|p| full(p.0) == name).map(|p| full(p.1)));
            state.started_by.extend(pairs.iter().filter(|p| full(p.1) == name).map(|p| full(p.0)));
            change(&mut state);
            Ok(state)
        };
        let search = Search {
            service: &read("shop.service").unwrap(),
            of_group: &["shop.service".into(), "api.service".into()].into(),
            is_taken: &|name| ["shop.service", "api.service", "db.service"].contains(&name),
            read: &read,
        };
        let names = search.run().unwrap().into_iter().map(|found| found.state.id);
        Vec::from_iter(names).join(" ").replace(".service", "")
    }

    #[test]
    fn what_only_the_application_pulls_in_is_a_component() {
        for (pairs, components) in [
            (&[("shop", "w"), ("w", "x"), ("x", "w"), ("w", "srv.mount")][..], "w x"),
            (
                &[("shop", "t.target"), ("t.target", "j.timer"), ("j.timer", "j")],
                "t.target j.timer j",
            ),
            (&[("shop", "w"), ("api", "x"), ("x", "w")], "w"),
            (&[("shop", "w"), ("w", "x"), ("multi-user.target", "w")], ""),
            (&[("shop", "w"), ("shop", "x"), ("other", "x")], "w"),
            (&[("shop", "w"), ("db", "w"), ("shop", "db"), ("shop", "api")], ""),
            (&[("shop", "docker"), ("docker", "x"), ("shop", "systemd-resolved")], ""),
        ] {
            assert_eq!(found(pairs, |_| {}), components, "{pairs:?}");
        }
    }

    #[test]
    fn a_declared_part_is_one_although_it_is_enabled() {
        let pairs = [("shop", "x"), ("shop", "w"), ("w", "x"), ("multi-user.target", "w")];
        assert_eq!(found(&pairs, |unit| unit.parts = vec!["w.service".into()]), "w x");
    }

    #[test]
    fn a_package_s_unit_is_the_system_s_unless_it_is_a_namesake_or_a_disabled_server() {
        let pairs = ["shop-queue", "tunnel", "user@9", "bus", "epmd.socket"].map(|to| ("shop", to));
        let packaged = |unit: &mut State| {
            let is_static = ["shop-queue.service", "user@9.service"].contains(&&*unit.id);
            unit.file_state = if is_static { "static" } else { "disabled" }.into();
            unit.is_basic = unit.id == "bus.service";
            unit.is_packaged = true;
        };
        assert_eq!(found(&pairs, packaged), "shop-queue tunnel");
    }
}
