//! `wolfpack node token` and `wolfpack node join`: add a machine to a running cluster.
//!
//! ```text
//!   member                                          new machine
//!   node token: secret, member's addresses -------> node join TOKEN (carried by the administrator)
//!   node admit <== TCP, cluster port =============> its identity, key and addresses
//!     NodeAdmit: all members learn of it
//!     configuration, cluster key =================> written; units started; it joins by itself
//! ```
//!
//! The handshake is defined in [`wolfpack_netdrv::join`]. `wolfpackd` takes no part in it: a
//! separate process listens, and only while a token is valid.

mod config;
mod guest;
mod host;
mod ledger;
mod token;
mod wire;

use std::time::Duration;

use clap::Args as ClapArgs;

pub(crate) use guest::join;
pub(crate) use host::{admit, still_open, token};

/// How a token is to be.
#[derive(ClapArgs, Clone, Debug)]
pub(crate) struct TokenOptions {
    /// Minutes for which one machine can use it
    #[arg(long, value_name = "MINUTES", default_value_t = 30,
          value_parser = clap::value_parser!(u64).range(1..=1440))]
    valid: u64,
    /// Accept the machine in this command, for systems without systemd; ends with the token
    #[arg(long)]
    foreground: bool,
    /// Revoke this token, or all tokens of this node, instead of creating one
    #[arg(long, value_name = "TOKEN", num_args = 0..=1, conflicts_with_all = ["valid", "foreground"])]
    revoke: Option<Option<String>>,
}

impl TokenOptions {
    const fn valid(&self) -> Duration {
        Duration::from_secs(self.valid * 60)
    }
}

/// How a machine joins.
#[derive(ClapArgs, Clone, Debug)]
pub(crate) struct JoinOptions {
    /// The token that 'wolfpack node token' printed on a node of the cluster; '-' reads it from standard
    /// input, because all users of this machine can see the arguments of running commands
    token: String,
    /// Name of this node; default: the host name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// This machine's interface or address on a network of the cluster; may be repeated; default:
    /// the one in the subnet of another node
    #[arg(long = "network", value_name = "NAME=INTERFACE")]
    networks: Vec<String>,
    /// Leave the present cluster, if this machine is its only node and it has no groups
    #[arg(long)]
    leave: bool,
}
