//! `wolfpack database restore`: restarts the cluster from a backup, first stopping the running
//! cluster if necessary.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use wolfpack_admin::api::{Reply, Request, ServiceState};
use wolfpack_insight::{access, clock};

use crate::commands::database::absolute;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;

/// Groups may take long to go offline.
const STOP_TIMEOUT: Duration = Duration::from_mins(30);
const PAUSE: Duration = Duration::from_millis(200);

/// The leases of lost nodes are waited for.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);

/// What follows from a restore.
const RESTORE_RISK: &str = "\
This restarts the cluster on this node with the database of the backup. Later changes are lost on all
nodes: groups, resources, settings and nodes are as they were at the time of the backup. Nodes that have
joined since are evicted. With --stop-cluster, tokens and settings of the API stay as they are now.
The data on the groups' disks is not changed. Groups that should be online start here immediately. The
other nodes get the restored database when they start.
A group on a mirrored disk waits until the two copies have met, or for 'wolfpack disk choose'.
With --stop-cluster, all groups go offline first, and all running nodes restart.
If a node that is named with --dead is running, it may continue its groups while this node starts the
same ones. Both may then write to disks without a fence. So check first that these nodes are off.";

#[derive(Args, Debug)]
pub(crate) struct Restore {
    file: PathBuf,
    /// Stop the running cluster first; its database is saved as FILE.replaced-TIME
    #[arg(long)]
    stop_cluster: bool,
    /// The nodes that are not running; they must be switched off
    #[arg(long, value_name = "NODE", num_args = 1.., value_delimiter = ',')]
    dead: Vec<String>,
    /// Accept a backup of another cluster
    #[arg(long)]
    foreign: bool,
    /// Confirm the consequences
    #[arg(long)]
    yes: bool,
}

impl Restore {
    pub(crate) fn run(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        if !self.yes {
            let advice = format!("{RESTORE_RISK}\n  To continue, add --yes");
            return Err(Failure::new(
                Exit::Usage,
                "nothing was done: this cannot be undone",
                advice,
            ));
        }
        let file = absolute(&self.file)?;
        let session = session.waiting_at_least(RESTORE_TIMEOUT);
        let restore = |access_from| Request::Restore {
            file: file.clone(),
            dead: self.dead.clone(),
            foreign: self.foreign,
            access_from,
        };
        let reply = if self.stop_cluster && session.service().status()?.view.is_some() {
            let saved = self.stop(&session, output, file.clone())?;
            let request = restore(Some(saved.clone()));
            when_all_are_back(&session, &request).map_err(|failure| {
                let advice = format!(
                    "the cluster is stopped. Repeat this command when all nodes run, or name those \
                     that are off with --dead. The former database is in {saved}"
                );
                Failure { advice, ..failure }
            })?
        } else {
            // After an attempt that has stopped the cluster.
            let saved = self.stop_cluster.then(|| last_saved(Path::new(&file))).flatten();
            let revives = saved.is_none();
            let reply = session.ask(&restore(saved))?;
            if revives {
                tell_of_tokens(&session, output);
            }
            reply
        };
        output.reply(&reply, || "the cluster restarts from the backup; see 'wolfpack status' for groups that wait for you".to_owned())
    }

    /// Saves the database, says where, and waits until this node has none.
    fn stop(
        &self,
        session: &Session,
        output: &mut Output,
        file: String,
    ) -> Result<String, Failure> {
        let saved = format!("{file}.replaced-{}", clock::now_us() / clock::SECOND);
        session.ask(&Request::Backup { file: saved.clone() })?;
        let stop = Request::StopForRestore { file, dead: self.dead.clone(), foreign: self.foreign };
        if let Err(failure) = session.ask(&stop) {
            // Any other failure leaves open whether the cluster stops.
            if matches!(failure.exit, Exit::Invalid | Exit::Unknown) {
                let _ = std::fs::remove_file(&saved);
            }
            return Err(failure);
        }
        output.progress(&format!("the present database is saved in {saved}"));
        output.progress("all groups go offline, and all nodes restart");
        let until = Instant::now() + STOP_TIMEOUT;
        while !session.service().status().is_ok_and(|s| s.state == ServiceState::Empty) {
            if Instant::now() >= until {
                let what = "the cluster service of this node has not restarted";
                return Err(Failure::new(Exit::Busy, what, "see 'journalctl -u wolfpackd'"));
            }
            thread::sleep(PAUSE);
        }
        Ok(saved)
    }
}

/// The newest database that was saved before a restore of this file.
fn last_saved(file: &Path) -> Option<String> {
    let start = format!("{}.replaced-", file.to_str()?);
    let beside = std::fs::read_dir(file.parent()?).ok()?.flatten();
    let times = beside.filter_map(|e| e.path().to_str()?.strip_prefix(&start)?.parse::<u64>().ok());
    times.max().map(|time| format!("{start}{time}"))
}

/// Without the former database nothing says which of them were revoked after the backup.
fn tell_of_tokens(session: &Session, output: &mut Output) {
    let now_s = clock::now_us() / clock::SECOND;
    let tokens = access::read(&session.service()).map(|access| access.tokens).unwrap_or_default();
    let valid: Vec<_> =
        tokens.iter().filter(|t| t.is_valid(now_s)).map(|t| t.name.as_str()).collect();
    if !valid.is_empty() {
        output.progress(&format!(
            "warning: the tokens of the backup are valid, also those that were revoked since: {}. \
             Check them with 'wolfpack access list'",
            valid.join(", ")
        ));
    }
}

/// The restore is refused, and changes nothing, as long as another node still stops or starts.
fn when_all_are_back(session: &Session, request: &Request) -> Result<Reply, Failure> {
    let until = Instant::now() + RESTORE_TIMEOUT;
    loop {
        match session.ask(request) {
            Err(failure) if failure.exit == Exit::Invalid && Instant::now() < until => {
                thread::sleep(PAUSE);
            }
            done => return done,
        }
    }
}
