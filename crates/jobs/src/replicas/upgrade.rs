//! The plans of `wolfpack group upgrade`: to a new major version of PostgreSQL, and back.
//!
//! A failure is undone until the other version's copy is chosen. Clients may write from then on, so going
//! back is a job of its own, which looks at the log first.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::jobs::Upgrade;
use wolfpack_admin::replica::{self, KEEPS_TIMELINE};
use wolfpack_insight::Service;
use wolfpack_kinds::replica::{Engine, Options, ReplicaProperties};
use wolfpack_types::objects::GroupState;

use super::task::Task;
use super::{Replicated, is_member, start};
use crate::goal::Goal;
use crate::job::{Action, Job, Step};
use crate::machine::Script;
use crate::role::Instance;
use crate::step::Trouble;
use crate::stored;

/// In the resource's key: its last [`Conversion`].
pub(crate) const VALUE: &str = "Conversion";

/// An instance of PostgreSQL, as Debian arranges them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Layout {
    version: u32,
    name: String,
    data: PathBuf,
}

impl Layout {
    fn of(server: &ReplicaProperties) -> Option<Self> {
        let mut parts = server.config.to_str()?.strip_prefix("/etc/postgresql/")?.split('/');
        let version = parts.next()?.parse().ok()?;
        let name = parts.next()?.into();
        let layout = Self { version, name, data: server.data.clone() };
        (Path::new(&layout.config()) == server.config
            && Path::new(&layout.program()) == server.program)
            .then_some(layout)
    }

    fn config(&self) -> String {
        format!("/etc/postgresql/{}/{}/postgresql.conf", self.version, self.name)
    }

    fn program(&self) -> String {
        format!("/usr/lib/postgresql/{}/bin/postgres", self.version)
    }

    fn with_version(&self, version: u32) -> Self {
        let path = self.data.display().to_string();
        let old = self.version;
        let data = match path.rsplit_once(&format!("/{old}/")) {
            Some((head, tail)) => format!("{head}/{version}/{tail}"),
            None => format!("{}-{version}", path.trim_end_matches(&format!("-{old}"))),
        };
        Self { version, name: self.name.clone(), data: data.into() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Conversion {
    old: Layout,
    new: Layout,
    /// The node that converts its copy.
    source: String,
    /// Another one whose old copy has every commit.
    spare: Option<String>,
    /// The source's old copy shares its files with the new one, which ruins it.
    is_linked: bool,
}

impl Conversion {
    fn new(
        database: &Replicated<'_>,
        old: Layout,
        to: u32,
        is_linked: bool,
    ) -> Result<Self, String> {
        if to <= old.version {
            return Err(format!("the database has version {}; name a later one", old.version));
        }
        let source = database.running_primary()?.clone();
        if let Some(node) = database.nodes(|i, _| i.state != GroupState::Online).first() {
            return Err(format!(
                "the server on node {node} does not run; start or resume that node"
            ));
        }
        let spare = database.nodes(|i, r| r.good && i.node != source).pop().cloned();
        if is_linked && spare.is_none() {
            return Err("--link needs a good standby, whose copy is the way back".into());
        }
        Ok(Self { new: old.with_version(to), old, source, spare, is_linked })
    }

    pub(super) fn variables(
        &self,
        database: &Replicated<'_>,
        node: &str,
    ) -> Result<[(&'static str, String); 9], String> {
        let options = Options::read(&database.resource.properties).map_err(|e| e.to_string())?;
        let flag = |is_set: bool| if is_set { "yes".into() } else { String::new() };
        Ok([
            ("OLD", self.old.version.to_string()),
            ("NEW", self.new.version.to_string()),
            ("OLD_DATA", self.old.data.display().to_string()),
            ("NEW_DATA", self.new.data.display().to_string()),
            ("INSTANCE", self.old.name.clone()),
            ("SETTINGS", options.setting_lines()),
            ("IS_SOURCE", flag(node == self.source)),
            ("LINK", flag(node == self.source && self.is_linked)),
            ("KEEPS_TIMELINE", KEEPS_TIMELINE.into()),
        ])
    }
}

/// Adds the checks, which a dry run makes too. After them it is called again, and plans the rest.
pub(crate) fn open(
    service: &Service,
    s: &ClusterStatus,
    (group, order): (&str, Upgrade),
    job: &mut Job,
) -> Result<(), Trouble> {
    let database = Replicated::find(s, group)?;
    let is_checked = job.conversion.is_some();
    let last = service.read(&replica::key(&database.resource.id), VALUE)?;
    let conversion = conversion(&database, order, last)?;
    let is_own = |role: &Instance| role.groups(s).contains(&&database.front.name);
    job.role = stored::roles(service)?
        .into_iter()
        .find(is_own)
        .filter(|role| role.values.contains_key("version"));
    // Only the planner is known to have the role's file, whose mistakes must show before the outage.
    job.role.iter().try_for_each(|role| role.with_version(conversion.new.version).map(drop))?;
    let plan = Plan {
        nodes: database.nodes(|i, _| is_member(s, &i.node)),
        planner: job.role.as_ref().map(|_| job.asked.node.clone()),
        database: &database,
        conversion: &conversion,
    };
    let (checks, steps) = if order.back { plan.back(order.lose_writes)? } else { plan.forward() };
    if is_checked {
        database.plan(job, steps);
    } else {
        job.steps
            .extend(checks.into_iter().chain([Step::silent(Action::Open).on(&job.asked.node)]));
    }
    job.conversion = Some(conversion);
    Ok(())
}

fn conversion(
    database: &Replicated<'_>,
    order: Upgrade,
    last: Option<Conversion>,
) -> Result<Conversion, String> {
    let server = database.properties()?;
    if server.engine != Engine::Postgresql {
        return Err(
            "only PostgreSQL needs this; upgrade the package on the standby first, and move there"
                .into(),
        );
    }
    let present = Layout::of(&server).ok_or(
        "the server's program and configuration must be where Debian's packages have them",
    )?;
    match order {
        Upgrade { to: Some(to), link, back: false, lose_writes: false } => {
            Conversion::new(database, present, to, link)
        }
        Upgrade { to: None, link: false, back: true, .. } => {
            last.filter(|last| last.new == present).ok_or_else(|| {
                format!(
                    "there is no upgrade to version {} that could be taken back",
                    present.version
                )
            })
        }
        _ => Err(
            "give either 'to', with or without 'link', or 'back', with or without 'lose_writes'"
                .into(),
        ),
    }
}

struct Plan<'a> {
    database: &'a Replicated<'a>,
    conversion: &'a Conversion,
    /// The members that have a copy.
    nodes: Vec<&'a String>,
    /// None: the database has no role.
    planner: Option<String>,
}

impl Plan<'_> {
    fn everywhere(&self, task: Task, says: &str, undo: Option<(Task, &str)>) -> Vec<Step> {
        let step = |node: &&String| match undo {
            Some((undo, undoing)) => task.on(node, says).undone_by(undo.on(node, undoing)),
            None => task.on(node, says),
        };
        self.nodes.iter().map(step).collect()
    }

    fn set_paths(&self, layout: &Layout) -> Step {
        let paths = [
            ("data", layout.data.display().to_string()),
            ("config", layout.config()),
            ("program", layout.program()),
        ];
        let request = Request::ResourceSet {
            resource: self.database.resource.name.clone(),
            set: paths.map(|(name, path)| (name.into(), path)).into(),
            expect: BTreeMap::new(),
        };
        Step::silent(Action::Change(vec![request], None))
    }

    /// Returns the checks, and the other steps.
    fn forward(&self) -> (Vec<Step>, Vec<Step>) {
        let Conversion { old, new, source, spare, is_linked } = self.conversion;
        let database = self.database;
        let version = new.version;
        let says = format!("check configuration, extensions and room for version {version}");
        let checks = self.everywhere(Task::CheckUpgrade, &says, None);
        let says =
            format!("create the instance {version}/{} with the same configuration", new.name);
        let mut steps = self.everywhere(
            Task::CreateInstance,
            &says,
            Some((Task::DiscardInstance, "delete the new instance")),
        );
        steps.extend(database.outage());
        let how = if *is_linked { "link" } else { "copy" };
        let convert = Task::Convert
            .on(source, format!("have pg_upgrade {how} the data to {}", new.data.display()));
        // A linked copy cannot start before that.
        steps.push(convert.undone_by(Task::DiscardInstance.on(source, "")));
        steps.extend(self.everywhere(
            Task::SwitchToNew,
            &switching(old),
            Some((Task::SwitchToOld, &switching(new))),
        ));
        steps.extend(spare.iter().chain([source]).map(|node| database.still_good(node)));
        steps.push(Step::silent(Action::RememberConversion(replica::key(&database.resource.id))));
        steps.extend(self.serve(source, (old, new)));
        steps.push(Task::Analyze.on(source, "collect statistics for the planner"));
        let end = format!(
            "The database has version {version}. Until a client writes, 'wolfpack group upgrade {} --back' \
             loses nothing. Take a full backup, update the extensions, and later run {}",
            database.front.name,
            dropping(old)
        );
        steps.extend(self.finish(end));
        (checks, steps)
    }

    fn back(&self, loses_writes: bool) -> Result<(Vec<Step>, Vec<Step>), String> {
        let Conversion { old, new, source, spare, is_linked } = self.conversion;
        let mut whole = (!is_linked).then_some(source).into_iter().chain(spare);
        let node = whole
            .find(|node| self.nodes.contains(node))
            .ok_or("no node with a whole old copy is up")?;
        if !loses_writes && !self.nodes.contains(&source) {
            return Err(format!(
                "node {source} is down, so clients may have written since the upgrade; --lose-writes goes back nevertheless"
            ));
        }
        let unwritten = if loses_writes {
            Vec::new()
        } else {
            vec![
                Task::CheckUnwritten.on(source, "check that no client has written"),
                self.database.still_good(source),
            ]
        };
        let mut checks = self.everywhere(Task::CheckOld, "look for the old instance", None);
        checks.push(Task::CheckOldData.on(node, ""));
        checks.extend(unwritten.clone());
        let mut steps = Vec::from(self.database.outage());
        steps.extend(unwritten);
        steps.extend(self.everywhere(
            Task::SwitchToOld,
            &switching(new),
            Some((Task::SwitchToNew, &switching(old))),
        ));
        steps.push(Task::KeepOldTimeline.on(node, ""));
        steps.extend(self.serve(node, (new, old)));
        let end = format!(
            "The database has version {} again. Take a full backup. Before the next upgrade, run {}",
            old.version,
            dropping(new)
        );
        steps.extend(self.finish(end));
        Ok((checks, steps))
    }

    /// The steps without a title cannot be cancelled.
    fn serve(&self, node: &str, (from, to): (&Layout, &Layout)) -> Vec<Step> {
        let Replicated { servers, front, .. } = self.database;
        let [_, stop_servers] = self.database.offline("");
        let mut steps = vec![
            self.set_paths(to).undone_by(self.set_paths(from)),
            // The keeper of a standby that was being cloned must first report its old copy.
            start(servers).undone_by(stop_servers),
            self.database.choose(node, String::new()),
            Step::silent(Action::Commit),
            start(front),
        ];
        if let Some(planner) = &self.planner {
            let run = |script| self.nodes.iter().map(move |node| Step::run(node, "", script));
            steps.extend(run(Script::Release));
            steps.extend([
                Step::silent(Action::SetVersion(to.version)).on(planner),
                Step::silent(Action::Remember),
            ]);
            steps.extend(run(Script::Install));
        }
        let says = format!("start version {} on {node}; the outage ends", to.version);
        steps.push(Step::change(says, Vec::new(), Goal::Online(front.name.clone())));
        steps.push(self.database.serves());
        steps.push(
            Task::UpgradeStanzas.on(node, "tell pgBackRest, if it has a stanza for this database"),
        );
        steps
    }

    fn finish(&self, end: String) -> impl Iterator<Item = Step> {
        let copied = (self.nodes.len() > 1)
            .then(|| self.database.copied("wait until the standbys are cloned"));
        copied.into_iter().chain([Step::silent(Action::Say(end))])
    }
}

fn switching(from: &Layout) -> String {
    format!("disable the instance {}/{}, which keeps its files", from.version, from.name)
}

fn dropping(idle: &Layout) -> String {
    format!("'pg_dropcluster {} {}' on every node.", idle.version, idle.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_data_is_beside_the_old() {
        for (old, new) in [
            ("/var/lib/postgresql/15/main", "/var/lib/postgresql/17/main"),
            ("/disk/15/pg/15/15", "/disk/15/pg/17/15"),
            ("/srv/shop", "/srv/shop-17"),
            ("/srv/shop-15", "/srv/shop-17"),
        ] {
            let layout = Layout { version: 15, name: "main".into(), data: old.into() };
            assert_eq!(layout.with_version(17).data, Path::new(new));
        }
    }
}
