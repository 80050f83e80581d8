//! What people want: the cluster and its groups are created, then brought online, taken offline and
//! moved now and then, and at the end everything is to be online.
//!
//! Requests go to any node that is up; one that fails because of a regroup is made again.

use std::collections::BTreeMap;
use std::time::Duration;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, Reply, Request};
use wolfpack_admin::forecast::Forecast;
use wolfpack_core::Input as CoreInput;
use wolfpack_kinds::properties::outside::{self, Outside};
use wolfpack_types::membership::QuorumConfig;
use wolfpack_types::objects::Cluster as ClusterObject;
use wolfpack_types::register::sealed;
use wolfpack_types::{Guid, NodeId, NodeInc, Seq, nanos};

use crate::clock::Time;
use crate::cluster::Cluster;
use crate::draw::Params;
use crate::event::Event;
use crate::invariants;
use crate::node::{CLUSTER, name_of};

/// A step that is repeated until it is done.
#[derive(Clone, PartialEq, Debug)]
enum Task {
    CreateCluster,
    Ask(Request),
}

/// How long a task may be without an answer before it is put again.
const TIMEOUT: Duration = Duration::from_secs(12);

/// With more nodes than this the administrators hurry at the end.
const MANY: usize = 8;

/// The administrators.
#[derive(Debug)]
pub struct Admin {
    /// What is still to be done, in order.
    tasks: Vec<Task>,
    /// The task under way: request number, whom it was put to, when.
    under_way: Option<(u64, NodeInc, Time)>,
    last_id: u64,
    groups: Vec<String>,
    /// Their resources are disks.
    disks: bool,
    /// Where each group ran last.
    pub last_runner: BTreeMap<String, NodeId>,
    /// Random requests as well.
    pub whims: bool,
    /// Everything is to be online, and this is asked again until it is (an older request may have been
    /// under way): when it was asked last.
    insisted: Option<Time>,
    /// Requests about the cluster that are under way, by their numbers.
    pub cluster_requests: BTreeMap<u64, Request>,
    /// The last answer to `what-if`.
    pub forecast: Option<Forecast>,
    /// The last answer to `status`.
    pub status: Option<Box<ClusterStatus>>,
}

/// A resource as the run has them.
fn create(resource: String, group: &str, params: &Params) -> Request {
    let disk = disk_of(group);
    let address = format!("10.0.0.{}/24", group.trim_start_matches('g'));
    let (kind, what, value) = match params.outside {
        Some(Outside::Stopped) => ("generic-script", "script", "/usr/bin/app"),
        None if params.owner_loss.is_some() && !params.disks => {
            ("ip-address", "address", address.as_str())
        }
        None if params.disks => ("physical-disk", "disk", disk.as_str()),
        Some(Outside::Unseen) | None => ("generic-application", "command", "/usr/bin/app"),
    };
    let mut properties = BTreeMap::from([(what.to_owned(), value.to_owned())]);
    if what == "address" {
        properties.insert("network".into(), format!("net{}", crate::pair::CLIENTS.0));
    }
    if params.outside.is_some() {
        properties.insert(outside::NAME.into(), "true".into());
    }
    if params.mixed && group == "g2" {
        properties.insert(wolfpack_kinds::hold::PROPERTY.into(), "false".into());
    }
    let (group, kind) = (group.to_owned(), kind.to_owned());
    Request::ResourceCreate { resource, group, kind, properties, depends_on: Vec::new() }
}

/// The disk that a group begins with.
fn disk_of(group: &str) -> String {
    format!("naa.600{}", group.trim_start_matches('g'))
}

fn resource_of(group: &str) -> String {
    format!("{group}-app")
}

impl Admin {
    /// With the cluster and its groups still to be created.
    #[must_use]
    pub fn new(params: &Params) -> Self {
        let groups: Vec<String> = (1..=params.groups).map(|g| format!("g{g}")).collect();
        let mut tasks = vec![Task::CreateCluster];
        let choice = params.owner_loss.map(|choice| choice.transaction());
        tasks.extend(choice.map(|transaction| Task::Ask(Request::TreeApply { transaction })));
        for group in &groups {
            let app = resource_of(group);
            tasks.push(Task::Ask(Request::GroupCreate {
                every: None,
                group: group.clone(),
                preferred: Vec::new(),
            }));
            tasks.push(Task::Ask(create(app, group, params)));
            tasks.push(Task::Ask(Request::GroupOnline { group: group.clone() }));
        }
        Self {
            tasks,
            under_way: None,
            last_id: 0,
            groups,
            disks: params.disks && params.outside.is_none(),
            last_runner: BTreeMap::new(),
            whims: false,
            insisted: Some(0),
            cluster_requests: BTreeMap::new(),
            forecast: None,
            status: None,
        }
    }

    /// Names of the groups.
    #[must_use]
    pub fn groups(&self) -> &[String] {
        &self.groups
    }

    /// Nothing is to be done.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.tasks.is_empty()
    }

    /// At the end, everything is wanted online.
    pub fn want_all_online(&mut self, now: Time) {
        self.whims = false;
        self.insisted = Some(now);
        if self.disks {
            // Who was given another disk uses it only from its next start on, and the other may be waited for.
            for group in self.groups.clone() {
                self.tasks.push(Task::Ask(Request::GroupOffline { group }));
            }
        }
        for group in self.groups.clone() {
            self.tasks.push(Task::Ask(Request::GroupOnline { group }));
        }
    }

    /// From now on only this is wanted.
    pub fn want_all_offline(&mut self) {
        self.whims = false;
        self.insisted = None;
        for group in self.groups.clone() {
            self.tasks.push(Task::Ask(Request::GroupOffline { group }));
        }
    }

    /// To be asked until it is done.
    pub fn ask_again(&mut self, request: Request) {
        self.tasks.push(Task::Ask(request));
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Cluster {
    /// The administrators look what is to be done, and look again later.
    pub(crate) fn administer(&mut self) {
        let again = |since| self.now > since + nanos(TIMEOUT);
        if self.admin.insisted.is_some_and(again)
            && self.admin.is_done()
            && !crate::liveness::groups_online(self)
        {
            self.admin.want_all_online(self.now);
        }
        self.next_task();
        if self.pair.is_changed && !self.chaotic {
            self.discard_fork();
            self.discard_other_cluster();
        }
        if self.admin.whims && self.chaotic {
            self.whim();
        }
        let mut pause = self.dice.span(self.params.request_pause * 2) + Duration::from_millis(20);
        if !self.chaotic && self.nodes.len() > MANY {
            // Each node is wanted back at the end, one request after the other.
            pause /= u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        }
        self.after(pause, Event::Administer);
    }

    fn next_task(&mut self) {
        if let Some((_, whom, since)) = self.admin.under_way {
            let gone = self.instance(whom.node) != Some(whom);
            if !gone && self.now < since + nanos(TIMEOUT) {
                return;
            }
            self.admin.under_way = None;
        }
        let Some(task) = self.admin.tasks.first().cloned() else { return };
        let Some(whom) = self.somebody() else { return };
        let id = self.admin.next_id();
        self.admin.under_way = Some((id, whom, self.now));
        let entropy = self.entropy();
        match task {
            Task::CreateCluster => {
                // Always the same node: two first views would be two clusters.
                let Some(whom) = NodeId::new(1).ok().and_then(|n| self.instance(n)) else { return };
                self.say(whom, || "administrator: cluster create".into());
                let cluster = ClusterObject {
                    id: CLUSTER,
                    name: "sim".into(),
                    quorum: QuorumConfig::of(self.params.quorum, self.params.witness()),
                    maintenance: false,
                };
                self.feed_core(whom, CoreInput::Create { id, cluster, entropy });
            }
            Task::Ask(request) => self.ask(whom, id, request),
        }
    }

    /// Puts a request to a node.
    pub fn ask(&mut self, whom: NodeInc, id: u64, request: Request) {
        self.tally.requests += 1;
        self.say(whom, || format!("administrator: {request:?}"));
        let mut entropy = self.entropy();
        self.pair.is_changed |=
            matches!(request, Request::QuorumSet { .. } | Request::NodeEvict { .. });
        if matches!(request, Request::QuorumForce { .. }) {
            self.oracle.confirmed.insert(whom.node);
        }
        if let Request::NodeEvict { node } = &request
            && self.params.outside.is_some()
        {
            let id = self.ids().into_iter().find(|&id| name_of(id) == *node);
            self.oracle.given_up.extend(id);
        }
        if let Request::QuorumSet { witness: Some(_), exclusion, .. } = &request {
            if self.params.sealed {
                entropy = sealed(Guid(entropy)).0;
            }
            // The service prepares it under this identity before its core is asked.
            self.prepare_witness(Guid(entropy), exclusion.unwrap_or_default());
        }
        self.feed_core(whom, CoreInput::Request { id, entropy, call: request.into() });
    }

    fn entropy(&mut self) -> u128 {
        u128::from(self.dice.number()) << 64 | u128::from(self.dice.number())
    }

    fn somebody(&mut self) -> Option<NodeInc> {
        let up: Vec<NodeInc> = self
            .ids()
            .into_iter()
            .filter(|&id| !self.node(id).paused)
            .filter_map(|id| self.instance(id))
            .collect();
        if up.is_empty() { None } else { Some(self.dice.pick(&up)) }
    }

    fn whim(&mut self) {
        let Some(whom) = self.somebody() else { return };
        if self.params.has_clients()
            && let Some(at) = self.somebody()
        {
            self.client_writes(at);
        }
        if let Some(request) = self.change_choice() {
            let id = self.admin.next_id();
            return self.ask(whom, id, request);
        }
        if self.dice.permille(self.params.cluster_requests) {
            let request = self.cluster_request();
            let id = self.admin.next_id();
            self.admin.cluster_requests.insert(id, request.clone());
            return self.ask(whom, id, request);
        }
        if self.dice.permille(self.params.tree) {
            let request = self.tree_request();
            let id = self.admin.next_id();
            return self.ask(whom, id, request);
        }
        let groups = self.admin.groups.clone();
        let group = groups[self.dice.index(groups.len())].clone();
        if self.admin.disks && self.dice.permille(300) {
            // One that nobody has at first, or that of any group.
            let disk = self.dice.range(1, groups.len() as u64 + 1);
            let set = BTreeMap::from([("disk".to_owned(), format!("naa.600{disk}"))]);
            let (resource, expect) = (resource_of(&group), BTreeMap::new());
            let id = self.admin.next_id();
            return self.ask(whom, id, Request::ResourceSet { resource, set, expect });
        }
        let ids = self.ids();
        let request = match self.dice.range(0, 9) {
            0..=3 => {
                let to = self.dice.permille(500).then(|| name_of(self.dice.pick(&ids)));
                Request::GroupMove { group, to, force: false }
            }
            4 => Request::GroupOffline { group },
            5..=7 => Request::GroupOnline { group },
            _ => Request::ResourceFail { resource: resource_of(&group) },
        };
        let id = self.admin.next_id();
        self.ask(whom, id, request);
    }

    /// A core answers a request.
    pub(crate) fn answered(&mut self, who: NodeInc, id: u64, reply: &Reply) {
        self.say(who, || format!("answers: {reply:?}"));
        if let Reply::Done { seq } = reply {
            let verdict = invariants::answered_visible::answered(&self.oracle, who, Seq(*seq));
            self.judge(verdict);
        }
        self.client_answered(who, id, reply);
        match reply {
            Reply::Forecast(forecast) => self.admin.forecast = Some(forecast.clone()),
            Reply::Cluster(status) => self.admin.status = Some(status.clone()),
            _ => {}
        }
        if let Some(request) = self.admin.cluster_requests.remove(&id)
            && !matches!(reply, Reply::Error(_))
        {
            self.cluster_request_done(&request);
        }
        if self.admin.under_way.is_none_or(|(under_way, ..)| under_way != id) {
            return;
        }
        self.admin.under_way = None;
        let done = match reply {
            Reply::Error(e) => {
                matches!(e.kind, ErrorKind::Exists | ErrorKind::Invalid | ErrorKind::Unknown)
            }
            _ => true,
        };
        if done && let Task::Ask(request) = self.admin.tasks.remove(0) {
            self.cluster_request_done(&request);
        }
    }

    /// Nothing more is wanted than what a scene asks for.
    pub(crate) fn only_asked(&mut self) {
        self.admin.insisted = None;
    }
}
