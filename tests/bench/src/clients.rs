//! `cargo xtask bench clients`: how long real client libraries wait for real applications, beside the peers.
//! The story is in `tests/containers/stories/clients.sh`. The clients run on the witness's machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::Cluster;
use wolfpack_vmlab::cluster::WITNESS;
use wolfpack_vmlab::guide::tell;
use wolfpack_vmlab::mirror::power_on;

use crate::containers;
use crate::failover::machine;
use crate::spread::spread;

const CLIENTS: &[u8] = include_bytes!("../../lab/machines/container/clients.py");
const VERSIONS: &str =
    "dpkg-query -W corosync haproxy keepalived nginx pacemaker patroni postgresql-17 redis-server";
/// A node that returns needs two snapshots of Redis on its small disk.
const SAVED_MB_MAX: u32 = 500;
/// Wolfpack's leadership follows the groups after 2 s. `bench outages` measures the loss of an idle leader.
const SETTLE: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only the clusters whose names contain this; may be repeated.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: Vec<String>,
    /// Power cuts of each node, and moves in each direction.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    n: u8,
    /// Megabytes in the busy Redis. Above 500, the power cuts are left out.
    #[arg(long, default_value_t = 270)]
    redis_mb: u32,
    /// Take the programs from this directory, instead of building them.
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
}

#[derive(Clone, Copy)]
struct Manager {
    name: &'static str,
    /// Begins its functions in the story.
    prefix: &'static str,
    applications: &'static str,
}

const WEB: &str = "nginx HAProxy";
const PAIR: &str = "pair";
const FAST: &str = "fast";
const MANAGERS: [Manager; 9] = [
    Manager {
        name: "Wolfpack, roles",
        prefix: "wolfpack",
        applications: "nginx HAProxy PostgreSQL Redis",
    },
    Manager { name: "Wolfpack, profile fast", prefix: FAST, applications: "nginx PostgreSQL" },
    Manager { name: "Wolfpack, instead of keepalived", prefix: PAIR, applications: WEB },
    Manager { name: "keepalived, default", prefix: "keepalived", applications: WEB },
    Manager { name: "keepalived, tuned", prefix: "vrrp3", applications: WEB },
    Manager { name: "Pacemaker, default", prefix: "pacemaker", applications: WEB },
    Manager { name: "Pacemaker, tuned", prefix: "tuned", applications: WEB },
    Manager { name: "Patroni, default", prefix: "patroni", applications: "PostgreSQL" },
    Manager { name: "Patroni, tuned", prefix: "ttl20", applications: "PostgreSQL" },
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let is_chosen = |m: &Manager| options.only.iter().any(|text| m.name.contains(text));
    let chosen = Vec::from_iter(MANAGERS.into_iter().filter(is_chosen));
    ensure!(!chosen.is_empty(), "no cluster has '{}' in its name", options.only.join("' or '"));
    let programs =
        containers::programs(options.binaries.as_deref(), "one cluster after the other")?;
    let (mut rows, mut versions) = (Vec::new(), String::new());
    for manager in chosen {
        let mut site = Site::new(&programs, manager)?;
        site.play(options)?;
        versions = site.cluster.lab.machine("a").sh(VERSIONS)?;
        rows.extend(site.rows().inspect(|row| eprintln!("    {row}")));
    }
    rows.sort();
    println!("\n{}; seconds without an answer, and requests of all runs.\n\n{versions}", machine());
    println!(
        "| event | application | cluster | open connection | new connections | failed | refused |"
    );
    println!("{}|\n{}", "|---".repeat(7), rows.join("\n"));
    Ok(())
}

struct Site {
    cluster: Cluster,
    manager: Manager,
    /// By event and application: the columns of `clients.py`.
    results: BTreeMap<(&'static str, String), [Vec<f64>; 4]>,
}

impl Site {
    fn new(programs: &Path, manager: Manager) -> Result<Self> {
        let mut cluster = containers::machines(programs)?;
        if manager.prefix == PAIR {
            cluster.install_with_witness()?;
            let create =
                "wolfpack cluster create demo --on-loss take-over >&2; wolfpack node token";
            cluster.lab.machine("b").sh(&cluster.lab.machine("a").sh(create)?)?;
        } else if manager.prefix == FAST {
            cluster.install_with_witness()?;
            cluster.lab.machine("a").write("/root/fast.toml", b"profile = 'fast'")?;
            let witness = cluster.invitation()?;
            cluster.create_and_join(&format!("{} --settings /root/fast.toml", witness.trim()))?;
        } else if manager.name.starts_with("Wolfpack") {
            cluster.make_with_witness()?;
        } else {
            cluster.add_witness_machine()?;
            cluster.lab.boot()?;
        }
        let third = cluster.lab.machine(WITNESS);
        third.write("/root/clients.py", CLIENTS)?;
        let (third, prefix) = (third.address(Wire::Public), manager.prefix);
        let site = Self { cluster, manager, results: BTreeMap::new() };
        let install = format!("install_applications {third}; {prefix}_install {third}; sync -f /");
        site.tell(&format!("{WITNESS} a b"), &install)?;
        site.tell("a", &format!("{prefix}_create"))?;
        site.gather()?;
        Ok(site)
    }

    fn tell(&self, machines: &str, command: &str) -> Result<()> {
        tell(&self.cluster, "clients", &[(machines, &format!("exec >&2; {command}"))])
    }

    fn calm(&self) -> Result<()> {
        self.tell("a", &format!("eventually {}_is_calm", self.manager.prefix))
    }

    fn move_to(&self, application: &str, to: &str) -> Result<()> {
        self.tell(
            &self.cluster.other(to),
            &format!("{}_leave {application} {to}", self.manager.prefix),
        )
    }

    /// Brings everything to node a.
    fn gather(&self) -> Result<()> {
        self.calm()?;
        self.manager.applications.split(' ').try_for_each(|one| self.move_to(one, "a"))?;
        std::thread::sleep(SETTLE);
        Ok(())
    }

    fn play(&mut self, options: &Options) -> Result<()> {
        let all = self.manager.applications;
        for (event, is_busy) in [("move", false), ("move, busy", true)] {
            for one in all.split(' ') {
                if is_busy {
                    self.tell(WITNESS, &format!("fill {one} {}", options.redis_mb))?;
                }
                for to in ["b", "a"].repeat(options.n.into()) {
                    self.measure(event, one, is_busy, |site| site.move_to(one, to))?;
                }
            }
        }
        if options.redis_mb > SAVED_MB_MAX {
            return Ok(());
        }
        for (event, node) in
            [("power cut", "a"), ("power cut of the idle node", "b")].repeat(options.n.into())
        {
            self.measure(event, all, true, |site| {
                // A container's kernel would accept connections until the last cable is out.
                let lab = &mut site.cluster.lab;
                lab.switch.isolate(node)?;
                lab.machine_mut(node).power_cut()?;
                lab.switch.heal()
            })?;
            power_on(&mut self.cluster, &[node])?;
            self.gather()?;
        }
        Ok(())
    }

    fn measure(
        &mut self,
        event: &'static str,
        applications: &str,
        is_busy: bool,
        act: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.calm()?;
        self.tell(WITNESS, &format!("begin_clients {is_busy} {applications}"))?;
        act(self)?;
        self.tell(WITNESS, "end_clients")?;
        for line in self.cluster.lab.machine(WITNESS).read("/run/clients.out")?.lines() {
            eprintln!("    {}, {event}: {line}", self.manager.name);
            let (name, numbers) = line.split_once(' ').context("the clients' report is cut off")?;
            let columns = self.results.entry((event, name.into())).or_default();
            for (column, number) in columns.iter_mut().zip(numbers.split(' ')) {
                column.push(number.parse()?);
            }
        }
        Ok(())
    }

    fn rows(&self) -> impl Iterator<Item = String> {
        self.results.iter().map(|((event, application), [open, new, failed, refused])| {
            let [open, new] = [open, new].map(|seconds| spread(seconds.clone()));
            let [failed, refused] = [failed, refused].map(|counts| counts.iter().sum::<f64>());
            format!(
                "| {event} | {application} | {} | {open} | {new} | {failed} | {refused} |",
                self.manager.name
            )
        })
    }
}
