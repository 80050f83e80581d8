//! `wolfpack network` and `wolfpack network-interface`: show the networks and the paths between nodes.

pub(crate) mod capture;

use clap::Subcommand;
use wolfpack_admin::api::Request;

use crate::exit::Failure;
use crate::output::Output;
use crate::output::render::show;
use crate::session::Session;

#[derive(Subcommand, Debug)]
pub(crate) enum Network {
    /// List the networks with their states
    #[command(alias = "status")]
    List {
        /// The released `network status NAME`.
        #[arg(hide = true)]
        name: Option<String>,
        /// With loss, round trip, jitter and last gaps of each path from this node
        #[arg(long)]
        paths: bool,
    },
    /// Show one network
    Show {
        name: String,
        /// With loss, round trip, jitter and last gaps of each path from this node
        #[arg(long)]
        paths: bool,
    },
    /// Show this node's network driver: event loop, delays, datagrams, refusals
    Driver,
    /// Decode captured cluster traffic
    Dump(capture::Dump),
}

#[derive(Subcommand, Debug)]
pub(crate) enum NetworkInterface {
    /// List each node's interfaces with their states
    #[command(alias = "status")]
    List,
}

pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &Network,
) -> Result<(), Failure> {
    match command {
        Network::List { name, paths } => {
            let request = Request::NetworkStatus { network: name.clone(), paths: *paths };
            show(session, output, &request)
        }
        Network::Show { name, paths } => {
            let request = Request::NetworkStatus { network: Some(name.clone()), paths: *paths };
            show(session, output, &request)
        }
        Network::Driver => show(session, output, &Request::NetworkDriver),
        Network::Dump(wanted) => capture::dump(wanted, output),
    }
}
