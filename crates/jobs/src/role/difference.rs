//! What distinguishes two states of a group's roles: in words, and as requests. A setting that both have
//! alike is not touched, so what an administrator has changed by hand stays.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::files;
use wolfpack_kinds::ip_address::ANNOUNCE;
use wolfpack_kinds::redaction::Secrets;

use super::expand::START_GUARD;
use super::{DEPENDS_ON, Instance, Values, set};

#[derive(Default)]
pub(super) struct Difference {
    pub(super) lines: Vec<String>,
    pub(super) forward: Vec<Request>,
    pub(super) backward: Vec<Request>,
    /// The resources that are changed or deleted.
    pub(super) touched: BTreeSet<String>,
}

fn settings(whole: &Instance) -> BTreeMap<String, Values> {
    let mut all = BTreeMap::from([
        (
            whole.resource("address"),
            Values::from([
                ("address".into(), whole.address()),
                (ANNOUNCE.into(), whole.front_value(ANNOUNCE).into()),
            ]),
        ),
        (
            whole.resource("data"),
            Values::from([("mount_options".into(), whole.mount_options.clone())]),
        ),
    ]);
    for request in &whole.requests {
        match request.clone() {
            Request::ResourceCreate { resource, mut properties, depends_on, .. } => {
                properties.insert(DEPENDS_ON.into(), depends_on.join(","));
                all.insert(resource, properties);
            }
            Request::ResourceSet { resource, set, .. } => {
                all.entry(resource).or_default().extend(set)
            }
            _ => {}
        }
    }
    all
}

fn present(s: &ClusterStatus, resource: &str, key: &str) -> Option<String> {
    let r = s.resources.iter().find(|r| r.name == resource)?;
    Some(if key == DEPENDS_ON {
        r.depends_on.join(",")
    } else {
        r.properties.get(key).or_else(|| r.policy.get(key)).cloned().unwrap_or_default()
    })
}

/// What creates, and what deletes, the resources that `other` lacks.
fn only_of(s: &ClusterStatus, whole: &Instance, other: &Instance) -> (Vec<Request>, Vec<Request>) {
    let mut names = whole.resources();
    let mut creation = whole.requests.clone();
    names.retain(|name| !other.resources().contains(name));
    creation.retain_mut(|request| match request {
        Request::ResourceCreate { resource, group, properties, .. } => {
            group.clone_from(whole.group_name(s));
            s.resources
                .iter()
                .filter(|r| r.name == *resource)
                .for_each(|r| properties.clone_from(&r.properties));
            names.contains(resource)
        }
        Request::ResourceSet { resource, .. } => names.contains(resource),
        _ => false,
    });
    let deleted =
        names.iter().map(|name| Request::ResourceDelete { resource: name.clone(), force: false });
    (creation, names.iter().map(|name| set(name, DEPENDS_ON, "")).chain(deleted).collect())
}

impl Difference {
    pub(super) fn between(s: &ClusterStatus, former: &Instance, role: &Instance) -> Self {
        let old = former.whole();
        let new = role.whole();
        let (forward, undo) = only_of(s, &new, &old);
        let (backward, deletion) = only_of(s, &old, &new);
        let mut all = Self { forward, backward, ..Self::default() };
        all.describe(former, role);
        let after = settings(&new);
        for (resource, before) in settings(&old) {
            let Some(after) = after.get(&resource) else {
                all.touched.insert(resource);
                continue;
            };
            for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
                let [was, is] = [&before, after].map(|all| all.get(key).map_or("", String::as_str));
                if was != is {
                    all.set(s, &resource, key, (was, is));
                }
            }
        }
        for (path, _) in new
            .files
            .iter()
            .filter(|(path, text)| old.files.get(*path).is_some_and(|was| was != *text))
        {
            all.lines.push(format!("~ file {path}"));
            all.touched.extend(
                role.members()
                    .filter(|role| role.files.contains_key(path) && !path.ends_with(START_GUARD))
                    .flat_map(|role| role.alone().resources()),
            );
        }
        all.list_of_files(s, &old, &new);
        all.forward.extend(deletion);
        all.backward.extend(undo);
        let mut secrets = Secrets::default();
        former
            .members()
            .chain(role.members())
            .flat_map(|role| &role.values)
            .for_each(|(name, value)| secrets.add_parameter(name, value));
        all.lines.iter_mut().for_each(|line| *line = secrets.hide(line));
        all
    }

    /// Keeps the paths that were added by hand. Nothing is restarted for this.
    fn list_of_files(&mut self, s: &ClusterStatus, old: &Instance, new: &Instance) {
        let [was, is] = [old, new].map(Instance::list_of_files);
        let Some(group) = new.group(s) else { return };
        if was == is {
            return;
        }
        let now = group.policy.get(files::PATHS).cloned().unwrap_or_default();
        let by_hand = files::items(&now).filter(|path| files::items(&was).all(|own| own != *path));
        let value = files::list(files::items(&is).chain(by_hand));
        let set = |list| Request::GroupSet {
            group: group.name.clone(),
            set: [(files::PATHS.into(), list)].into(),
            expect: Values::new(),
        };
        self.lines.push(format!("~ group {}: files '{now}' -> '{value}'", group.name));
        self.forward.push(set(value));
        self.backward.push(set(now));
    }

    /// Lists keep the items that were added by hand.
    pub(super) fn set(
        &mut self,
        s: &ClusterStatus,
        resource: &str,
        key: &str,
        (was, is): (&str, &str),
    ) {
        let Some(now) = present(s, resource, key) else { return };
        let between = match key {
            DEPENDS_ON | "mount_options" => Some(","),
            super::CHECKPOINTS => Some(";"),
            _ => None,
        };
        let value = between.map_or_else(
            || is.into(),
            |between| {
                let by_hand = now.split(between).filter(|item| {
                    was.split(between).chain(is.split(between)).all(|known| known != *item)
                });
                Vec::from_iter(is.split(between).chain(by_hand).filter(|item| !item.is_empty()))
                    .join(between)
            },
        );
        self.touched.insert(resource.into());
        if value != now {
            self.lines.push(format!("~ resource {resource}: {key} '{now}' -> '{value}'"));
            self.forward.push(set(resource, key, &value));
            self.backward.push(set(resource, key, &now));
        }
    }

    fn describe(&mut self, former: &Instance, role: &Instance) {
        for new in role.members() {
            let Some(old) = former.members().find(|old| old.part == new.part) else { continue };
            let dot = if new.part.is_empty() { "" } else { "." };
            let changed = new.values.iter().filter(|(name, value)| {
                !["address", "host", "subnet"].contains(&name.as_str())
                    && old.values.get(*name).is_some_and(|was| was != *value)
            });
            self.lines.extend(changed.map(|(name, value)| {
                let note = if new.has_configured(name) && !old.is_replaced_by(new) {
                    "; edit the application's configuration for that yourself"
                } else {
                    ""
                };
                format!("~ {}{dot}{name} '{}' -> '{value}'{note}", new.part, old.value(name))
            }));
        }
        let things = |role: &Instance| {
            let Instance { nodes, data, files, .. } = role.whole();
            let parts = Vec::from_iter(role.parts.iter().map(|role| role.part.clone()));
            let all = [
                ("part", parts),
                ("node", nodes),
                ("resource", role.resources()),
                ("directory", data),
                ("file", files.into_keys().collect()),
            ];
            Vec::from_iter(all.into_iter().flat_map(|(kind, names)| {
                names.into_iter().map(move |name| format!("{kind} {name}"))
            }))
        };
        let old = things(former);
        let new = things(role);
        for (mark, these, those) in [('+', &new, &old), ('-', &old, &new)] {
            self.lines.extend(
                these
                    .iter()
                    .filter(|thing| !those.contains(thing))
                    .map(|thing| format!("{mark} {thing}")),
            );
        }
    }
}
