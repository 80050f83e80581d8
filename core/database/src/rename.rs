//! Renames existing objects and changes their dependencies.

use wolfpack_admin::scope::Scope;
use wolfpack_types::ResourceId;
use wolfpack_types::objects::{Resource, ResourceState};
use wolfpack_types::tree::{Precondition, Transaction, TreeOp};
use wolfpack_types::update::{Object, Refusal, Update};

use super::apply::Touched;
use super::check::invalid;
use super::{Database, circle};

impl Database {
    /// Structure: the object is there, and its new name free.
    pub(super) fn possible_name(&self, object: Object, name: &str) -> Result<(), Refusal> {
        let (what, taken) = match object {
            Object::Group(id) => {
                self.group(id)?;
                ("group", self.index.group(name).is_some())
            }
            Object::Resource(id) => {
                self.resource(id)?;
                ("resource", self.index.resource(name).is_some())
            }
            Object::Node(_) | Object::Cluster => {
                return Err(invalid("only groups and resources can be renamed"));
            }
        };
        if taken {
            return Err(Refusal::Exists { what: what.into(), name: name.into() });
        }
        Ok(())
    }

    /// What runs may be known to the machine by its old name: devices, sockets, the state of agents.
    pub(super) fn check_name_unused(&self, object: Object) -> Result<(), Refusal> {
        let runs =
            |r: &&Resource| !matches!(r.state, ResourceState::Offline | ResourceState::Failed);
        let user = match object {
            Object::Resource(id) => self.resources.get(&id).filter(runs),
            // Applications find the disks of their group by its name.
            Object::Group(id) => {
                let mut all = self.resources_in(id);
                all.find(|r| self.has_disk(r) && runs(r))
            }
            Object::Node(_) | Object::Cluster => None,
        };
        match user {
            None => Ok(()),
            Some(r) => Err(Refusal::State(format!(
                "resource '{}' is {} under its current name; take it offline first",
                r.name, r.state
            ))),
        }
    }

    /// The update that renames a resource. Its own key moves along, if one transaction can do that.
    pub fn resource_rename(&self, resource: &Resource, name: &str) -> Update {
        let rename = Update::Rename { object: Object::Resource(resource.id), name: name.into() };
        let [from, to] = [resource.name.as_str(), name].map(|name| Scope::new(name, "").key);
        let mut moving = Transaction::default();
        for path in std::iter::once(&from).chain(self.tree.paths_below(&from)) {
            let Some(found) = self.tree.get(path) else { return rename };
            let key = path.replacen(&from, &to, 1);
            let unchanged = Precondition::Unchanged { key: path.clone(), since: found.changed };
            moving.preconditions.push(unchanged);
            moving.ops.extend(found.values.iter().map(|(name, stored)| TreeOp::SetValue {
                key: key.clone(),
                name: name.clone(),
                value: stored.value.clone(),
            }));
            moving.ops.push(TreeOp::CreateKey { key });
        }
        let above = super::tree::parent(&from).filter(|above| {
            self.tree.subkeys(above).len() == 1
                && self.tree.get(above).is_some_and(|key| key.values.is_empty())
        });
        moving.ops.push(TreeOp::DeleteKey { key: above.unwrap_or(&from).into(), subkeys: true });
        if moving.check_bounds().is_err() {
            return rename;
        }
        Update::Batch(vec![rename, Update::Tree(moving)])
    }

    pub(super) fn rename(&mut self, object: Object, name: &str, touched: &mut Touched) {
        match object {
            Object::Group(id) => {
                if let Some(group) = self.groups.get_mut(&id) {
                    group.name = name.into();
                    touched.group(id);
                }
            }
            Object::Resource(id) => {
                if let Some(resource) = self.resources.get_mut(&id) {
                    resource.name = name.into();
                    touched.resource(id);
                }
            }
            Object::Node(_) | Object::Cluster => {}
        }
    }

    /// What a resource depends on, by name; alternatives as `a|b`.
    pub fn dependencies(&self, resource: &Resource) -> Vec<String> {
        let name = |id: &ResourceId| self.resources.get(id).map(|r| r.name.clone());
        let alternative = |id: &&ResourceId| resource.any_of.iter().any(|set| set.contains(id));
        let alone = resource.depends_on.iter().filter(|id| !alternative(id)).filter_map(name);
        let sets = resource.any_of.iter();
        let sets = sets.map(|set| set.iter().filter_map(name).collect::<Vec<_>>().join("|"));
        alone.chain(sets).collect()
    }

    /// Other dependencies of a resource that exists, as [`Database::dependencies`] writes them.
    pub(super) fn set_dependencies(&self, r: &mut Resource, value: &str) -> Result<(), String> {
        let mut all = Vec::new();
        let mut any_of = Vec::new();
        for item in value.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let set = item.split('|').map(|name| self.dependency(r, name.trim()));
            let set = set.collect::<Result<Vec<_>, _>>()?;
            for id in &set {
                if all.contains(id) {
                    return Err("a resource is listed twice".into());
                }
                all.push(*id);
            }
            if set.len() > 1 {
                any_of.push(set);
            }
        }
        (r.depends_on, r.any_of) = (all, any_of);
        match self.cycle(r) {
            Some(way) => Err(format!("that is a cycle: {way}")),
            None => Ok(()),
        }
    }

    fn dependency(&self, of: &Resource, name: &str) -> Result<ResourceId, String> {
        let on = self.resource_by_name(name).map_err(|e| e.to_string())?;
        if on.group != of.group {
            return Err(format!("resource '{name}' is in another group"));
        }
        Ok(on.id)
    }

    /// A way from what this one depends on back to itself, in words.
    fn cycle(&self, resource: &Resource) -> Option<String> {
        let needs = |id| self.resources.get(&id).into_iter().flat_map(|r| &r.depends_on).copied();
        let first = resource.depends_on.iter().copied();
        let way = circle::find(resource.id, first, needs, |id| self.index.dependents(id))?;
        let name = |id| self.resources.get(&id).map_or_else(|| id.to_string(), |r| r.name.clone());
        Some(circle::words(&resource.name, way.into_iter().map(name), "needs"))
    }

    /// Other dependencies never stop what runs: one that is not there would.
    pub(super) fn check_goes_on(&self, changed: &Resource) -> Result<(), Refusal> {
        let now = self.resource(changed.id)?;
        let same = (&now.depends_on, &now.any_of) == (&changed.depends_on, &changed.any_of);
        let runs = matches!(now.state, ResourceState::Online | ResourceState::OnlinePending);
        let online = |id| self.resources.get(&id).is_some_and(|r| r.state == ResourceState::Online);
        if same || !runs || changed.is_supported(online) {
            return Ok(());
        }
        Err(Refusal::State(format!(
            "resource '{}' is {} and would have to stop: first bring its new dependencies online, \
             or take it offline",
            now.name, now.state
        )))
    }
}
