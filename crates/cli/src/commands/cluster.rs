//! `wolfpack cluster`: creates, configures, upgrades and ends the cluster.

pub(crate) mod address;

use clap::Subcommand;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_types::VersionRange;

use crate::commands::status;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::policy;
use crate::session::Session;
use crate::wait::Wait;

#[derive(Subcommand, Debug)]
pub(crate) enum Cluster {
    /// Create a cluster on this machine, or, if it has a configuration file, from the nodes in that
    /// file
    #[command(after_help = crate::setup::NEXT)]
    Create {
        /// Name of the new cluster
        name: String,
        /// Accept a witness disk that has other data, and overwrite it
        #[arg(long)]
        overwrite: bool,
        #[command(flatten)]
        setup: Box<crate::setup::SetupOptions>,
    },
    /// Show the cluster's state, problems first (same as 'wolfpack status')
    #[command(alias = "status")]
    Show {
        /// Keep it on the screen, with the newest events; q ends it
        #[arg(long, short)]
        watch: bool,
    },
    /// Change properties of the cluster
    Set(policy::ClusterSet),
    /// Switch on the new features after all nodes were upgraded; cannot be undone
    #[command(after_help = UPGRADE)]
    Upgrade {
        /// Succeed if the cluster is upgraded already
        #[arg(long)]
        if_needed: bool,
    },
    /// Stop all groups and the cluster service on all nodes
    #[command(after_help = SHUTDOWN)]
    Shutdown {
        /// Confirm the outage
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Change the IP addresses of nodes, before or after those of their machines
    #[command(after_help = READDRESS)]
    Readdress(crate::setup::life::Readdress),
    /// Make every role a plain server again with the newest data, and end the cluster
    #[command(alias = "destroy")]
    Dissolve(crate::setup::life::Dissolve),
}

const READDRESS: &str = "\
Run it on each node whose address changes, and on one that has the quorum. It changes no interface.";

/// How a cluster is upgraded.
const UPGRADE: &str = "\
First, on one node after the other, install the new package and run 'systemctl restart wolfpack-guard'.
Its groups move away; wait until it is a member again. Until 'cluster upgrade' the cluster uses the protocol
of the former release, and each node can return to that release. Afterwards it is refused.";

/// What shutting down means.
const SHUTDOWN: &str = "\
Groups that are online now come online again when the cluster service is started on the nodes
('systemctl start wolfpackd'): on their last or their preferred owners. To stop one node only, and keep
its groups running elsewhere, stop its cluster service.

Example, for the script of a UPS on every node:
  wolfpack cluster shutdown --yes --wait=300; systemctl poweroff";

pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &Cluster,
) -> Result<(), Failure> {
    match command {
        Cluster::Create { name, overwrite, setup } => {
            crate::setup::create(session, output, name, *overwrite, setup)
        }
        Cluster::Show { watch: true } => status::watch(session, output),
        Cluster::Show { .. } => status::status(session, output),
        Cluster::Set(flags) => policy::cluster(session, output, flags),
        Cluster::Upgrade { if_needed } => upgrade(session, output, *if_needed),
        Cluster::Shutdown { yes: false, .. } => {
            let what = "this stops all groups on all nodes";
            Err(Failure::new(Exit::Usage, what, "to continue, repeat it with --yes"))
        }
        Cluster::Shutdown { yes: true, wait } => {
            crate::setup::life::shutdown(session, output, wait.limit())
        }
        Cluster::Readdress(asked) => asked.run(session, output),
        Cluster::Dissolve(asked) => asked.run(session, output),
    }
}

fn upgrade(session: &Session, output: &mut Output, if_needed: bool) -> Result<(), Failure> {
    if if_needed && session.service().summary()?.protocol >= VersionRange::OWN.max {
        return output.reply(&Reply::Done { seq: 0 }, || "there is nothing to do".into());
    }
    let done =
        "the cluster now uses the newest protocol version of its nodes; older releases are refused";
    session.change(output, &Request::ClusterUpgrade, done)
}
