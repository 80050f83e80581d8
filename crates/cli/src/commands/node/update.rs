//! `wolfpack node update`: orders the job that updates one node after the other.

use clap::{Args, ValueEnum};
use wolfpack_admin::jobs::{NodeUpdate, Order, Reboot};

use crate::exit::Failure;
use crate::flags::seconds;
use crate::output::Output;
use crate::session::Session;

#[derive(Args, Debug)]
pub(crate) struct Update {
    /// Only these nodes, in this order; default: all, the idle ones first
    #[arg(value_name = "NODE", value_delimiter = ',')]
    nodes: Vec<String>,
    /// A shell command to run as root on each drained node, instead of 'apt-get upgrade' or 'dnf upgrade'
    #[arg(long)]
    command: Option<String>,
    /// A reboot is needed for a new kernel, or if /run/reboot-required exists
    #[arg(long, value_enum, value_name = "WHEN", default_value = "if-needed")]
    reboot: When,
    /// How long a node may take to return; default: 30m
    #[arg(long, value_name = "TIME", value_parser = |text: &str| seconds(text, 86_400))]
    reboot_timeout: Option<u64>,
    /// Leave the groups where they are at the end, which saves a move
    #[arg(long)]
    stay: bool,
    /// Only show the plan, and how long each group's last move took
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum When {
    IfNeeded,
    Always,
    Never,
}

pub(crate) fn run(session: &Session, output: &mut Output, update: &Update) -> Result<(), Failure> {
    let order = NodeUpdate {
        nodes: update.nodes.clone(),
        command: update.command.as_deref().map(Into::into),
        reboot: match update.reboot {
            When::IfNeeded => Reboot::IfNeeded,
            When::Always => Reboot::Always,
            When::Never => Reboot::Never,
        },
        reboot_timeout_s: update.reboot_timeout,
        stay: update.stay,
    };
    crate::commands::job::start(session, output, Order::NodeUpdate(order), update.dry_run)
}
