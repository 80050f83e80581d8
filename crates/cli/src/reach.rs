//! Determines a command's target: a cluster, which may be remote, or this machine.

use crate::args::{Args, Command};
use crate::commands::cluster::Cluster;
use crate::commands::database::Database;
use crate::commands::node::Node;
use crate::exit::{Exit, Failure};
use crate::session::Session;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reach {
    Anywhere,
    /// This machine, whatever cluster its user has logged in to.
    Machine,
    /// The node on which it is run: its files or its keys.
    Node,
}

const fn of(command: &Command) -> Reach {
    match command {
        Command::Cluster(Cluster::Create { .. })
        | Command::Node(Node::Join(_))
        | Command::Validate
        | Command::IfOwner(_)
        | Command::Diagnose { .. } => Reach::Machine,
        Command::Node(Node::Token(_) | Node::Admit | Node::Prepare)
        | Command::Cluster(Cluster::Readdress(_) | Cluster::Dissolve(_))
        | Command::LogLevel { .. }
        | Command::Database(Database::Backup { .. } | Database::Restore(_)) => Reach::Node,
        _ => Reach::Anywhere,
    }
}

/// The session that fits the command.
///
/// # Errors
/// The command works on a node only, and another cluster is meant.
pub(crate) fn session(args: &Args) -> Result<Session, Failure> {
    let session = args.session.clone();
    match of(&args.command) {
        Reach::Machine if session.cluster.is_none() => Ok(session.here()),
        Reach::Anywhere => Ok(session),
        Reach::Machine | Reach::Node if session.is_afar() => {
            let what = "this command works only on the node itself";
            Err(Failure::new(Exit::Usage, what, "run it there as root, for example over ssh"))
        }
        Reach::Machine | Reach::Node => Ok(session),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn what_touches_a_machine_is_not_for_another() {
        let session = |line: &str| {
            let args = Args::try_parse_from(line.split(' ')).unwrap();
            session(&args).map(|session| session.is_here)
        };
        assert_eq!(session("wolfpack --cluster far status"), Ok(false));
        assert_eq!(session("wolfpack --socket /s node token"), Ok(false));
        assert_eq!(session("wolfpack validate"), Ok(true));
        for line in ["node token", "validate", "database backup /b", "cluster create x"] {
            let refused = session(&format!("wolfpack --cluster far {line}")).unwrap_err();
            assert_eq!(refused.exit, Exit::Usage, "{line}");
        }
    }
}
