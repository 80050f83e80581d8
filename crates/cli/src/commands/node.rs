//! `wolfpack node`: lists, drains, adds and removes nodes.

mod update;

use clap::Subcommand;
use wolfpack_admin::api::{ClusterStatus, NodeState, Reply, Request};
use wolfpack_insight::instances::running_on;

use crate::exit::{Exit, Failure, keep_named};
use crate::output::Output;
use crate::output::render::{self, show};
use crate::policy::{self, NodeSet};
use crate::session::Session;
use crate::wait::{Goal, Wait, change_and_wait};

#[derive(Subcommand, Debug)]
pub(crate) enum Node {
    /// List the nodes with their states, and the paths to them
    #[command(alias = "status")]
    List {
        /// Include the watchdog, and messages that this node refused
        #[arg(long, short)]
        verbose: bool,
    },
    /// Show one node with the groups that it runs
    Show { name: String },
    /// Move the node's groups away, and place none there until 'node resume'
    #[command(alias = "standby")]
    Drain {
        name: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Place no new groups on the node; those that it runs stay
    Pause {
        name: String,
        /// Move its groups to other nodes too, as 'node drain' does
        #[arg(long)]
        drain: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Change properties of a node
    Set(NodeSet),
    /// Let a node take groups again after a drain, a pause or repeated losses
    #[command(alias = "unstandby")]
    Resume { name: String },
    /// Take a running node out of the cluster, and make it a plain machine again
    Leave(crate::setup::life::Leave),
    /// Remove a node from the cluster, also a dead one; its machine stays as it is
    #[command(aliases = ["evict", "delete"])]
    Remove { name: String },
    /// Prepare this machine for the mirrors and roles of its node, as 'node join' does
    Prepare,
    /// Create a token for one machine ('wolfpack node join' there)
    Token(crate::setup::join::TokenOptions),
    /// Add this machine to the cluster of the token
    Join(crate::setup::join::JoinOptions),
    /// Accept machines with a token, while there are tokens (run by wolfpack-join.service)
    #[command(hide = true)]
    Admit,
    /// Permit a removed node to return; a new machine needs 'node token' and 'node join'
    Add { name: String },
    /// Discard this node's copy of the cluster database; it joins again like a new node
    #[command(after_help = DISCARD_RISK)]
    Discard {
        /// Confirm the risk
        #[arg(long)]
        yes: bool,
    },
    /// Drain, update and reboot one node after the other
    Update(update::Update),
}

/// What giving up a copy risks.
const DISCARD_RISK: &str = "\
Risk: the groups of this node stop, and changes that only its copy of the database has are lost. Use it
if a quorum was forced on two sides, on the nodes of the side to give up: they cannot join otherwise.";

pub(crate) fn run(session: &Session, output: &mut Output, command: &Node) -> Result<(), Failure> {
    match command {
        Node::List { verbose: false } => show(session, output, &Request::NodeStatus),
        Node::List { verbose: true } => {
            let reply = session.ask(&Request::ClusterStatus)?;
            output.reply(&reply, || match &reply {
                Reply::Cluster(status) => render::nodes_in_full(status),
                other => render::reply(other),
            })
        }
        Node::Update(update) => update::run(session, output, update),
        Node::Show { name } => show_node(session, output, name),
        Node::Drain { name, wait } | Node::Pause { name, drain: true, wait } => {
            // The request itself reports what is wrong with the service or the caller.
            if session.service().summary().is_ok_and(|status| is_last_resort(&status, name)) {
                output.progress(&format!(
                    "warning: no other node takes groups now, so those of node '{name}' stay; \
                     they move as soon as one does, unless you run 'wolfpack node resume {name}'"
                ));
            }
            let request = Request::NodePause { node: name.clone(), drain: true };
            change_and_wait(session, output, &request, wait.limit(), &Goal::Drained(name.clone()))
        }
        Node::Pause { name, .. } => {
            let request = Request::NodePause { node: name.clone(), drain: false };
            session.change(
                output,
                &request,
                &format!("node '{name}' is paused: it gets no new groups"),
            )
        }
        Node::Set(flags) => policy::node(session, output, flags),
        Node::Resume { name } => {
            let request = Request::NodeResume { node: name.clone() };
            session.change(output, &request, &format!("node '{name}' can take groups again"))
        }
        Node::Remove { name } => {
            let request = Request::NodeEvict { node: name.clone() };
            let done = format!(
                "node '{name}' is evicted from the cluster{}\nit still has the keys: run 'wolfpack \
                 key rotate'",
                crate::setup::join::still_open()
            );
            session.change(output, &request, &done)
        }
        Node::Leave(asked) => asked.run(session, output),
        Node::Prepare => crate::setup::life::prepare(session, output),
        Node::Token(options) => crate::setup::join::token(session, output, options),
        Node::Join(options) => crate::setup::join::join(session, output, options),
        Node::Admit => crate::setup::join::admit(session),
        Node::Add { name } => {
            let request = Request::NodeAdd { node: name.clone() };
            session.change(output, &request, &format!("node '{name}' may join: start its service"))
        }
        Node::Discard { yes } => {
            if !yes {
                let what = "nothing was done: this would discard this node's copy of the cluster";
                let advice = format!("{DISCARD_RISK}\n  To continue, add --yes");
                return Err(Failure::new(Exit::Usage, what, advice));
            }
            let done =
                "this node's copy is discarded; its service restarts and joins like a new node";
            session.change(output, &Request::NodeDiscard, done)
        }
    }
}

/// Whether the node runs groups, and every other node is down or paused.
fn is_last_resort(status: &ClusterStatus, name: &str) -> bool {
    running_on(name, &status.groups).next().is_some()
        && status.nodes.iter().all(|node| node.name == name || node.state != NodeState::Up)
}

fn show_node(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    let mut status = session.service().summary()?;
    keep_named(&mut status.nodes, "node", Some(name), |node| &node.name)?;
    let runs = Vec::from_iter(running_on(name, &status.groups).map(|group| group.name.as_str()));
    let runs = if runs.is_empty() { "no group".into() } else { runs.join(", ") };
    let reply = Reply::Nodes { nodes: status.nodes };
    output.reply(&reply, || format!("{}\nIt runs {runs}.", render::reply(&reply)))
}
