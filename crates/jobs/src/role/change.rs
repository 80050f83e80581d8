//! The plan that takes a group from one state of its roles to another: `role add`, `role set`, and the
//! removal of a part.

use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::jobs::{ExistingData, NewRole, Order};

use super::difference::Difference;
use super::draft::{self, Draft};
use super::fitness::number;
use super::moving::Moving;
use super::parts::{are_nested, reconfigured};
use super::{Instance, SERVERS, Values, check_members, disk, everywhere, is_member};
use crate::goal::Goal;
use crate::job::{Action, Duty, Job, Step};
use crate::machine::{Chore, Script};
use crate::rehearsal::Occasion;

/// Has the files with the containers' variables.
const VARIABLES: &str = "/etc/wolfpack/containers/";

/// The role with the nodes that its group has now. `s` must have the policies.
pub(super) fn as_it_is(s: &ClusterStatus, role: &Instance) -> Result<Instance, String> {
    let name = role.group_name(s);
    if role.is_guest {
        return Err(format!("group '{name}' is a guest; 'wolfpack resource set' changes it"));
    }
    let group = role.group(s).ok_or_else(|| {
        format!("group '{name}' was deleted; 'wolfpack role remove {name}' cleans up")
    })?;
    let mut given = ["address"].into_iter().chain(role.whole().has_disk().then_some("data"));
    if let Some(missing) = given.find(|name| role.given(s, name).is_none()) {
        return Err(format!(
            "resource '{}' was renamed or deleted; the role needs it under that name",
            role.resource(missing)
        ));
    }
    let nodes = role.owners(s);
    if group.owner.is_none() || nodes.first() != group.owner.as_ref() || group.moving_to.is_some() {
        return Err(format!(
            "group '{name}' is moving, or has no owner; see 'wolfpack why group {name}'"
        ));
    }
    Ok(Instance { nodes, ..role.clone() })
}

/// After each detection it is called again.
pub(crate) fn open(
    s: &ClusterStatus,
    roles: &[Instance],
    group: &str,
    job: &mut Job,
) -> Result<(), String> {
    let former = as_it_is(s, super::find(s, roles, group)?)?;
    let wish = super::wish(&job.asked.order).unwrap_or_default();
    let nodes = nodes(s, &former, &wish)?;
    let present = disk::present(s, &former);
    if present.is_some() && wish.storage.is_some() {
        return Err(format!("group '{group}' has its disk; 'wolfpack disk' changes that"));
    }
    let address = Some(&wish.address)
        .filter(|address| !address.is_empty())
        .or_else(|| former.given(s, "address")?.properties.get("address"));
    let storage = present.clone().or_else(|| wish.storage.clone());
    let mut order = NewRole {
        group: former.name.clone(),
        address: address.cloned().unwrap_or_default(),
        storage,
        ..wish.clone()
    };
    let mut drafts = wish
        .with
        .iter()
        .map(|word| Draft::part(word, None, &order))
        .collect::<Result<Vec<_>, _>>()?;
    if let Order::RoleAdd { part, .. } = &job.asked.order {
        let mut draft = Draft::part(&part.role, part.name.as_ref(), &order)?;
        draft.order.parameters.extend(draft::parameters_of(&order.parameters, ""));
        order.parameters.retain(|name, _| name.contains('.'));
        drafts.insert(0, draft);
    }
    let Some(new) = draft::expand(drafts, &nodes, job)? else { return Ok(()) };
    // An order without any change brings all parts up to today's files.
    let renews_all = wish == NewRole { group: group.into(), ..NewRole::default() }
        || order.address != former.address()
        || wish.storage.is_some();
    let again = |role: &Instance| match draft::parameters_of(&order.parameters, &role.part) {
        changed if changed.is_empty() && !renews_all => Ok(role.clone()),
        changed => {
            let new = role.again(&order.address, order.storage.clone(), changed.clone())?;
            if !changed.contains_key("options") {
                check_variables(role, &new)?;
            }
            changed.keys().try_for_each(|name| check_effect(role, &new, name)).map(|()| new)
        }
    };
    let mut role = again(&former)?;
    role.parts = former
        .parts
        .iter()
        .map(again)
        .chain(new.into_iter().map(Ok))
        .collect::<Result<_, String>>()?;
    role.nodes = nodes;
    let mut role = role.fit(&order, Some(&former))?;
    role.found.ignored.extend(wish.ignore.clone());
    draft::check_parts(&order.parameters, &role)?;
    role.check_room(s, roles, Some(&former))?;
    if present.is_none() {
        disk::check(s, &role.whole(), &wish)
    } else {
        disk::check_paths(&role.whole())
    }?;
    check(s, &former, &role)?;
    job.steps.extend(role.inspection());
    (job.role, job.former) = (Some(role), Some(former));
    Ok(())
}

/// The owner first.
fn nodes(s: &ClusterStatus, former: &Instance, wish: &NewRole) -> Result<Vec<String>, String> {
    let owner = &former.nodes[0];
    let group = &wish.group;
    let mut all = if wish.nodes.is_empty() { former.nodes.clone() } else { wish.nodes.clone() };
    all.sort_by_key(|node| (node != owner, node.clone()));
    all.dedup();
    check_members(s, &all)?;
    if let Some(other) = wish.from.iter().chain(&all[..1]).find(|node| *node != owner) {
        return Err(format!(
            "group '{group}' is on node {owner}; first run 'wolfpack group move {group} --to {other}'"
        ));
    }
    for mirror in s
        .mirrors
        .iter()
        .filter(|m| m.group.as_ref() == Some(group) || Some(&m.name) == disk::name(wish))
    {
        if let Some(node) =
            all.iter().find(|node| mirror.copies.iter().all(|copy| copy.node != **node))
        {
            return Err(format!(
                "node '{node}' has no copy of the mirror; see 'wolfpack disk replace {} --help'",
                mirror.name
            ));
        }
    }
    Ok(all)
}

/// Up to 0.4.0, `%%` in a container's variable meant `%`. A password must not change unasked.
fn check_variables(old: &Instance, new: &Instance) -> Result<(), String> {
    let mut files = old.files.iter().filter(|(path, _)| path.starts_with(VARIABLES));
    let is_changed = files.any(|(path, was)| new.files.get(path).is_some_and(|is| is != was));
    if is_changed && old.value("options") == new.value("options") {
        return Err(format!(
            "the values of -e are now taken literally, which would change one: give them as the container \
             is to get them, by --set {}options=",
            if old.part.is_empty() { String::new() } else { format!("{}.", old.part) }
        ));
    }
    Ok(())
}

fn check_effect(old: &Instance, new: &Instance, name: &str) -> Result<(), String> {
    let is_alike = (&old.requests, &old.files, &old.data, &old.listed)
        == (&new.requests, &new.files, &new.data, &new.listed);
    if old.value(name) != new.value(name) && is_alike && new.has_configured(name) {
        Err(format!(
            "'{name}' was written into the application's configuration when it moved in; edit that on the owner"
        ))
    } else {
        Ok(())
    }
}

fn check(s: &ClusterStatus, former: &Instance, role: &Instance) -> Result<(), String> {
    let entering = role.beyond(Some(former));
    let leaving = former.beyond(Some(role));
    let group = role.group_name(s);
    let is_nested =
        entering.data.iter().any(|new| leaving.data.iter().any(|old| are_nested(new, old)));
    if is_nested
        || !entering.data.is_empty() && !leaving.data.is_empty() && leaving.units.is_empty()
    {
        return Err(format!(
            "{} would leave the disk while {} moves in; name both, or change one after the other",
            leaving.data.join(", "),
            entering.data.join(", ")
        ));
    }
    let old = former.copied();
    let new = role.copied();
    let moves = !(entering.units.is_empty() && entering.data.is_empty()) || old != new;
    let needs_disk = reconfigured(former, role).any(|(_, part)| part.replicated.is_empty());
    if (moves || needs_disk) && !Moving::new(s, role).is_wanted() {
        return Err(format!("first run 'wolfpack group start {group}'"));
    }
    let probe = role.resource(super::front::PROBE);
    let both = [former.alone(), role.alone()];
    let [before, after] =
        both.each_ref().map(|role| role.created().filter(|(name, ..)| **name != probe));
    if !former.replicated.is_empty()
        && (!before.eq(after) || former.read_address != role.read_address)
    {
        return Err("a replicated database is changed by 'wolfpack resource set' and 'wolfpack group upgrade'".into());
    }
    Ok(())
}

pub(super) fn decide(
    s: &ClusterStatus,
    (former, role): (&Instance, &Instance),
    wish: &NewRole,
    job: &mut Job,
) {
    let mut difference = Difference::between(s, former, role);
    if let Some(network) = &wish.network
        && role.given(s, "address").is_some_and(|r| r.properties.get("network") != Some(network))
    {
        difference.set(s, &role.resource("address"), "network", ("", network));
    }
    if difference.lines.is_empty() {
        job.say("There is no difference.");
        if !job.asked.plan_only {
            job.steps.push_back(Step::silent(Action::Remember));
        }
        return;
    }
    job.say("Difference:");
    difference.lines.iter().for_each(|line| job.say(&format!("   {line}")));
    let to = if let Order::RoleRemove(removal) = &job.asked.order {
        Some(removal.to.is_some())
    } else {
        None
    };
    let change = Change {
        s,
        former,
        role,
        moving: Moving::new(s, role),
        entering: role.beyond(Some(former)),
        leaving: former.beyond(Some(role)),
        bytes: (wish.existing_data != Some(ExistingData::Keep))
            .then(|| number(&job.facts, &role.nodes[0], "bytes")),
        fetches: to != Some(false),
        runs_on: to == Some(true),
    };
    let (pin, unpin) = change.moving.pin();
    let mut steps = change.preparation(wish, pin);
    steps.extend(change.switch(difference));
    steps.extend(change.end(unpin));
    job.plan(steps);
}

struct Change<'a> {
    s: &'a ClusterStatus,
    former: &'a Instance,
    role: &'a Instance,
    moving: Moving<'a>,
    entering: Instance,
    leaving: Instance,
    /// Of the data that moves in; none if the disk's own is kept.
    bytes: Option<u64>,
    /// The owner gets the data that leaves the disk.
    fetches: bool,
    /// The units that leave the group run on there.
    runs_on: bool,
}

impl Change<'_> {
    /// With data that only leaves there is no way back, because the application writes elsewhere from its start.
    fn is_tried(&self) -> bool {
        !self.entering.units.is_empty() && !self.leaving.units.is_empty()
            || self.leaving.data.is_empty() && self.former.parts.len() <= self.role.parts.len()
    }

    fn preparation(&self, wish: &NewRole, pin: Step) -> Vec<Step> {
        let Self { s, former, role, moving, .. } = self;
        let mut steps = Vec::new();
        let mut pin = Some(pin);
        if wish.storage.is_some() {
            steps.extend(pin.take());
            let resource = role.resource("data");
            let undo = vec![
                moving.halt(vec![resource.clone()]),
                Step::silent(Action::Configure(vec![Request::ResourceDelete {
                    resource,
                    force: false,
                }])),
            ];
            steps.push(Step::silent(Action::Configure(Vec::new())).undone_by_all(undo));
            steps.extend(disk::steps(s, &role.whole(), wish));
        }
        steps.extend(moving.copy(&self.entering, self.bytes));
        if self.fetches && !self.leaving.data.is_empty() {
            steps.extend(moving.copy_out(&self.leaving));
        }
        // A copy may take hours, in which the group must be able to fail over.
        steps.extend(pin);
        steps.push(Step::on_failure(moving.resume()));
        let old = former.whole().files;
        let new = role.whole().files;
        let rewrites = new.iter().any(|(path, text)| old.get(path).is_some_and(|was| was != text));
        let reconfigures = reconfigured(former, role).next().is_some();
        let says = if reconfigures {
            "change the application's configuration, and reload or restart it"
        } else {
            "write the changed files"
        };
        for node in role.nodes.iter().rev() {
            let before = Some(*former).filter(|former| former.nodes.contains(node));
            steps.extend(moving.take_over(node, &role.beyond(before)));
            let install = Step::run(node, says, Script::Install)
                .undone_by(moving.chore("", Chore::InstallFormer).on(node));
            let is_configured = node == moving.node || !role.replicated.is_empty();
            let has_work = rewrites || reconfigures && is_configured;
            if has_work && before.is_some() {
                steps.push(install);
            }
        }
        steps
    }

    /// From the stop to the commit.
    fn switch(&self, difference: Difference) -> Vec<Step> {
        let Self { role, moving, entering, leaving, .. } = self;
        let Difference { mut forward, mut backward, mut touched, .. } = difference;
        let old = self.former.whole().data;
        let copies = !entering.data.is_empty() && self.bytes.is_some();
        let (mut steps, [retreat, advance]) = everywhere::retreat(self.s, self.former, role);
        let has_retreated = !steps.is_empty();
        forward.splice(..0, retreat);
        backward.splice(..0, advance);
        if self.fetches {
            steps.extend(moving.finish_copy_out(leaving, &old));
        }
        let remounts = !(entering.data.is_empty() && leaving.data.is_empty());
        if remounts {
            let says = if steps.is_empty() { "stop the group's applications" } else { "" }.into();
            steps.push(Step { says, ..moving.halt(moving.applications()) });
            touched.insert(role.resource("data"));
            forward.push(moving.binding(&role.whole().data, &old));
            backward.push(moving.binding(&old, &entering.data));
        }
        let mut all = role.resources();
        all.retain(|name| !self.former.resources().contains(name));
        // The servers of a database are not restarted for their files.
        touched.retain(|name| {
            has_retreated
                || self
                    .s
                    .resources
                    .iter()
                    .all(|r| r.name != *name || r.group == *role.group_name(self.s))
                || role.is_everywhere()
        });
        all.extend(touched.clone());
        let undo = [
            moving.halt(all.clone()),
            Step::silent(Action::Configure(backward)),
            Step::silent(Action::RememberFormer),
        ];
        steps.push(
            Step::silent(Action::Configure(Vec::new()))
                .undone_by_all(undo.map(|step| step.with(Duty::Vital)).into()),
        );
        steps.extend(moving.finish_copy(entering, copies));
        let touched = Vec::from_iter(touched);
        let says = if remounts || has_retreated || touched.is_empty() {
            String::new()
        } else {
            format!("stop {}; the outage begins", touched.join(", "))
        };
        steps.push(Step { says, ..moving.halt(touched) });
        // If an undo fails, 'role remove' must know all that is on the disk.
        if !entering.data.is_empty() {
            steps.push(Step::silent(Action::Remember));
        }
        steps.push(
            Step::silent(Action::Configure(forward))
                .undone_by_all(moving.way_back(entering, &old, copies)),
        );
        if self.is_tried() && moving.is_wanted() && !all.is_empty() {
            steps.push(self.start());
        }
        steps.push(Step::silent(Action::Commit));
        steps
    }

    fn start(&self) -> Step {
        self.moving
            .online("start the group's applications", self.moving.servers())
            .on(self.moving.node)
    }

    fn end(&self, unpin: Request) -> Vec<Step> {
        let Self { s, former, role, moving, leaving, .. } = self;
        let group = role.group_name(s);
        let mut steps = Vec::from_iter(moving.adopt(leaving).filter(|_| self.fetches));
        steps.push(Step::silent(Action::Remember));
        steps.extend(moving.release(moving.node, leaving, !self.fetches));
        if self.runs_on {
            steps.push(moving.start_plain(leaving));
        }
        if !self.is_tried() {
            steps.push(
                if moving.is_wanted() { self.start() } else { moving.resume() }.with(Duty::Final),
            );
        }
        let has_same_nodes = former.nodes.len() == role.nodes.len()
            && former.nodes.iter().all(|node| role.nodes.contains(node));
        steps.push(
            if has_same_nodes {
                Step::silent(Action::Configure(vec![unpin]))
            } else {
                self.new_owners()
            }
            .with(Duty::Final),
        );
        for node in former.nodes[1..].iter().filter(|node| is_member(s, node)) {
            steps.extend(moving.release(
                node,
                &former.beyond(Some(*role).filter(|role| role.nodes.contains(node))),
                true,
            ));
        }
        if !has_same_nodes && !role.replicated.is_empty() && role.nodes.len() > 1 {
            steps.push(Step::change(
                "wait for the copies of the database",
                Vec::new(),
                Goal::Copied(role.resource(SERVERS)),
            ));
        }
        let place = if self.fetches {
            format!("on node {} only", moving.node)
        } else {
            format!("in {}/{}", role.mount_point(), role.role)
        };
        let left = if leaving.data.is_empty() {
            String::new()
        } else {
            format!("The newest {} is {place}. ", leaving.data.join(", "))
        };
        steps.push(Step::silent(Action::Say(
            format!("Group '{group}' is changed. {left}{}", self.entering.note).trim_end().into(),
        )));
        steps.extend(moving.conclusion(&self.entering));
        steps.push(Occasion::Creation(group.clone()).step());
        steps
    }

    fn new_owners(&self) -> Step {
        let Self { s, role, .. } = self;
        let mut requests = vec![self.moving.owners(&role.nodes)];
        for group in s.groups.iter().filter(|g| role.groups(s).contains(&&g.name)) {
            let key = if group.name == role.resource(SERVERS) { "every" } else { "preferred" };
            let rank = |node: &String| {
                group
                    .policy
                    .get(key)
                    .and_then(|all| all.split(',').position(|known| known == node))
                    .unwrap_or(usize::MAX)
            };
            let mut nodes = role.nodes.clone();
            nodes.sort_by_key(rank);
            requests.push(Request::GroupSet {
                group: group.name.clone(),
                set: [(key.into(), nodes.join(","))].into(),
                expect: Values::new(),
            });
        }
        Step::new(
            format!("let nodes {} own the group", role.nodes.join(", ")),
            Action::Change(requests, None),
        )
    }
}
