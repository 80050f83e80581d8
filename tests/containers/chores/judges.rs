//! The three judges. Their evidence comes from clients, the wire and another server, never from the cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use anyhow::{Context, Result, ensure};
use wolfpack_lab::commits::Commits;
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::Wire;
use wolfpack_lab::replicated::bin;
use wolfpack_lab::watch::address::AddressWatcher;
use wolfpack_vmlab::cluster::wait_for;

use crate::site::{GROUPS, address};

/// The forecast ends when a group may start. This much more is allowed for the start of the application,
/// for its client, and for debug builds on a busy host.
const START: Duration = Duration::from_secs(10);
const ASKER_HOST: u8 = 202;

/// The promise that was broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Violation {
    LostWrite,
    RanTwice,
    WasNotWell,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LostWrite => "VIOLATION: an acknowledged write is lost",
            Self::RanTwice => "VIOLATION: something ran twice",
            Self::WasNotWell => {
                "VIOLATION: all was said to be well, but the failover was not as forecast"
            }
        })
    }
}

pub(crate) struct Judges {
    client: Netns,
    commits: Commits,
    addresses: Vec<AddressWatcher>,
    ledgers: Vec<PathBuf>,
    /// Of work that need not go on all the time.
    occasional: Vec<PathBuf>,
}

impl Judges {
    pub(crate) fn start(
        client: &Netns,
        ledgers: Vec<PathBuf>,
        occasional: Vec<PathBuf>,
    ) -> Result<Self> {
        // The nodes' own addresses too: a former primary must not acknowledge anything.
        let servers = [address("shop"), Wire::Public.address(1), Wire::Public.address(2)];
        let asker = Wire::Public.address(ASKER_HOST);
        let watch =
            |group| AddressWatcher::start(client, Wire::Public.name(), asker, address(group));
        let addresses = GROUPS.into_iter().map(watch).collect::<Result<_>>()?;
        let commits = Commits::start(client, &servers)?;
        Ok(Self { client: client.clone(), commits, addresses, ledgers, occasional })
    }

    /// The first judge. Returns the number of acknowledged commits.
    pub(crate) fn nothing_is_lost(&self) -> Result<usize> {
        self.commits.outage(Instant::now())?;
        let acknowledged = self.commits.numbers();
        let stored = wait_for("the database", || {
            self.sql("postgres", "SELECT n FROM t").map_err(|e| format!("{e:#}"))
        })?;
        all_are_stored(&acknowledged, &stored).context(Violation::LostWrite)?;
        Ok(acknowledged.len())
    }

    /// The second judge.
    pub(crate) fn nothing_ran_twice(&self) -> Result<()> {
        let breaches: Vec<_> = self.addresses.iter().flat_map(AddressWatcher::breaches).collect();
        if let Some(first) = breaches.into_iter().next() {
            return Err(anyhow::Error::msg(first).context(Violation::RanTwice));
        }
        self.ledgers.iter().chain(&self.occasional).try_for_each(|ledger| {
            one_after_the_other(&fs::read_to_string(ledger)?).context(Violation::RanTwice)
        })
    }

    /// The third judge: after the power cut, all applications give their former answers again in time.
    pub(crate) fn answers_return(
        &self,
        former: &str,
        cut: Instant,
        forecast: Duration,
    ) -> Result<()> {
        loop {
            let is_late = cut.elapsed() > forecast + START;
            let same = self.answers().and_then(|now| {
                ensure!(now == former, "the answers were {former:?}, and are {now:?}");
                Ok(())
            });
            if same.is_ok() || is_late {
                return same.context(Violation::WasNotWell);
            }
        }
    }

    /// What real clients get from the database and the proxy. Fails unless the worker works and commits pass.
    pub(crate) fn answers(&self) -> Result<String> {
        let progress = || {
            let sizes = self.ledgers.iter().map(|ledger| Ok(fs::metadata(ledger)?.len()));
            anyhow::Ok((sizes.collect::<Result<Vec<_>>>()?, self.commits.numbers().len()))
        };
        let before = progress()?;
        thread::sleep(Duration::from_millis(200));
        let after = progress()?;
        ensure!(
            after.0.iter().zip(&before.0).all(|(now, then)| now > then),
            "a worker does not work"
        );
        ensure!(after.1 > before.1, "the database takes no commits");
        let orders = self.sql("Old Orders", "SELECT count(*), sum(hashtext(md5)) FROM orders")?;
        let url = format!("http://{}/", address("proxy"));
        Ok(orders + &self.ask("curl", &["-fsS", "--noproxy", "*", "--max-time", "1", &url])?)
    }

    fn sql(&self, database: &str, query: &str) -> Result<String> {
        let host = address("shop");
        let server = format!(
            "host={host} user=postgres dbname='{database}' connect_timeout=2 \
             tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1"
        );
        self.ask(&format!("{}/psql", bin()), &["-XAtc", query, &server])
    }

    fn ask(&self, program: &str, args: &[&str]) -> Result<String> {
        let out = self.client.command(program)?.args(args).output()?;
        ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr).trim());
        Ok(String::from_utf8(out.stdout)?)
    }
}

fn all_are_stored(acknowledged: &[u64], rows: &str) -> Result<()> {
    let stored: BTreeSet<u64> = rows.lines().flat_map(str::parse).collect();
    let lost: Vec<_> = acknowledged.iter().filter(|n| !stored.contains(n)).collect();
    ensure!(
        lost.is_empty(),
        "{} of {} commits, first number {}",
        lost.len(),
        acknowledged.len(),
        lost[0]
    );
    Ok(())
}

/// Each line names a run of the worker. Once the next run has written, no earlier one may write again.
fn one_after_the_other(ledger: &str) -> Result<()> {
    let mut runs: Vec<_> = ledger.lines().collect();
    runs.dedup();
    let mut replaced = BTreeSet::new();
    for pair in runs.windows(2) {
        replaced.insert(pair[0]);
        ensure!(!replaced.contains(pair[1]), "the worker '{}' wrote beside '{}'", pair[1], pair[0]);
    }
    Ok(())
}

mod tests {
    use super::*;

    #[test]
    fn a_commit_may_be_stored_without_an_acknowledgement_but_not_the_reverse() {
        all_are_stored(&[1, 3], "3\n2\n1\n").unwrap();
        all_are_stored(&[1, 2, 3], "1\n3\n").unwrap_err();
    }

    #[test]
    fn a_worker_may_return_to_a_node_but_not_a_replaced_run() {
        one_after_the_other("a 1\na 1\nb 2\na 3\n").unwrap();
        one_after_the_other("a 1\nb 2\na 1\n").unwrap_err();
        one_after_the_other("a 1\nb 2\na 3\nb 2\n").unwrap_err();
    }
}
