//! From an order to the roles that a group is to have: which parts, and with which values.

use std::collections::BTreeMap;

use wolfpack_admin::jobs::{NewRole, Storage};
use wolfpack_kinds::ip_address;
use wolfpack_types::secrets::Secret;

use super::detect::{self, Detection};
use super::file::{self, RoleFile};
use super::text::replace_address;
use super::{Instance, Values};
use crate::job::Job;

type Parameters = BTreeMap<String, Secret>;

/// A role that is to enter a group.
pub(super) struct Draft {
    pub(super) file: RoleFile,
    pub(super) part: String,
    pub(super) order: NewRole,
}

/// Those of one part, without its name.
pub(super) fn parameters_of(all: &Parameters, part: &str) -> Parameters {
    let own = all.iter().filter_map(|(key, value)| {
        let (of, name) = key.rsplit_once('.').unwrap_or(("", key));
        (of == part).then(|| (name.into(), value.clone()))
    });
    own.collect()
}

pub(super) fn check_parts(all: &Parameters, role: &Instance) -> Result<(), String> {
    all.keys()
        .filter_map(|key| key.rsplit_once('.'))
        .try_for_each(|(part, _)| role.find_part(part).map(drop))
}

impl Draft {
    /// `word` is a role or a unit, and `group` has the parameters of all parts.
    pub(super) fn part(word: &str, name: Option<&String>, group: &NewRole) -> Result<Self, String> {
        let unit =
            word.rsplit_once('.').filter(|(_, ending)| ["service", "timer"].contains(ending));
        let (stem, role) = unit.unwrap_or((word, word));
        let file = file::find(role).map_err(|why| {
            if file::all().contains_key(role) {
                why
            } else {
                format!("{why}. A unit needs its ending, such as {word}.service")
            }
        })?;
        if file.guest || !file.replicated.is_empty() {
            return Err(format!(
                "'{role}' must be the first role of its group; use 'wolfpack role create'"
            ));
        }
        let part = name.cloned().unwrap_or_else(|| {
            stem.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-")
        });
        if part.is_empty() || !part.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(format!("the name '{part}' may have only letters, digits, '-' and '_'"));
        }
        let mut parameters = parameters_of(&group.parameters, &part);
        parameters.extend(unit.map(|_| ("unit".into(), word.into())));
        Ok(Self { file, part, order: NewRole { role: role.into(), parameters, ..group.clone() } })
    }
}

/// None: a node is asked for parameters first, and then the job is opened again.
pub(super) fn expand(
    drafts: Vec<Draft>,
    nodes: &[String],
    job: &mut Job,
) -> Result<Option<Vec<Instance>>, String> {
    let asked = job.role.take();
    if let Some(draft) =
        drafts.iter().find(|draft| asked.as_ref().is_some_and(|role| role.part == draft.part))
    {
        let found = detect::finish(&draft.file, &nodes[0], job)?;
        job.detected.insert(draft.part.clone(), found);
    }
    let mut all = Vec::new();
    for Draft { file, part, mut order } in drafts {
        let found = job.detected.get(&part).cloned();
        let detection = if found.is_none() { Detection::of(&file, &order) } else { None };
        order
            .parameters
            .extend(found.into_iter().flatten().map(|(name, value)| (name, value.into())));
        let role = file.expand(&order, nodes.to_vec(), &part)?;
        if let Some(detection) = detection {
            detection.begin(&nodes[0], job);
            job.role = Some(role);
            return Ok(None);
        }
        all.push(role);
    }
    Ok(Some(all))
}

impl Instance {
    pub(super) fn value(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// With its prefix length.
    pub(super) fn address(&self) -> String {
        if self.lacks_address() {
            return ip_address::NONE.into();
        }
        self.value("subnet")
            .split_once('/')
            .map(|(_, prefix)| format!("{}/{prefix}", self.value("address")))
            .unwrap_or_default()
    }

    /// As today's file makes it for another value of the parameter `version`.
    pub(crate) fn with_version(&self, version: u32) -> Result<Self, String> {
        self.again(&self.address(), None, [("version".into(), version.to_string().into())].into())
    }

    /// As today's file makes it, with its parts as they are. Values that name the address follow it.
    pub(super) fn again(
        &self,
        address: &str,
        storage: Option<Storage>,
        changed: Parameters,
    ) -> Result<Self, String> {
        let file = file::find(&self.role)?;
        let [ip, host, subnet] = file.addresses(address)?;
        let subnet =
            if super::front::has_clients(&subnet) { subnet } else { self.value("subnet").into() };
        let follow = |value: &str| {
            let value = replace_address(value, self.value("subnet"), &subnet);
            let value =
                replace_address(&value, &format!("//{}", self.value("host")), &format!("//{host}"));
            replace_address(&value, self.value("address"), &ip)
        };
        let kept: Values = self
            .values
            .iter()
            .filter(|(name, value)| {
                file.parameter.contains_key(name.as_str())
                    && !self.is_former_default(&file, name, value)
            })
            .map(|(name, value)| (name.clone(), follow(value)))
            .chain(self.front.clone())
            .collect();
        let parameters =
            kept.into_iter().map(|(name, value)| (name, value.into())).chain(changed).collect();
        let order = NewRole {
            role: self.role.clone(),
            group: self.name.clone(),
            address: address.into(),
            storage,
            parameters,
            ..NewRole::default()
        };
        let fresh = file.expand(&order, vec![self.value("source").into()], &self.part)?;
        let Self { group_id, nodes, parts, found, is_closed, .. } = self.clone();
        Ok(Self { group_id, nodes, parts, found, is_closed, ..fresh })
    }
}
