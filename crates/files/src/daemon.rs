//! The loop of `wolfpack-files`: gives each group's thread its assignment, and records its outcome.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use wolfpack_admin::api::{ClusterStatus, Reply, Request, ResourceStatus};
use wolfpack_admin::files::{self, GroupFiles, KEY, NEWEST_VALUE};
use wolfpack_admin::programs::FILES;
use wolfpack_admin::rehearsal;
use wolfpack_client::Service;
use wolfpack_host::{beat, load_config, lock};
use wolfpack_jobs::role::Instance;
use wolfpack_jobs::stored;
use wolfpack_types::policy::POLICIES_KEY;
use wolfpack_types::record::set;
use wolfpack_types::tree::{TreeOp, TreeValue};

use crate::assignment::{Assignment, peer};
use crate::group::{Handle, Outcome, Surroundings};
use crate::server::Server;
use crate::store::Store;

/// Between two polls of the cluster: no watch reports a new owner.
const POLL: Duration = Duration::from_secs(2);
const POLL_WITHOUT_LISTS: Duration = Duration::from_secs(20);
/// Resources and roles are read again so often, and at each change of a watched record.
const RECORDS_PERIOD: Duration = Duration::from_secs(20);
/// A copy that takes longer is a problem.
const SLOW: Duration = Duration::from_secs(10);
const SILENCE: Duration = Duration::from_secs(30);
const PRUNE_PERIOD: Duration = Duration::from_hours(1);
/// As the owner's newest state, which no node has.
const UNREAD: &str = "unread";

struct Records {
    at: Instant,
    resources: Vec<ResourceStatus>,
    roles: Vec<Instance>,
}

struct Daemon<'a> {
    config_file: &'a Path,
    around: Arc<Surroundings>,
    /// By the identity of the group.
    threads: BTreeMap<String, Handle>,
    records: Option<Records>,
    /// With the groups that had a list then.
    pruned: Option<(Instant, Vec<String>)>,
}

/// # Errors
/// The configuration cannot be read, or a thread has died. It returns in no other case.
pub fn run(config_file: &Path) -> Result<()> {
    let config = load_config(config_file)?;
    let store = Store::open(&config.state_dir, files::BACKUPS.as_ref())?;
    // Starts wait for this, so it needs no cluster. After a failure the group's thread repeats it.
    if let Err(e) = store.recover(None) {
        eprintln!("{e:#}");
    }
    let service = Service::of_node(&config.run_dir);
    let (sender, woken) = sync_channel(1);
    // A full channel wakes the loop already.
    let wake = move || sender.try_send(()).unwrap_or(());
    for key in [KEY, POLICIES_KEY, rehearsal::KEY] {
        service.follow(Request::TreeWatch { key: key.into(), recursive: true }, POLL, wake.clone());
    }
    let server = Arc::new(Server::new()?);
    let state_dir = config.state_dir;
    let around = Arc::new(Surroundings { store, state_dir, server, service, wake: Box::new(wake) });
    let threads = BTreeMap::new();
    let mut daemon = Daemon { config_file, around, threads, records: None, pruned: None };
    let mut last_error = None;
    loop {
        let error = daemon.poll().err().map(|e| format!("{e:#}"));
        ensure!(daemon.threads.values().all(|h| !h.thread.is_finished()), "a thread has died");
        match &error {
            Some(why) if error != last_error => eprintln!("{why}; it is tried again"),
            Some(_) => {}
            None => beat::promise(&config.run_dir.join(FILES.beat_file), SILENCE),
        }
        let is_idle = error.is_none() && daemon.threads.is_empty() && daemon.pruned.is_some();
        last_error = error;
        if woken.recv_timeout(if is_idle { POLL_WITHOUT_LISTS } else { POLL }).is_ok() {
            daemon.records = None;
        }
    }
}

impl Daemon<'_> {
    fn poll(&mut self) -> Result<()> {
        let s = self.around.service.summary()?;
        if !s.quorum.has_quorum {
            return Ok(());
        }
        let is_own = |list: &&GroupFiles| list.copies.iter().any(|copy| copy.node == s.node);
        let lists = Vec::from_iter(s.files.iter().filter(is_own));
        self.threads.retain(|id, _| lists.iter().any(|list| list.id == *id));
        let mut ops = self.prune(&s)?;
        let mut listening = Ok(());
        if !lists.is_empty() {
            ops.extend(self.exchange_certificates(&s)?);
            listening = self.assign(&s, &lists)?;
        }
        for list in lists {
            ops.extend(self.publication(&s.node, list));
        }
        // A write would wait for a node that is stalled, and get it excluded.
        if !ops.is_empty() && s.stalled.is_empty() {
            self.around.service.apply(Vec::new(), ops)?;
        }
        listening
    }

    /// The leader also deletes the records of former lists.
    fn prune(&mut self, s: &ClusterStatus) -> Result<Vec<TreeOp>> {
        let ids = Vec::from_iter(s.files.iter().map(|list| list.id.clone()));
        if self.pruned.as_ref().is_some_and(|(at, had)| at.elapsed() < PRUNE_PERIOD && *had == ids)
        {
            return Ok(Vec::new());
        }
        let has_list = |id: &str| ids.iter().any(|known| known == id);
        if let Err(e) = self.around.store.prune(has_list) {
            eprintln!("cannot delete old files: {e:#}");
        }
        let is_leader = s.view.as_ref().is_some_and(|view| view.leader == s.node);
        let top =
            self.around.service.key(KEY)?.filter(|top| is_leader && top.changed <= s.commit_seq);
        let former = top.iter().flat_map(|top| &top.subkeys).filter(|id| !has_list(id));
        let ops =
            former.map(|id| TreeOp::DeleteKey { key: files::key(id), subkeys: true }).collect();
        self.pruned = Some((Instant::now(), ids));
        Ok(ops)
    }

    fn exchange_certificates(&self, s: &ClusterStatus) -> Result<Option<TreeOp>> {
        let Surroundings { service, server, .. } = &*self.around;
        let top = service.key(KEY)?;
        let members = s.view.iter().flat_map(|view| &view.members);
        let known = members.filter_map(|member| {
            match top.as_ref()?.value(&files::certificate_value(member))? {
                TreeValue::Sz(certificate) => Some((member.clone(), certificate.clone())),
                _ => None,
            }
        });
        let mut certificates = lock(&server.certificates);
        *certificates = known.collect();
        let own = &server.identity.certificate;
        Ok((certificates.get(&s.node) != Some(own)).then(|| TreeOp::SetValue {
            key: KEY.into(),
            name: files::certificate_value(&s.node),
            value: TreeValue::Sz(own.clone()),
        }))
    }

    /// The inner error: the node cannot listen, and can only follow.
    fn assign(&mut self, s: &ClusterStatus, lists: &[&GroupFiles]) -> Result<Result<()>> {
        let Surroundings { service, server, .. } = &*self.around;
        let records = match self.records.take().filter(|r| r.at.elapsed() < RECORDS_PERIOD) {
            Some(records) => records,
            None => {
                let all = Request::ResourceStatus { resource: None };
                let Reply::Resources { resources } = service.ask(&all)? else {
                    bail!("the service lists no resources")
                };
                let roles = stored::roles(service)?.iter().map(Instance::whole).collect();
                Records { at: Instant::now(), resources, roles }
            }
        };
        let Records { resources, roles, .. } = self.records.insert(records);
        // Nodes may have joined.
        let config = load_config(self.config_file)?;
        let listening = peer(&config, &s.node).addresses.iter().try_for_each(|a| server.listen(*a));
        for list in lists {
            let Some(assignment) = Assignment::new(s, list, &config, resources, roles) else {
                continue;
            };
            match self.threads.get(&list.id) {
                Some(thread) => thread.assign(assignment),
                None => {
                    let thread = Handle::start(&self.around, &list.id, assignment)?;
                    self.threads.insert(list.id.clone(), thread);
                }
            }
        }
        Ok(listening)
    }

    /// What the database lacks of a thread's outcome.
    fn publication(&self, node: &str, list: &GroupFiles) -> Vec<TreeOp> {
        let Some(shared) = self.threads.get(&list.id).map(|thread| lock(&thread.shared)) else {
            return Vec::new();
        };
        let Some(copy) = list.copies.iter().find(|copy| copy.node == node) else {
            return Vec::new();
        };
        let assignment = &shared.assignment;
        let outcome = shared.outcome.clone().filter(|o| o.owner == assignment.owner.name);
        let is_slow = shared.busy_since.is_some_and(|since| since.elapsed() > SLOW);
        let key = files::key(&list.id);
        let text = |name: String, text: &str| TreeOp::SetValue {
            key: key.clone(),
            name,
            value: TreeValue::Sz(text.into()),
        };
        let mut ops = Vec::new();
        let mut report = copy.report.clone().unwrap_or_default();
        if let Some(Outcome { has, report: new, .. }) = outcome {
            report = new;
            if copy.has != has {
                ops.push(text(files::has_value(node), has.as_deref().unwrap_or_default()));
            }
            let newest = has.as_deref().unwrap_or(UNREAD);
            if assignment.is_owner() && list.newest.as_deref() != Some(newest) {
                ops.push(text(NEWEST_VALUE.into(), newest));
            }
        } else if !is_slow {
            return ops;
        } else if copy.has.is_some() && !assignment.is_owner() {
            // The record may be from before a reinstallation.
            ops.push(text(files::has_value(node), ""));
        }
        report.is_copying = is_slow;
        if is_slow && report.findings.is_empty() {
            report.findings.push(assignment.slow());
        }
        if copy.report.as_ref() != Some(&report) {
            ops.push(set(key.clone(), &files::report_value(node), &report));
        }
        ops
    }
}
