//! The global flags, and the service to which commands are sent.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_client::DEFAULT_SOCKET;
use wolfpack_insight::Service;
use wolfpack_types::caller::{Caller, Right};

use crate::exit::Failure;
use crate::flags::seconds;
use crate::output::Output;
use crate::remote::Far;

/// What a machine has that belongs to a cluster.
pub(crate) const CONFIG: &str = "/etc/wolfpack/wolfpack.toml";

/// Below the options of the command itself.
const EVERYWHERE: &str = "Global options";

#[derive(Args, Clone, Debug)]
pub(crate) struct Session {
    /// Print JSON, one object per line
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub(crate) json: bool,
    /// Socket of the service on this node
    #[arg(
        long,
        global = true,
        help_heading = EVERYWHERE,
        value_name = "PATH",
        env = "WOLFPACK_SOCKET",
        default_value = DEFAULT_SOCKET
    )]
    pub(crate) socket: PathBuf,
    /// Ask a cluster that 'wolfpack login' has saved, instead of the service on this node
    #[arg(
        long,
        global = true,
        help_heading = EVERYWHERE,
        value_name = "NAME",
        env = "WOLFPACK_CLUSTER"
    )]
    pub(crate) cluster: Option<String>,
    /// Whatever this user has logged in to: the command is about this machine.
    #[arg(skip)]
    pub(crate) is_here: bool,
    /// Seconds to wait for the service's answer
    #[arg(
        long,
        global = true,
        help_heading = EVERYWHERE,
        value_name = "SECONDS",
        default_value_t = 15,
        value_parser = |text: &str| seconds(text, 3600)
    )]
    timeout: u64,
}

/// The person who has become root. The service takes root's word for that, and no other user's.
fn behind_sudo() -> Option<Caller> {
    let user = std::env::var("SUDO_USER").ok().filter(|user| !["", "root"].contains(&&**user))?;
    let person = Caller { user, right: Right::Superuser, way: "sudo".into() };
    nix::unistd::geteuid().is_root().then_some(person)
}

impl Session {
    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// The service that is asked: of this node, or of a cluster elsewhere.
    pub(crate) fn service(&self) -> Service {
        match self.afar() {
            Some(far) => {
                let name = far.name();
                Service::behind(Arc::new(far), &name, self.timeout())
            }
            None => {
                let service = Service::new(&self.socket, self.timeout());
                match behind_sudo() {
                    Some(person) => service.on_behalf(person, None),
                    None => service,
                }
            }
        }
    }

    /// The cluster elsewhere that commands are for. On a node it has to be named: nobody is to stop the groups of
    /// another cluster because of a login of last week.
    pub(crate) fn afar(&self) -> Option<Far> {
        if self.is_here {
            return None;
        }
        match &self.cluster {
            Some(name) => Some(Far::named(name).within(self.timeout())),
            None if self.is_node() => None,
            None => Far::last().map(|far| far.within(self.timeout())),
        }
    }

    /// The same, for a command about this machine.
    pub(crate) fn here(self) -> Self {
        Self { is_here: true, ..self }
    }

    pub(crate) fn is_afar(&self) -> bool {
        self.afar().is_some()
    }

    /// Whether this machine has a cluster service, or a socket was named.
    pub(crate) fn is_node(&self) -> bool {
        self.socket != Path::new(DEFAULT_SOCKET)
            || self.socket.exists()
            || Path::new(CONFIG).exists()
    }

    /// What a shell asks while somebody types.
    pub(crate) fn of_environment(timeout: u64) -> Self {
        let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let socket = set("WOLFPACK_SOCKET").unwrap_or_else(|| DEFAULT_SOCKET.into());
        let cluster = set("WOLFPACK_CLUSTER").and_then(|name| name.into_string().ok());
        Self { json: false, socket: socket.into(), cluster, is_here: false, timeout }
    }

    /// The same, for a question whose answer may take so long, or longer.
    pub(crate) fn waiting_at_least(&self, at_least: Duration) -> Self {
        Self { timeout: self.timeout.max(at_least.as_secs()), ..self.clone() }
    }

    pub(crate) fn ask(&self, request: &Request) -> Result<Reply, Failure> {
        Ok(self.service().ask(request)?)
    }

    /// Asks for a change and says that it is done.
    pub(crate) fn change(
        &self,
        output: &mut Output,
        request: &Request,
        done: &str,
    ) -> Result<(), Failure> {
        let reply = self.ask(request)?;
        output.reply(&reply, || done.to_owned())
    }
}
