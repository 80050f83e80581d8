//! `wolfpack quorum` and `wolfpack node`: votes and membership.

use std::collections::BTreeMap;

use clap::builder::PossibleValuesParser;
use clap::{Subcommand, ValueEnum};
use wolfpack_insight::instances::running_on;
use wolfpack_types::api::{ClusterStatus, NodeState, Reply, Request};
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::register::Exclusion;

use crate::exit::{Exit, Failure, keep_named};
use crate::output::Output;
use crate::policy::{self, NodeSet};
use crate::render::{self, show};
use crate::session::Session;
use crate::wait::{Goal, Wait, change_and_wait};

#[derive(Subcommand, Debug)]
pub(crate) enum Quorum {
    /// Show votes and witness
    #[command(alias = "status")]
    Show,
    /// Explain which losses the quorum survives, or which nodes are missing
    Explain,
    /// Change quorum type, witness or votes
    #[command(after_help = ON_LOSS)]
    Set {
        #[arg(long = "type", value_name = "TYPE",
              value_parser = PossibleValuesParser::new(QuorumType::ALL.map(QuorumType::name)))]
        kind: Option<String>,
        /// The witness: iscsi://host:port/iqn/lun, /dev/sdX, share:/directory, file:/path, or the line of
        /// 'wolfpack-witness invite' on another machine; '-' reads it from standard input
        #[arg(long, value_name = "PLACE", value_parser = crate::flags::witness)]
        witness: Option<String>,
        /// How other nodes are kept away from the witness disk
        #[arg(long, value_enum, value_name = "HOW")]
        exclusion: Option<ExclusionName>,
        /// Votes of a node; may be repeated
        #[arg(long = "votes", value_name = "NODE=VOTES", value_parser = votes)]
        votes: Vec<(String, u8)>,
        /// Remove the votes of lost nodes until they return
        #[arg(long, value_name = "YES|NO", value_parser = yes_or_no)]
        dynamic: Option<bool>,
        /// Two nodes without a witness: what one does when the other, which runs the groups, is lost
        #[arg(long, value_name = "CHOICE", value_parser = crate::flags::owner_loss())]
        on_loss: Option<OwnerLoss>,
        /// Accept a witness that has other data, and overwrite it
        #[arg(long)]
        overwrite: bool,
    },
    /// Make another member the leader and owner of the quorum resource
    Move {
        /// The new leader
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Continue without quorum; only if the missing nodes are certainly off
    #[command(after_help = FORCE_RISK)]
    Force {
        /// Nodes that are certainly off, or cut off from all disks and clients
        #[arg(long, value_name = "NODE", num_args = 1.., value_delimiter = ',', required = true)]
        dead: Vec<String>,
        /// Confirm the risk
        #[arg(long)]
        yes: bool,
    },
}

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
    Leave(crate::life::Leave),
    /// Remove a node from the cluster, also a dead one; its machine stays as it is
    #[command(aliases = ["evict", "delete"])]
    Remove { name: String },
    /// Prepare this machine for the mirrors and roles of its node, as 'node join' does
    Prepare,
    /// Create a token for one machine ('wolfpack node join' there)
    Token(crate::join::TokenOptions),
    /// Add this machine to the cluster of the token
    Join(crate::join::JoinOptions),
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
    Update(crate::update::Update),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum ExclusionName {
    /// SCSI-2 reservation
    Reserve,
    /// No reservation
    None,
    /// SCSI-3 persistent reservations
    Persistent,
    /// The first that works: persistent, else reserve
    Auto,
}

impl From<ExclusionName> for Exclusion {
    fn from(name: ExclusionName) -> Self {
        match name {
            ExclusionName::Reserve => Self::Reserve,
            ExclusionName::None => Self::None,
            ExclusionName::Persistent => Self::Persistent,
            ExclusionName::Auto => Self::Auto,
        }
    }
}

const ON_LOSS: &str = "\
Of two nodes without a witness, the one that runs the groups has the deciding vote. When that one is lost:
  wait        the other waits until 'wolfpack quorum force' confirms that it is off (the default)
  fence       the other has it switched off by a fencing agent, and takes over
  take-over   the other takes over unless the addresses are defended. If the clients' network is split, both
              serve, as with keepalived. Not with disks, replicas or virtual machines";

/// What forcing a quorum risks.
const FORCE_RISK: &str = "\
Risk: if a node that you name here is running, it may continue its groups while this node starts the same
ones. Both may then write to disks without a fence. Changes that only the named nodes have are lost. So
first switch these nodes off, check that they are off, and keep them off until they can reach this node.
A group on a mirrored disk or a replica then waits until the copies have met, or until you choose one.
When they return, they join the forced cluster. Only if a quorum was forced on two sides, these never
merge by themselves: choose one side, and run 'wolfpack node discard' on each node of the other.";

/// What giving up a copy risks.
const DISCARD_RISK: &str = "\
Risk: the groups of this node stop, and changes that only its copy of the database has are lost. Use it
if a quorum was forced on two sides, on the nodes of the side to give up: they cannot join otherwise.";

fn votes(text: &str) -> Result<(String, u8), String> {
    let (node, votes) =
        text.split_once('=').filter(|(n, _)| !n.is_empty()).ok_or("expected NODE=VOTES")?;
    let votes = votes.parse().map_err(|_| format!("'{votes}' is not a number of votes"))?;
    Ok((node.to_owned(), votes))
}

fn yes_or_no(text: &str) -> Result<bool, String> {
    match text {
        "yes" | "on" | "true" => Ok(true),
        "no" | "off" | "false" => Ok(false),
        _ => Err("expected yes or no".into()),
    }
}

pub(crate) fn quorum(
    session: &Session,
    output: &mut Output,
    command: &Quorum,
) -> Result<(), Failure> {
    match command {
        Quorum::Show => show(session, output, &Request::QuorumShow),
        Quorum::Explain => show(session, output, &Request::QuorumExplain),
        Quorum::Set { .. } => {
            let request = set_request(command).map_err(|e| Failure::new(Exit::Usage, e, ""))?;
            let done = "the quorum settings are changed; 'wolfpack quorum explain' shows what is in \
                 effect";
            session.change(output, &request, done)
        }
        Quorum::Move { to } => {
            let request = Request::QuorumMove { to: Some(to.clone()) };
            session.change(output, &request, &format!("the quorum resource moves to node '{to}'"))
        }
        Quorum::Force { dead, yes } => {
            if !yes {
                let what = format!(
                    "nothing was done: first make sure that {} switched off",
                    listed(dead, "is", "are")
                );
                return Err(Failure::new(
                    Exit::Usage,
                    what,
                    format!("{FORCE_RISK}\n  To continue, add --yes"),
                ));
            }
            let request = Request::QuorumForce { dead: dead.clone() };
            let done = "this node continues without them; a group with a mirror or a replica waits \
                 until you choose its copy, and 'wolfpack status' has that command";
            session.change(output, &request, done)
        }
    }
}

fn set_request(command: &Quorum) -> Result<Request, String> {
    let Quorum::Set { kind, witness, exclusion, votes, dynamic, on_loss, overwrite } = command
    else {
        return Err("this command sets nothing".into());
    };
    let mut weights = BTreeMap::new();
    for (node, votes) in votes {
        if weights.insert(node.clone(), *votes).is_some() {
            return Err(format!("the votes of node '{node}' are set twice"));
        }
    }
    let nothing = kind.is_none() && witness.is_none() && exclusion.is_none() && dynamic.is_none();
    if nothing && weights.is_empty() && on_loss.is_none() {
        let flags = "--type, --witness, --exclusion, --votes, --dynamic, --on-loss";
        return Err(format!("use at least one of {flags}"));
    }
    Ok(Request::QuorumSet {
        kind: kind.as_deref().and_then(QuorumType::parse),
        witness: witness.clone().map(Into::into),
        exclusion: exclusion.map(Into::into),
        weights,
        dynamic: *dynamic,
        overwrite: *overwrite,
        on_loss: *on_loss,
        room: None,
    })
}

/// The request that lets further nodes join a cluster without a witness.
pub(crate) fn by_majority(on_loss: Option<OwnerLoss>) -> Request {
    Request::QuorumSet {
        kind: Some(QuorumType::Majority),
        witness: None,
        exclusion: None,
        weights: BTreeMap::new(),
        dynamic: None,
        on_loss,
        overwrite: false,
        room: None,
    }
}

/// Names as the subject of a sentence.
fn listed(names: &[String], one: &str, many: &str) -> String {
    match names {
        [only] => format!("node '{only}' {one}"),
        all => format!("nodes '{}' {many}", all.join("', '")),
    }
}

pub(crate) fn node(session: &Session, output: &mut Output, command: &Node) -> Result<(), Failure> {
    match command {
        Node::List { verbose: false } => show(session, output, &Request::NodeStatus),
        Node::List { verbose: true } => {
            let reply = session.ask(&Request::ClusterStatus)?;
            output.reply(&reply, || match &reply {
                Reply::Cluster(status) => render::nodes_in_full(status),
                other => render::reply(other),
            })
        }
        Node::Update(update) => crate::update::run(session, output, update),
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
                crate::join::still_open()
            );
            session.change(output, &request, &done)
        }
        Node::Leave(asked) => asked.run(session, output),
        Node::Prepare => crate::life::prepare(session, output),
        Node::Token(options) => crate::join::token(session, output, options),
        Node::Join(options) => crate::join::join(session, output, options),
        Node::Admit => crate::join::admit(session),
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Args, Command};

    fn parse(line: &str) -> Result<Command, clap::Error> {
        Args::try_parse_from(std::iter::once("wolfpack").chain(line.split(' '))).map(|a| a.command)
    }

    fn set(line: &str) -> Result<Request, String> {
        match parse(line).map_err(|e| e.to_string())? {
            Command::Quorum(command) => set_request(&command),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn what_is_not_given_stays() {
        let request = set("quorum set --type node-and-share --witness share:/mnt/w").unwrap();
        let expected = Request::QuorumSet {
            kind: Some(QuorumType::NodeAndShare),
            witness: Some("share:/mnt/w".into()),
            exclusion: None,
            weights: BTreeMap::new(),
            dynamic: None,
            overwrite: false,
            on_loss: None,
            room: None,
        };
        assert_eq!(request, expected);
        let Request::QuorumSet { weights, dynamic, exclusion, .. } =
            set("quorum set --votes a=2 --votes b=0 --dynamic yes --exclusion reserve").unwrap()
        else {
            panic!("something else")
        };
        assert_eq!(weights, BTreeMap::from([("a".into(), 2), ("b".into(), 0)]));
        assert_eq!((dynamic, exclusion), (Some(true), Some(Exclusion::Reserve)));
    }

    #[test]
    fn mistakes_are_named() {
        for (line, word) in [
            ("quorum set", "use at least one of"),
            ("quorum set --type most", "node-and-share"),
            ("quorum set --votes a", "NODE=VOTES"),
            ("quorum set --votes a=many", "'many'"),
            ("quorum set --votes a=300", "'300'"),
            ("quorum set --votes a=1 --votes a=2", "twice"),
            ("quorum set --dynamic perhaps", "yes or no"),
            ("quorum force", "--dead"),
            ("quorum move", "--to"),
        ] {
            let why = set(line).unwrap_err();
            assert!(why.contains(word), "{line}: {why}");
        }
    }

    #[test]
    fn force_and_discard_say_what_they_risk_and_do_nothing_without_a_yes() {
        let args = |line: &str| {
            Args::try_parse_from(std::iter::once("wolfpack").chain(line.split(' '))).unwrap()
        };
        let mut output = Output::new(true);
        let forced = args("quorum force --dead b,c");
        let Command::Quorum(command) = &forced.command else { panic!("something else") };
        let failure = quorum(&forced.session, &mut output, command).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.what.contains("nodes 'b', 'c' are switched off"), "{}", failure.what);
        assert!(failure.advice.contains("Both may then write"), "{}", failure.advice);
        let discarded = args("node discard");
        let Command::Node(command) = &discarded.command else { panic!("something else") };
        let failure = node(&discarded.session, &mut output, command).unwrap_err();
        assert!(failure.advice.contains("--yes"), "{}", failure.advice);
    }
}
