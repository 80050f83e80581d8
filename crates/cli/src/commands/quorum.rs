//! `wolfpack quorum`: shows and changes the votes and the witness.

use std::collections::BTreeMap;

use clap::builder::PossibleValuesParser;
use clap::{Subcommand, ValueEnum};
use wolfpack_admin::api::Request;
use wolfpack_types::membership::QuorumType;
use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::register::Exclusion;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::render::show;
use crate::session::Session;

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

pub(crate) fn run(session: &Session, output: &mut Output, command: &Quorum) -> Result<(), Failure> {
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
        let failure = run(&forced.session, &mut output, command).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.what.contains("nodes 'b', 'c' are switched off"), "{}", failure.what);
        assert!(failure.advice.contains("Both may then write"), "{}", failure.advice);
        let discarded = args("node discard");
        let Command::Node(command) = &discarded.command else { panic!("something else") };
        let failure =
            crate::commands::node::run(&discarded.session, &mut output, command).unwrap_err();
        assert!(failure.advice.contains("--yes"), "{}", failure.advice);
    }
}
