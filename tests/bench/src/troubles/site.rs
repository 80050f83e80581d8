//! Causes a trouble in the namespaces of any cluster, and reads its cost off the client's answers.

use std::fmt;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_lab::clock::{now_us, wait_for};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::watch::client::Client;

use super::Trouble;
use super::props::Props;

/// A longer time between two answers is an outage: the client asks every 5 ms.
const GAP_US: u64 = 100_000;
/// A cluster has settled when it has answered for so long. Pacemaker needs 8 s to notice a loss.
const CALM_US: u64 = 12_000_000;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Silence,
    NoCarrier,
    PrivateNetwork,
    OwnersCable,
    /// The owner's first, with a pause of the same length between two.
    CablesInTurn,
    AllStall,
    OwnerStalls,
    FrozenDisk,
    OneLink,
    Backend,
}

pub(super) struct Machine {
    /// As its application calls it in answers.
    pub(super) name: String,
    pub(super) ns: Netns,
    /// The switch's ends of its private and its public cable.
    pub(super) ports: [String; 2],
    pub(super) props: Props,
}

/// A cluster that serves its client.
pub(super) struct Site<'a> {
    /// It has the bridges `private` and `public`.
    pub(super) switch: &'a Netns,
    pub(super) machines: Vec<Machine>,
    pub(super) client: &'a Client,
    /// Changes the cluster's configuration, from an idle machine.
    pub(super) change: &'a dyn Fn(usize) -> Result<()>,
}

#[derive(Debug)]
pub(super) enum Cost {
    /// Microseconds without an answer, and what became of the application.
    Outage {
        after_us: u64,
        total_us: u64,
        fate: &'static str,
    },
    StaysDown,
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |us| Duration::from_micros(us).as_secs_f64();
        match *self {
            Self::Outage { after_us, total_us, fate } => {
                write!(f, "{:.1} ({:.1}), {fate}", seconds(after_us), seconds(total_us))
            }
            Self::StaysDown => write!(f, "not steady after {} s", TIMEOUT.as_secs()),
        }
    }
}

impl Site<'_> {
    pub(super) fn play(&self, trouble: Trouble) -> Result<Cost> {
        let owner = self.settled(0, CALM_US / 4)?;
        let before = applications(&self.machines[owner].ns)?;
        let begun = self.client.newest().context("the client has had an answer")?.at_us;
        self.cause(trouble, owner)?;
        let ended = now_us();
        let Ok(serving) = self.settled(ended, CALM_US) else { return Ok(Cost::StaysDown) };
        let times: Vec<u64> = self.client.answers_since(begun).iter().map(|a| a.at_us).collect();
        let fate = match serving == owner {
            true if applications(&self.machines[owner].ns)? == before => "kept",
            true => "restarted",
            false => "moved",
        };
        Ok(Cost::Outage { after_us: silence(&times, ended), total_us: silence(&times, 0), fate })
    }

    /// Waits until one machine has answered for `calm_us` after `since_us`, and returns it.
    fn settled(&self, since_us: u64, calm_us: u64) -> Result<usize> {
        wait_for("steady answers", TIMEOUT, || {
            // Each look copies thousands of answers.
            sleep(Duration::from_millis(200));
            let (now, from) = (now_us(), now_us() - calm_us);
            let answers = self.client.answers_since(from);
            let times = [from].into_iter().chain(answers.iter().map(|a| a.at_us)).chain([now]);
            let steady = from >= since_us && silence(&times.collect::<Vec<_>>(), 0) == 0;
            let serves = |m: &Machine| answers.iter().all(|a| a.node == m.name);
            let found = self.machines.iter().position(serves).filter(|_| steady);
            found.ok_or_else(|| format!("the newest is {:?}", answers.last()))
        })
    }

    fn cause(&self, (fault, span): Trouble, owner: usize) -> Result<()> {
        let all = &self.machines;
        let client_port = |n: usize| all[(owner + n) % all.len()].ports[1].as_str();
        match fault {
            Fault::Silence => self.switch_off(&["private", "public"], span),
            Fault::NoCarrier => {
                let ports = all.iter().flat_map(|m| &m.ports).map(String::as_str);
                self.switch_off(&ports.collect::<Vec<_>>(), span)
            }
            Fault::PrivateNetwork => self.switch_off(&["private"], span),
            Fault::OwnersCable => self.switch_off(&[client_port(0)], span),
            Fault::CablesInTurn => (0..all.len()).try_for_each(|n| {
                sleep(if n == 0 { Duration::ZERO } else { span });
                self.switch_off(&[client_port(n)], span)
            }),
            Fault::FrozenDisk => std::thread::scope(|scope| {
                let frozen = scope.spawn(all[owner].props.freezer(span));
                sleep(Duration::from_millis(300));
                (self.change)((owner + 1) % all.len())?;
                frozen.join().expect("it does not panic")
            }),
            Fault::OneLink => {
                let ports = [&all[owner], &all[usize::from(owner == 0)]]
                    .map(|m| m.ports.join(", "))
                    .join(", ");
                self.switch.nft(&format!(
                    "table bridge link {{ chain cut {{ type filter hook forward priority 0; iifname {{ {ports} }} oifname {{ {ports} }} drop; }}; }}"
                ))?;
                sleep(span);
                self.switch.nft("delete table bridge link")
            }
            Fault::Backend => {
                all.iter().try_for_each(|m| m.props.answer("502 Bad Gateway"))?;
                sleep(span);
                all.iter().try_for_each(|m| m.props.answer("200 OK"))
            }
            Fault::AllStall => stall(all, span),
            Fault::OwnerStalls => stall(&all[owner..=owner], span),
        }
    }

    fn switch_off(&self, links: &[&str], span: Duration) -> Result<()> {
        let set = |state: &str| {
            let lines: Vec<_> =
                links.iter().map(|link| format!("link set {link} {state}")).collect();
            self.switch.ip(&lines.join("\n"))
        };
        set("down")?;
        sleep(span);
        set("up")
    }
}

/// Stops all processes of the machines. Their kernels go on, and still answer ARP.
fn stall(machines: &[Machine], span: Duration) -> Result<()> {
    let pids = machines.iter().map(|m| m.ns.pids()).collect::<Result<Vec<_>>>()?.concat();
    let signal = |signal| {
        for &pid in &pids {
            // It may have ended meanwhile.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    };
    signal(Signal::SIGSTOP);
    sleep(span);
    signal(Signal::SIGCONT);
    Ok(())
}

fn applications(ns: &Netns) -> Result<Vec<i32>> {
    let program = |pid: &i32| fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    Ok(ns.pids()?.into_iter().filter(|pid| program(pid).ends_with("wolfpack-demo-app")).collect())
}

/// The sum of the outages between these times of answers, as far as they lie after `since_us`.
fn silence(times: &[u64], since_us: u64) -> u64 {
    let gaps = times.windows(2).filter(|pair| pair[1].saturating_sub(pair[0]) > GAP_US);
    gaps.map(|pair| pair[1].saturating_sub(pair[0].max(since_us))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_count_and_only_their_part_after_the_trouble() {
        let times = [0, 5_000, 505_000, 510_000, 1_510_000];
        assert_eq!((silence(&times, 0), silence(&times, 1_000_000)), (1_500_000, 510_000));
    }
}
