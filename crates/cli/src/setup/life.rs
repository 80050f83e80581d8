//! The cluster's own life: commands that stop it, take nodes out, prepare a replacement, or change addresses.
//!
//! Each command derives its plan from the present state, so it can be interrupted and repeated.

mod leave;
mod prepare;
mod readdress;
mod shutdown;

use std::path::Path;
use std::time::{Duration, Instant};

use wolfpack_admin::api::ClusterStatus;

pub(crate) use leave::{Dissolve, Leave};
pub(crate) use prepare::{prepare, prepare_roles};
pub(crate) use readdress::Readdress;
pub(crate) use shutdown::shutdown;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

/// For a node that has just started to meet those that wait for it, and to get its lease.
const MEETING: Duration = Duration::from_secs(20);

/// For a command that changes the files and units which the package has set up.
fn as_this_node(session: &Session, act: &str) -> Result<(), Failure> {
    if session.socket != Path::new(wolfpack_client::DEFAULT_SOCKET) {
        let what = format!("only the node with the usual socket can {act}");
        return Err(Failure::new(Exit::Usage, what, "omit --socket, and unset WOLFPACK_SOCKET"));
    }
    crate::setup::as_root(act)
}

fn quorate(session: &Session) -> Option<ClusterStatus> {
    session.service().status().ok().filter(|status| status.quorum.has_quorum)
}

fn await_quorum(session: &Session) -> Option<ClusterStatus> {
    let began = Instant::now();
    loop {
        let status = quorate(session);
        if status.is_some() || began.elapsed() > MEETING {
            return status;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Consent {
    /// Carry the plan out without a question
    #[arg(long, short)]
    yes: bool,
    /// Only show the plan
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

impl Consent {
    /// Shows the plan, and returns whether it is to be carried out.
    pub(crate) fn to(self, output: &mut Output, plan: &[String]) -> Result<bool, Failure> {
        let steps = plan.iter().zip(1..).map(|(step, number)| format!("\n{number:>4}. {step}"));
        let text = format!("Plan:{}", String::from_iter(steps));
        if self.dry_run {
            let shown = serde_json::json!({ "reply": "plan", "steps": plan });
            return output.local(&shown, &(text + "\nNothing was changed.")).map(|()| false);
        }
        output.progress(&text);
        if self.yes || crate::setup::wanted("Go on?") {
            return Ok(true);
        }
        Err(Failure::new(Exit::Usage, "nothing was done", "to continue, add --yes"))
    }
}
