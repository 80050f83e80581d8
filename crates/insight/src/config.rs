//! Declarative configuration: compares a text of groups and resources with the cluster, and applies
//! it as one update, or in parts if it is too large for one.
//!
//! Objects that the text does not name are kept unless their deletion is requested. Every change
//! carries the value that was read, so one of two administrators who work concurrently gets a
//! conflict.

mod left;
mod order;
mod parts;
mod since;

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, Reply, Request, ResourceStatus};
use wolfpack_client::ClientError;
use wolfpack_kinds as kinds;
use wolfpack_kinds::values;
use wolfpack_types::secrets;

use crate::Service;
use crate::declared::{self, Declared, IDENTITY, Object, RESOURCE, Wrong};
use crate::source::refusal;
pub use left::Left;
use since::Head;

type Pairs = BTreeMap<String, String>;

/// One change, why it is made, and the line that asks for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub request: Request,
    pub line: usize,
    /// One line for each value: what is, and what is to be.
    pub words: Vec<String>,
}

impl Step {
    /// It changes what is there already.
    fn expects(&self) -> bool {
        matches!(&self.request, Request::GroupSet { expect, .. } | Request::ResourceSet { expect, .. }
            if !expect.is_empty())
    }
}

/// The configuration of a cluster as a text. `name`: any number, by which the cluster knows the text again
/// ([`wolfpack_types::tree::NOTES_KEY`]).
///
/// # Errors
/// Who asks may not see all of it: what is missing in a text is taken away by it.
pub fn export(status: &ClusterStatus, name: u32) -> Result<String, ClientError> {
    if let Some(resource) = status.resources.iter().find(|r| wolfpack_admin::hiding::is_hidden(r)) {
        let what = format!("this user may not see all properties of resource '{}'", resource.name);
        return Err(refusal(
            ErrorKind::Invalid,
            what,
            "export the configuration as an administrator",
        ));
    }
    Ok(Head::new(status.commit_seq, name).line() + &declared::export(status))
}

/// Why a text is not applied, or not all of it.
#[derive(Debug)]
pub enum Stopped {
    /// All that is wrong with it, by line. Nothing was changed.
    Mistakes(Vec<Wrong>),
    /// The service does not answer, or the text as a whole is refused. Nothing was changed.
    Refused(ClientError),
    /// The first of several parts are made, the others are not.
    Halfway { made: usize, of: usize, why: ClientError },
}

impl From<ClientError> for Stopped {
    fn from(error: ClientError) -> Self {
        Self::Refused(error)
    }
}

/// What a text would change.
#[derive(Clone, Debug)]
pub struct Plan {
    pub declared: Declared,
    /// In an order in which they can be made.
    pub steps: Vec<Step>,
    /// What others have set since the text was exported and it would take back, by line: to be asked about first.
    pub taken_back: Vec<Wrong>,
    /// What it does not name, unless that is to be deleted.
    pub left: Left,
    /// By which the cluster knows the text.
    name: Option<String>,
}

impl Plan {
    /// Compares a text with the cluster. `delete`: what it does not name is to go.
    ///
    /// # Errors
    /// Mistakes of the text, or a service that does not answer.
    pub fn new(service: &Service, text: &str, delete: bool) -> Result<Self, Stopped> {
        let head = Head::read(text);
        let declared = declared::parse(text).map_err(Stopped::Mistakes)?;
        let status = service.status()?;
        let steps = steps(&status, &declared, delete).map_err(Stopped::Mistakes)?;
        parts::check_size(&status, &steps)?;
        let taken_back = match &head {
            Some(head) if steps.iter().any(Step::expects) => {
                since::conflicts(head, &since::notes(service)?, &status, &declared, &steps)
            }
            _ => Vec::new(),
        };
        let left = if delete { Left::default() } else { Left::of(&status, &declared) };
        Ok(Self { declared, steps, taken_back, left, name: head.map(|head| head.text) })
    }

    /// So many updates make it so.
    #[must_use]
    pub fn parts(&self) -> usize {
        parts::divide(&self.steps).len()
    }

    /// Makes it so; or, on trial, has the service say whether it could. `told` hears how many changes are made after
    /// each of several parts, with the number of the part and of all.
    ///
    /// # Errors
    /// Changes that cannot be made, or a service that does not answer.
    pub fn carry_out(
        &self,
        service: &Service,
        dry_run: bool,
        mut told: impl FnMut(usize, usize, usize),
    ) -> Result<(), Stopped> {
        if self.steps.is_empty() {
            return Ok(());
        }
        let request = |steps: &[Step], dry_run| Request::ConfigApply {
            changes: steps.iter().map(|s| s.request.clone()).collect(),
            dry_run,
            text: self.name.clone(),
        };
        let parts = parts::divide(&self.steps);
        // What is carried out in parts is looked at whole before.
        let whole = parts.len() == 1;
        if let Reply::Mistakes { mistakes } =
            service.ask(&request(&self.steps, dry_run || !whole))?
        {
            let line = |index: usize| self.steps.get(index).map_or(0, |s| s.line);
            let wrong = mistakes.iter().map(|m| (line(m.index), m.error.to_string()));
            return Err(Stopped::Mistakes(wrong.collect()));
        }
        if dry_run || whole {
            return Ok(());
        }
        for (part, number) in parts.iter().zip(1..) {
            let stopped = |why| Stopped::Halfway { made: part.start, of: self.steps.len(), why };
            match service.ask(&request(&self.steps[part.clone()], false)) {
                // Looked at before, so somebody else has changed something meanwhile.
                Ok(Reply::Mistakes { mistakes }) => {
                    let first = mistakes.first().map(|m| m.error.to_string()).unwrap_or_default();
                    return Err(stopped(refusal(ErrorKind::Invalid, first, "")));
                }
                Ok(_) => {}
                Err(e) => return Err(stopped(e)),
            }
            told(part.end, number, parts.len());
        }
        Ok(())
    }
}

/// What has to be done, in an order in which it can be: new groups, their properties, new resources after
/// those that they depend on, their properties, deletions.
fn steps(s: &ClusterStatus, wanted: &Declared, delete: bool) -> Result<Vec<Step>, Vec<Wrong>> {
    let mut steps = Vec::new();
    let mut wrong = Vec::new();
    let groups: BTreeMap<&str, &Pairs> =
        s.groups.iter().map(|g| (g.name.as_str(), &g.policy)).collect();
    for (name, object) in
        wanted.groups.iter().filter(|(name, _)| !groups.contains_key(name.as_str()))
    {
        let request = Request::GroupCreate {
            group: name.clone(),
            preferred: Vec::new(),
            every: object.get("every").map(|nodes| values::policy("every", nodes)),
        };
        steps.push(Step { request, line: object.line, words: vec![format!("+ group '{name}'")] });
    }
    for (name, object) in &wanted.groups {
        let none = Pairs::new();
        let is = groups.get(name.as_str()).copied().unwrap_or(&none);
        let what = format!("group '{name}'");
        let set = |set, expect| Request::GroupSet { group: name.clone(), set, expect };
        steps.extend(changed(&what, &as_stored(object, None), is, |_| Some(false), set));
    }
    let resources: BTreeMap<&str, &ResourceStatus> =
        s.resources.iter().map(|r| (r.name.as_str(), r)).collect();
    let new = wanted.resources.iter().map(|(name, object)| (name.as_str(), object));
    let new = new.filter(|(name, _)| !resources.contains_key(name)).collect();
    steps.extend(creations(&new));
    for (name, object) in &wanted.resources {
        let what = format!("resource '{name}'");
        let set = |set, expect| Request::ResourceSet { resource: name.clone(), set, expect };
        let Some(is) = resources.get(name.as_str()) else {
            let common = |key: &str| RESOURCE.contains(&key).then_some(false);
            steps.extend(changed(&what, object, &Pairs::new(), common, set));
            continue;
        };
        let identity = [("group", &is.group), ("type", &is.kind)];
        for (key, is) in identity {
            if let Some(field) = object.fields.get(key).filter(|f| f.value != *is) {
                let how = match key {
                    "group" => "use 'wolfpack resource move' first",
                    _ => "delete it and create it again",
                };
                let why = format!("{what} has {key} '{is}', which cannot be changed here: {how}");
                wrong.push((field.line, why));
            }
        }
        let mut object = as_stored(object, Some(is));
        // A property of its type that the file does not name any more has its default again.
        for key in is.properties.keys() {
            let gone = declared::Field { value: String::new(), line: object.line };
            object.fields.entry(key.clone()).or_insert(gone);
        }
        let mut all: Pairs =
            is.properties.iter().chain(&is.policy).map(|(k, v)| (k.clone(), v.clone())).collect();
        all.insert("depends_on".into(), is.depends_on.join(","));
        let own = |key: &str| {
            let private = key != "depends_on" && !RESOURCE.contains(&key);
            let secret = private && wolfpack_kinds::redaction::is_secret_property(&is.kind, key);
            identity.iter().all(|(of_it, _)| *of_it != key).then_some(secret)
        };
        steps.extend(changed(&what, &object, &all, own, set));
    }
    if delete {
        steps.extend(deletions(s, wanted));
    }
    if wrong.is_empty() { Ok(steps) } else { Err(wrong) }
}

/// With its values as the cluster would store them, so that `PREVENT` or `5s` is no change.
fn as_stored(object: &Object, resource: Option<&ResourceStatus>) -> Object {
    let schema = resource.and_then(|r| kinds::built_in(&r.kind));
    let mut object = object.clone();
    for (key, field) in &mut object.fields {
        if resource.is_none() || RESOURCE.contains(&key.as_str()) {
            field.value = values::policy(key, &field.value);
        } else if let Some(known) =
            schema.and_then(|s| s.properties.iter().find(|p| p.name == *key))
            && resource.and_then(|r| r.properties.get(key)) != Some(&field.value)
        {
            field.value = values::property(key, &known.value, &field.value);
        }
    }
    object
}

/// The properties that are others than now. `is_secret` gives none for a key that is no property.
fn changed(
    what: &str,
    object: &Object,
    is: &Pairs,
    is_secret: impl Fn(&str) -> Option<bool>,
    request: impl FnOnce(Pairs, Pairs) -> Request,
) -> Option<Step> {
    let mut set = Pairs::new();
    let mut expect = Pairs::new();
    let mut words = Vec::new();
    let mut line = 0;
    for (key, field) in &object.fields {
        let Some(is_secret) = is_secret(key) else { continue };
        let now = is.get(key).map_or("", String::as_str);
        if now == field.value {
            continue;
        }
        set.insert(key.clone(), field.value.clone());
        // What is made by the same update has its defaults, which nobody asked for.
        if !is.is_empty() {
            expect.insert(key.clone(), now.to_owned());
        }
        // These words end up in the logs of Ansible and of pipelines.
        words.push(if is_secret {
            format!("~ {what}: {key} = {}", secrets::HIDDEN)
        } else {
            format!("~ {what}: {key} = '{}' (now '{now}')", field.value)
        });
        line = if line == 0 { field.line } else { line };
    }
    (!set.is_empty()).then(|| Step { request: request(set, expect), line, words })
}

/// New resources, each after those that it depends on.
fn creations(new: &BTreeMap<&str, &Object>) -> Vec<Step> {
    fn needs(object: &Object) -> Vec<&str> {
        object.get("depends_on").unwrap_or_default().split([',', '|']).map(str::trim).collect()
    }
    let needs = new.iter().map(|(&name, object)| (name, needs(object))).collect();
    let ordered = order::after_needs(&needs);
    ordered.filter_map(|name| Some(creation(name, new.get(name)?))).collect()
}

fn creation(name: &str, object: &Object) -> Step {
    let text = |key: &str| object.get(key).unwrap_or_default().to_owned();
    let own =
        |key: &&String| !IDENTITY.contains(&key.as_str()) && !RESOURCE.contains(&key.as_str());
    let properties = object.fields.iter().filter(|(key, _)| own(key));
    let request = Request::ResourceCreate {
        resource: name.to_owned(),
        group: text("group"),
        kind: text("type"),
        properties: properties.map(|(key, field)| (key.clone(), field.value.clone())).collect(),
        depends_on: text("depends_on")
            .split(',')
            .filter(|d| !d.is_empty())
            .map(Into::into)
            .collect(),
    };
    let words = vec![format!("+ resource '{name}' in group '{}'", text("group"))];
    Step { request, line: object.line, words }
}

/// What the file does not name: resources before what they depend on, then groups.
fn deletions(s: &ClusterStatus, wanted: &Declared) -> Vec<Step> {
    let gone = s.resources.iter().filter(|r| !wanted.resources.contains_key(&r.name));
    let mut needed_by: BTreeMap<&str, Vec<&str>> =
        gone.clone().map(|r| (r.name.as_str(), Vec::new())).collect();
    for r in gone {
        for on in r.depends_on.iter().flat_map(|set| set.split('|')) {
            needed_by.entry(on).and_modify(|all| all.push(&r.name));
        }
    }
    let resources = order::after_needs(&needed_by).map(|name| Step {
        request: Request::ResourceDelete { resource: name.to_owned(), force: false },
        line: 0,
        words: vec![format!("- resource '{name}'")],
    });
    let mut steps: Vec<Step> = resources.collect();
    let groups = s.groups.iter().filter(|g| !wanted.groups.contains_key(&g.name));
    steps.extend(groups.map(|g| Step {
        request: Request::GroupDelete { group: g.name.clone() },
        line: 0,
        words: vec![format!("- group '{}'", g.name)],
    }));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::status;

    fn present() -> ClusterStatus {
        let mut s = status();
        s.groups[0].policy = BTreeMap::from([("priority".into(), "2000".into())]);
        s.resources[0].policy = BTreeMap::from([("weight".into(), "0".into())]);
        s
    }

    fn words(text: &str, delete: bool) -> Vec<String> {
        let wanted = declared::parse(text).unwrap();
        let steps = steps(&present(), &wanted, delete).unwrap();
        steps.into_iter().flat_map(|s| s.words).collect()
    }

    #[test]
    fn who_does_not_see_all_cannot_export() {
        let mut s = present();
        assert!(export(&s, 7).unwrap().starts_with("# As of change 7 (text 00000007)"));
        s.resources[0].properties.insert("password".into(), secrets::HIDDEN.into());
        assert!(export(&s, 7).unwrap_err().to_string().contains("resource 'ip'"));
    }

    #[test]
    fn the_own_export_changes_nothing() {
        assert!(words(&declared::export(&present()), true).is_empty());
    }

    #[test]
    fn changes_come_in_an_order_in_which_they_can_be_made() {
        let text = "\
[group.web]
priority = 7
[group.db]
[resource.app]
group = 'db'
type = 'generic-application'
depends_on = ['disk']
command = '/bin/app'
weight = 3
[resource.disk]
group = 'db'
type = 'physical-disk'
[resource.ip]
group = 'web'
type = 'ip-address'
";
        let expected = [
            "+ group 'db'",
            "~ group 'web': priority = '7' (now '2000')",
            "+ resource 'disk' in group 'db'",
            "+ resource 'app' in group 'db'",
            "~ resource 'app': weight = '3' (now '')",
            "~ resource 'ip': address = '' (now '10.0.0.5/24')",
        ];
        assert_eq!(words(text, false), expected);
        assert_eq!(words("[group.web]", true), ["- resource 'ip'"]);
    }

    #[test]
    fn what_a_resource_is_cannot_be_changed_and_the_line_says_where() {
        let text = "[resource.ip]\ngroup = 'db'\ntype = 'ip-address'\n";
        let wrong = steps(&present(), &declared::parse(text).unwrap(), false).unwrap_err();
        assert_eq!(wrong.len(), 1);
        assert!(wrong[0].0 == 2 && wrong[0].1.contains("group 'web'"), "{wrong:?}");
    }
}
