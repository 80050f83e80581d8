//! Reads and writes the resource's key in the cluster database, and finds the other instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use wolfpack_admin::api::{ErrorKind, NodeState, NodeStatus, Reply, Request, ResourceStatus};
use wolfpack_admin::instances;
use wolfpack_admin::mirror::report_value;
use wolfpack_admin::replica::{self, Instruction, Record, instruction_value};
use wolfpack_client::{Client, ClientError, Service};
use wolfpack_kinds::replica::Options;
use wolfpack_replica::comparison::Position;
use wolfpack_replica::control::{Kept, Setup};
use wolfpack_types::facts::FUNCTIONAL_LEVEL;
use wolfpack_types::objects::ResourceState;
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::{Precondition, Transaction, TreeKey, TreeOp, TreeValue};
use wolfpack_types::{NodeId, VersionRange, version};

use crate::agent::notice::Notice;
use crate::engine::Series;
use crate::inbox::Inbox;
use crate::links::End;

/// An event can come a little before the change that it is about.
const AFTER_NEWS: Duration = Duration::from_millis(500);
const REFRESH: Duration = Duration::from_secs(2);

/// What a keeper says to the core and to the other keepers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub(crate) shown: replica::Report,
    #[serde(flatten)]
    pub(crate) answers: replica::Answers,
    /// Of its node's service. The report of another one is old.
    pub(crate) incarnation: Option<u64>,
    pub(crate) addresses: Vec<IpAddr>,
    /// As [`Setup::unencrypted`].
    pub(crate) unencrypted: BTreeMap<String, IpAddr>,
    /// None: it keeps an agent, or its node has 0.4.0.
    pub(crate) end: Option<End>,
    /// The groups' addresses at which its server listens. None: it listens on all.
    pub(crate) listens_at: Option<BTreeSet<IpAddr>>,
    pub(crate) lineage: Option<u64>,
    /// Its copy has had at least this age (R7).
    pub(crate) age: u64,
    /// The node whose log it receives.
    pub(crate) streams_from: Option<NodeId>,
    /// A checksum of the server's configuration files.
    pub(crate) configuration: u32,
    pub(crate) series: Option<Series>,
    /// Its last audit has found something.
    pub(crate) has_finding: bool,
    /// Of a primary that acknowledges before it copies: its server does not answer, so it cannot hand over.
    pub(crate) is_busy: bool,
    /// Of a primary: the nodes for which it has a replication slot.
    pub(crate) slots: Vec<NodeId>,
    /// Of a primary: the logical slots that should outlast a failover.
    pub(crate) failover_slots: Vec<String>,
    /// Always true: a keeper of 0.4.0 asks only those that say so.
    pub(crate) compares: bool,
    /// It wants to know the positions of the other copies.
    pub(crate) question: Option<u64>,
    pub(crate) answer: Option<Answer>,
    /// It answers a call with the files of its server.
    pub(crate) offers_files: bool,
    /// Of an agent: it was demoted, and no other instance has been promoted since.
    pub(crate) demoted: bool,
    pub(crate) notice: Option<Notice>,
    /// The last notice of each node that this one's agent has been given.
    pub(crate) heard: BTreeMap<String, u64>,
}

/// The position of a copy at a moment after these questions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) questions: Vec<u64>,
    pub(crate) position: Position,
}

/// Another instance that runs on a member.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) report: Report,
}

/// The cluster at one look.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) nodes: Vec<NodeStatus>,
    pub(crate) peers: Vec<Peer>,
    /// The other nodes that have an instance, in any state.
    pub(crate) others: Vec<NodeId>,
    pub(crate) record: Option<Record>,
    pub(crate) options: Options,
    /// The functional level; 0 for an agent's keeper.
    pub(crate) level: u16,
    /// Those that the other nodes with an instance have last reported.
    pub(crate) ends: BTreeMap<NodeId, End>,
    /// The addresses of all nodes with an instance on networks without encryption.
    pub(crate) unencrypted: BTreeSet<IpAddr>,
    key: Option<TreeKey>,
}

impl View {
    pub(crate) fn value(&self, name: &str) -> Option<&TreeValue> {
        self.key.as_ref()?.value(name)
    }

    pub(crate) fn report(&self, node: NodeId) -> Option<Report> {
        if_readable(self.value(&report_value(node)))
    }

    pub(crate) fn instruction(&self, node: NodeId) -> Option<Instruction> {
        if_readable(self.value(&instruction_value(node)))
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == node)
    }

    pub(crate) fn name(&self, node: NodeId) -> &str {
        self.nodes.iter().find(|n| n.id == node.get()).map_or("", |n| &n.name)
    }

    /// None: the node is no member.
    pub(crate) fn incarnation(&self, name: &str) -> Option<u64> {
        let node = self.nodes.iter().find(|node| node.name.eq_ignore_ascii_case(name))?;
        if matches!(node.state, NodeState::Up | NodeState::Paused) {
            node.incarnation
        } else {
            None
        }
    }
}

#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    setup: &'a Setup,
    pub(crate) key: String,
    pub(crate) view: View,
    client: Option<Client>,
    /// None: the view is known to be old.
    read_at: Option<Instant>,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            key: replica::key(&setup.definition),
            view: View::default(),
            client: None,
            read_at: None,
        }
    }

    /// Changes of the key and all events wake the keeper.
    pub(crate) fn watching(setup: &'a Setup, inbox: &Inbox) -> Self {
        let cluster = Self::new(setup);
        let events = wolfpack_types::event::EventQuery { follow: true, ..Default::default() };
        for request in [
            Request::TreeWatch { key: cluster.key.clone(), recursive: false },
            Request::Events(events),
        ] {
            let inbox = inbox.clone();
            Service::of_node(&setup.run_dir)
                .follow(request, AFTER_NEWS, move || inbox.wake(|_| ()));
        }
        cluster
    }

    /// None: there is no such thing.
    pub(crate) fn ask(&mut self, request: &Request) -> Result<Option<Reply>> {
        let mut client = self
            .client
            .take()
            .map_or_else(|| Service::of_node(&self.setup.run_dir).connect(), Ok)?;
        let reply = match client.request(request) {
            Err(ClientError::Refused(e)) if e.kind == ErrorKind::Unknown => None,
            reply => Some(reply?),
        };
        self.client = Some(client);
        Ok(reply)
    }

    /// Reads the view if it may have changed. Without a service or a readable record, the last one stays.
    pub(crate) fn refresh(&mut self, inbox: &Inbox) {
        let news = inbox.state().news;
        if self.read_at.is_none_or(|at| {
            at.elapsed() > REFRESH || news.is_some_and(|news| at < news + AFTER_NEWS)
        }) {
            let began = Instant::now();
            self.read_at = self.read().ok().map(|()| began);
        }
    }

    pub(crate) fn read(&mut self) -> Result<()> {
        let Some(Reply::Nodes { nodes }) = self.ask(&Request::NodeStatus)? else {
            bail!("the service lists no nodes")
        };
        let mut view = View { nodes, ..View::default() };
        if let Some(Reply::TreeKey(key)) =
            self.ask(&Request::TreeGet { key: self.key.clone(), name: None })?
        {
            view.record = Record::read(&key.key, |name| key.value(name))?;
            view.key = Some(key);
        }
        if matches!(self.setup.kept, Kept::Server(_)) {
            view.options = self.options()?;
            view.level = self.level()?;
            view.unencrypted.extend(self.setup.unencrypted.values());
        }
        for node in &view.nodes {
            let Some(id) = NodeId::new(node.id).ok().filter(|&id| id != self.setup.node) else {
                continue;
            };
            let Some(instance) = self.instance(&node.name)? else { continue };
            view.others.push(id);
            let report = view.report(id);
            view.ends.extend(report.as_ref().and_then(|r| Some((id, r.end.clone()?))));
            view.unencrypted.extend(report.iter().flat_map(|r| r.unencrypted.values()));
            if !matches!(instance.state, ResourceState::Offline | ResourceState::Failed) {
                let report = report.filter(|r| r.incarnation == view.incarnation(&node.name));
                view.peers.push(Peer {
                    id,
                    name: node.name.clone(),
                    report: report.unwrap_or_default(),
                });
            }
        }
        self.view = view;
        Ok(())
    }

    fn instance(&mut self, node: &str) -> Result<Option<ResourceStatus>> {
        let resource = Some(instances::name(&self.setup.resource, node));
        Ok(match self.ask(&Request::ResourceStatus { resource })? {
            Some(Reply::Resources { mut resources }) => resources.pop(),
            _ => None,
        })
    }

    fn options(&mut self) -> Result<Options> {
        let own = self.instance(&self.setup.node_name)?;
        Ok(own.map_or_else(|| Ok(self.view.options.clone()), |r| Options::read(&r.properties))?)
    }

    fn level(&mut self) -> Result<u16> {
        if self.view.level == VersionRange::OWN.max {
            return Ok(self.view.level);
        }
        let (key, name) = FUNCTIONAL_LEVEL.place(());
        Ok(match self.ask(&Request::TreeGet { key: key.into(), name: None })? {
            Some(Reply::TreeKey(key)) => {
                version::level(key.value(&name).and_then(|value| FUNCTIONAL_LEVEL.read(value)))
            }
            _ => version::level(None),
        })
    }

    /// Deletes the instruction about a node, unless another one has replaced it.
    pub(crate) fn end_instruction(&mut self, node: NodeId) -> Result<()> {
        let key = self.key.clone();
        let name = instruction_value(node);
        let Some(value) = self.view.value(&name).cloned() else { return Ok(()) };
        let same = Precondition::ValueEquals { key: key.clone(), name: name.clone(), value };
        let ops = vec![TreeOp::DeleteValue { key, name }];
        self.apply(Transaction { preconditions: vec![same], ops })
    }

    /// Has all other copies replaced by clones, also those whose nodes are down. Earlier releases ignore it.
    pub(crate) fn condemn_others(&mut self) -> Result<()> {
        let condemn =
            |&node: &NodeId| set(self.key.clone(), &instruction_value(node), &Instruction::Rebuild);
        let ops = self.view.others.iter().map(condemn).collect();
        let unchanged = self.view.record.map(|record| record.standing.unchanged_in(&self.key));
        self.apply(Transaction { preconditions: unchanged.into_iter().collect(), ops })
    }

    /// After an error it may still be carried out.
    pub(crate) fn apply(&mut self, transaction: Transaction) -> Result<()> {
        self.read_at = None;
        self.ask(&Request::TreeApply { transaction })?.map(drop).context("its key was deleted")
    }

    pub(crate) fn write(&mut self, op: TreeOp) -> Result<()> {
        self.apply(Transaction { preconditions: Vec::new(), ops: vec![op] })
    }

    /// Returns whether the database has this report.
    pub(crate) fn publish(&mut self, report: &Report) -> bool {
        let Setup { node, node_name, addresses, unencrypted, .. } = self.setup;
        let incarnation = self.view.incarnation(node_name);
        let report = Report {
            incarnation,
            addresses: addresses.clone(),
            unencrypted: unencrypted.clone(),
            ..report.clone()
        };
        self.view.report(*node).as_ref() == Some(&report)
            || self.write(set(self.key.clone(), &report_value(*node), &report)).is_ok()
    }
}
