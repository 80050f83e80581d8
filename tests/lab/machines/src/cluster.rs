//! A cluster on the machines: the programs run by their real units, the configuration is a file, the
//! administrator is the `wolfpack` command in a machine. A client, an address watcher and a disk watcher
//! outside see what no node can influence; they are those of the namespace lab.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use wolfpack_admin::api::{ClusterStatus, Reply, ServiceState};
use wolfpack_lab::clock::{now_us, wait_for as wait_outside};
use wolfpack_lab::lab::{PORT, cluster_address, lab_key};
use wolfpack_lab::netns::Netns;
use wolfpack_lab::network::{Wire, mac};
use wolfpack_lab::watch::address::AddressWatcher;
use wolfpack_lab::watch::client::Client;
use wolfpack_lab::watch::disk::DiskWatcher;
use wolfpack_lab::watch::verdict;
use wolfpack_types::objects::GroupState;

use crate::Debian;
use crate::lab::{Lab, LabOptions};
use crate::lio::{self, Lio};
use crate::machine::{Machine, Pause};
use crate::target::Target;

/// How long anything may take before a scenario gives up. Generous: it only ends what hangs.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// The guard repeats a stop that has failed, which may work at last.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The group of all scenarios.
pub const GROUP: &str = "web";
/// The third machine of two nodes, and its number.
pub const WITNESS: &str = "c";
pub const WITNESS_HOST: u8 = 3;
/// The array's logical unit of the witness, and that of the group's data.
pub const QUORUM_LUN: u32 = 1;
pub const DATA_LUN: u32 = 2;

/// How often a machine is asked for what is waited for.
const ASK_EVERY: Duration = Duration::from_millis(700);
const CONFIG: &str = "/etc/wolfpack/wolfpack.toml";
/// Bytes of a witness.
pub const QUORUM_BYTES: u64 = 256 << 20;
const DATA_BYTES: u64 = 64 << 20;
/// A machine under emulation spends most of its time on a client that asks as often as that of the other
/// lab.
const ASKS_EVERY: Duration = Duration::from_millis(100);
const CLIENT_HOST: u8 = 200;
const WATCHER_HOST: u8 = 201;
/// Names a factor by which all times of the clusters are longer, for a host that is very busy.
pub const SLOW_VARIABLE: &str = "WOLFPACK_VM_SLOW";
/// Sets [`ClusterOptions::default_times`], and so allows short leases.
const DEFAULT_TIMES_VARIABLE: &str = "WOLFPACK_VM_DEFAULT_TIMES";
/// Times for machines under emulation, on a host that does other things too: nothing is taken for
/// dead that is only slow. The inequalities of the times hold (the service checks them).
const TIMES: [(&str, u32); 13] = [
    ("heartbeat_ms", 200),
    ("probe_ms", 200),
    ("suspected_wait_ms", 200),
    ("vote_budget_ms", 1000),
    ("tie_break_ms", 500),
    ("lease_ms", 7000),
    ("margin_ms", 1500),
    ("register_renew_ms", 1000),
    ("register_lease_ms", 14_000),
    ("reserve_renew_ms", 500),
    ("challenge_margin_ms", 500),
    ("command_timeout_ms", 3000),
    ("update_timeout_ms", 15_000),
];

/// How the nodes reach the array's disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Path {
    /// By the cluster's own iSCSI, without the kernel.
    #[default]
    Userspace,
    /// By `/dev/...` of the kernel's iSCSI.
    Kernel,
}

/// Has the disks of all scenarios, that do not name an array themselves, in LIO (`lio`).
pub const ARRAY_VARIABLE: &str = "WOLFPACK_VM_ARRAY";

/// Which array has the disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Array {
    /// tgt, on the host's side.
    Tgt,
    /// The kernel of a machine.
    Lio,
    /// The same with a write cache that its power cut loses. Watchers of its disks see only what was flushed.
    CachingLio,
}

impl Default for Array {
    fn default() -> Self {
        match std::env::var(ARRAY_VARIABLE).as_deref() {
            Ok("lio") => Self::Lio,
            _ => Self::Tgt,
        }
    }
}

/// What a cluster is to be like.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub nodes: u8,
    pub array: Array,
    pub witness: Path,
    /// The group's disk.
    pub data: Path,
    /// Files of every machine, by absolute paths ([`Lab::install`]).
    pub files: Vec<(String, String)>,
    /// More lines of every node's configuration.
    pub extra: String,
    /// The product's own times in place of the long ones of the lab: for a release build on a quiet host.
    pub default_times: bool,
    /// Made from the package by the three commands of a stranger, not by the lab's files.
    pub packaged: bool,
    /// The packages that are installed first, if not today's: that of nodes, then that of the witness.
    pub first_packages: Vec<std::path::PathBuf>,
    pub lab: LabOptions,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 2,
            array: Array::default(),
            files: Vec::new(),
            witness: Path::Userspace,
            data: Path::Userspace,
            extra: String::new(),
            default_times: std::env::var_os(DEFAULT_TIMES_VARIABLE).is_some(),
            packaged: false,
            first_packages: Vec::new(),
            lab: LabOptions { luns: vec![QUORUM_BYTES, DATA_BYTES], ..LabOptions::default() },
        }
    }
}

impl ClusterOptions {
    /// Containers with the packages and the product's own times.
    #[must_use]
    pub fn containers() -> Self {
        let mut options = Self { packaged: true, default_times: true, ..Self::default() };
        options.lab.containers = true;
        options
    }

    /// With these releases, as [`LabOptions::debian`] takes them.
    #[must_use]
    pub fn on(mut self, releases: &[Debian]) -> Self {
        self.lab.debian = releases.into();
        self
    }
}

/// Waits for something that is asked of a machine: not all the time, because the asking costs the
/// machine's processor, of which there is little.
///
/// # Errors
/// It did not come in [`TIMEOUT`], times [`slow`]: what was seen instead.
pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> Result<T> {
    let patience = TIMEOUT * slow();
    let end = Instant::now() + patience;
    loop {
        match look() {
            Ok(found) => return Ok(found),
            Err(seen) if Instant::now() >= end => {
                bail!("waited {} s for {what}, but {seen}", patience.as_secs())
            }
            Err(_) => std::thread::sleep(ASK_EVERY),
        }
    }
}

/// A cluster.
#[derive(Debug)]
pub struct Cluster {
    pub lab: Lab,
    pub client: Client,
    pub address: AddressWatcher,
    pub disk: DiskWatcher,
    pub client_ns: Netns,
    pub(crate) options: ClusterOptions,
    lio: Option<Lio>,
    pub(crate) has_witness_machine: bool,
    /// Where among the address watcher's breaches those of a frozen machine begin, and how many.
    stale: (usize, usize),
}

impl Cluster {
    /// Makes the lab and the watchers, with all machines switched off.
    ///
    /// # Errors
    /// As [`Lab::new`].
    pub fn new(options: ClusterOptions) -> Result<Self> {
        let mut machines = LabOptions {
            machines: options.nodes,
            programs: !options.packaged,
            ..options.lab.clone()
        };
        if options.packaged {
            // Their root is in memory, and has the debug programs twice during an upgrade.
            machines.machine.memory = machines.machine.memory.max(1024);
        }
        let mut lab = Lab::new(&machines)?;
        for (path, content) in &options.files {
            lab.install(path, content)?;
        }
        let lio = match options.array {
            Array::Tgt => None,
            Array::Lio => Some(Lio::add(&mut lab, &options.lab.luns)?),
            Array::CachingLio => Some(Lio::with_cache(&mut lab, &options.lab.luns, true)?),
        };
        let client_ns = Netns::create(&format!("{}-client", lab.prefix()))?;
        lab.switch.plug(&client_ns, "client", Wire::Public, CLIENT_HOST)?;
        let server = SocketAddrV4::new(cluster_address(), PORT);
        let client = Client::start(&client_ns, server, ASKS_EVERY)?;
        let asker = Wire::Public.address(WATCHER_HOST);
        let wire = Wire::Public.name();
        let address = AddressWatcher::start(&client_ns, wire, asker, cluster_address())?;
        let target = lab.target.image(DATA_LUN);
        let image = lio.as_ref().map_or(target, |lio| lio.image(DATA_LUN).to_owned());
        let disk = DiskWatcher::start(&image)?;
        Ok(Self {
            lab,
            client,
            address,
            disk,
            client_ns,
            options,
            lio,
            has_witness_machine: false,
            stale: (0, 0),
        })
    }

    /// Boots the machines, configures and starts the service, makes the cluster and the group, and
    /// waits until a client is served by node `a`.
    ///
    /// # Errors
    /// Any of it did not come about.
    pub fn make(&mut self) -> Result<()> {
        if self.options.packaged {
            self.make_by_commands()?;
        } else {
            self.make_empty()?;
        }
        self.make_group()?;
        self.wait_steady("a")
    }

    /// As [`Self::make`], without the group.
    ///
    /// # Errors
    /// As there.
    pub fn make_empty(&mut self) -> Result<()> {
        self.lab.boot()?;
        if let Some(lio) = &self.lio {
            lio.export(&self.lab)?;
        }
        let kernel = [self.options.witness, self.options.data].contains(&Path::Kernel);
        for machine in self.nodes() {
            match &self.lio {
                _ if !kernel => {}
                None => drop(self.lab.target.login(machine, true)?),
                Some(lio) => drop(lio.login(machine, true)?),
            }
            machine.write("/etc/wolfpack/cluster.key", format!("{}\n", lab_key()).as_bytes())?;
            machine.write(CONFIG, self.config(machine.name()).as_bytes())?;
            machine.sh("chmod 600 /etc/wolfpack/cluster.key; sync; \
                        systemctl reset-failed; systemctl restart wolfpack-guard wolfpackd")?;
        }
        let names = self.names();
        for name in &names {
            self.wait_status(name, "the service to run", |_| Some(()))?;
        }
        self.wolfpack("a", "cluster create demo")?;
        self.wait_members(&names.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Makes the group with disk, address and application, online on node `a`.
    ///
    /// # Errors
    /// What a command said.
    pub fn make_group(&self) -> Result<()> {
        let disk = self.place(self.options.data, DATA_LUN);
        let address = cluster_address();
        let app = format!("/usr/bin/wolfpack-demo-app --port {PORT} --disk data");
        for command in [
            format!("group create {GROUP} --preferred a,b"),
            format!("resource create data --group {GROUP} --type physical-disk --set disk={disk}"),
            format!(
                "resource create address --group {GROUP} --type ip-address \
                 --set network=public --set address={address}/24"
            ),
            format!(
                "resource create site --group {GROUP} --type generic-application \
                 --depends-on data --depends-on address --set 'command={app}'"
            ),
            format!("group online {GROUP}"),
        ] {
            self.wolfpack("a", &command)?;
        }
        self.wait_online("a", GROUP)?;
        self.wait_answer("a", 0)
    }

    /// Makes the group with a file system on the array's disk, as an administrator does it by the
    /// documentation of the type: the disk is proven and added, formatted while nothing is mounted, and
    /// mounted at `mount` from then on. The group stays offline.
    ///
    /// # Errors
    /// What a command said.
    pub fn make_file_system(&self, filesystem: &str, mount: &str) -> Result<()> {
        let say = |command: &str| self.wolfpack("a", command);
        let disk = self.place(Path::Kernel, DATA_LUN);
        // It takes two nodes, and one may just be suspected on a busy host.
        let proof = wait_for("two nodes to prove the disk", || {
            say(&format!("disk add data --disk {disk} --timeout 120")).map_err(|e| format!("{e:#}"))
        })?;
        ensure!(proof.contains("persistent"), "not held by persistent reservations: {proof}");
        say(&format!("group create {GROUP} --preferred a,b"))?;
        let create =
            format!("resource create data --group {GROUP} --type physical-disk --set disk=data");
        say(&create)?;
        say(&format!("group online {GROUP}"))?;
        let owner = self.wait_online("a", GROUP)?;
        self.lab.machine(&owner).sh(&format!("mkfs.{filesystem} -q /dev/wolfpack/data"))?;
        say("resource offline data --wait")?;
        say("resource delete data")?;
        say(&format!("{create} --set mount_point={mount} --set filesystem={filesystem}"))?;
        Ok(())
    }

    /// Switches on the machine that is the array, and waits until it offers its disks.
    ///
    /// # Errors
    /// The array is no machine, or does not come up.
    pub fn power_on_array(&mut self) -> Result<()> {
        let Some(array) = self.lio.clone() else { bail!("the array is no machine") };
        crate::mirror::power_on(self, &[lio::NAME])?;
        array.export(&self.lab)
    }

    /// How the nodes name a logical unit.
    #[must_use]
    pub fn place(&self, path: Path, lun: u32) -> String {
        match (self.options.array, path) {
            (Array::Tgt, Path::Userspace) => Target::url(lun),
            (Array::Tgt, Path::Kernel) => Target::path(lun),
            (Array::Lio | Array::CachingLio, Path::Userspace) => Lio::url(lun),
            (Array::Lio | Array::CachingLio, Path::Kernel) => Lio::path(lun),
        }
    }

    /// The machines that are nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Machine> {
        let others = self.lab.machines.iter().filter(|m| m.name() != lio::NAME);
        others.filter(|m| !(self.has_witness_machine && m.name() == WITNESS))
    }

    fn config(&self, name: &str) -> String {
        let mut text = format!(
            "node = \"{name}\"\ncluster_key = \"/etc/wolfpack/cluster.key\"\n\
             quorum = \"node-and-disk\"\n\n"
        );
        for (wire, role) in [(Wire::Private, "internal"), (Wire::Public, "both")] {
            let wire = wire.name();
            text += &format!(
                "[[network]]\nname = \"{wire}\"\ninterface = \"{wire}\"\nrole = \"{role}\"\n\n"
            );
        }
        for machine in self.nodes() {
            let (host, name) = (machine.host(), machine.name());
            let (private, public) = (Wire::Private.address(host), Wire::Public.address(host));
            text += &format!(
                "[[peer]]\nid = {host}\nname = \"{name}\"\n\
                 addresses = {{ private = \"{private}\", public = \"{public}\" }}\n\n"
            );
        }
        let disk = self.place(self.options.witness, QUORUM_LUN);
        text += &format!("[witness]\ndisk = \"{disk}\"\nexclusion = \"reserve\"\n\n");
        text + &self.settings() + &self.options.extra
    }

    /// What the lab adds to the product's default configuration.
    #[must_use]
    pub fn settings(&self) -> String {
        if self.options.default_times { String::new() } else { times() }
    }

    /// Waits until a node says that all is well, and that any one machine may fail.
    ///
    /// # Errors
    /// It does not in time: what it says.
    pub fn wait_well(&self, node: &str) -> Result<()> {
        wait_for("all to be well", || {
            let said = self.wolfpack(node, "status").map_err(|e| format!("{e:#}"))?;
            if said.contains("all is well") && said.contains("any one of") {
                Ok(())
            } else {
                Err(said)
            }
        })
    }

    /// Names of the nodes.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.nodes().map(|m| m.name().to_owned()).collect()
    }

    /// The name of the node that is not this one, in a cluster of two.
    ///
    /// # Panics
    /// There is none: a mistake of the scenario.
    #[must_use]
    pub fn other(&self, name: &str) -> String {
        self.names().into_iter().find(|n| n != name).expect("a second node")
    }

    /// Runs the `wolfpack` command in a node.
    ///
    /// # Errors
    /// What it said.
    pub fn wolfpack(&self, node: &str, arguments: &str) -> Result<String> {
        self.lab.machine(node).sh(&format!("wolfpack {arguments}"))
    }

    /// The cluster as a node's service sees it.
    ///
    /// # Errors
    /// The service does not run or does not answer.
    pub fn status(&self, node: &str) -> Result<ClusterStatus> {
        let text = self.wolfpack(node, "status --json")?;
        match serde_json::from_str(&text).with_context(|| format!("node {node} said {text}"))? {
            Reply::Cluster(status) => Ok(*status),
            other => bail!("node {node} answered the question for the status by {other:?}"),
        }
    }

    /// Waits until a node's status satisfies a condition.
    ///
    /// # Errors
    /// It did not in time: what the status was.
    pub fn wait_status<T>(
        &self,
        node: &str,
        what: &str,
        mut look: impl FnMut(&ClusterStatus) -> Option<T>,
    ) -> Result<T> {
        ensure!(self.lab.machine(node).is_on(), "node {node} is off, so it cannot report {what}");
        let began = Instant::now();
        let is_stuck = || began.elapsed() > STOP_TIMEOUT * slow() && self.guard_is_stuck(node);
        let waited =
            wait_for(&format!("{what} (as node {node} sees it)"), || match self.status(node) {
                Ok(status) => look(&status).map(Ok).ok_or_else(|| summary(&status)),
                Err(e) if is_stuck() => Ok(Err(e.context("the guard is stuck"))),
                Err(e) => Err(format!("{e:#}")),
            });
        waited.flatten()
    }

    /// Whether the node's service waits for a stop that has failed.
    fn guard_is_stuck(&self, node: &str) -> bool {
        let ask = "systemctl show -P StatusText wolfpackd | grep -q 'the stop is repeated'";
        self.lab.machine(node).sh(ask).is_ok()
    }

    /// Waits until these nodes are the members of one view, all say so and none regroups.
    ///
    /// # Errors
    /// They are not in time.
    pub fn wait_members(&self, members: &[&str]) -> Result<()> {
        for node in members {
            self.wait_status(node, &format!("members {}", members.join(", ")), |s| {
                let view = s.view.as_ref()?;
                let there = members.iter().all(|m| view.members.iter().any(|v| v == m));
                let alone = s.quorum.votes.values().all(|&votes| votes == 0);
                let rest = members.len() == 1 || alone || !view.witness_in;
                let same = there && view.members.len() == members.len();
                (same && rest && s.state == ServiceState::Member && s.stage.is_none()).then_some(())
            })?;
        }
        Ok(())
    }

    /// Waits until a group is online somewhere, as `node` sees it; the owner's name.
    ///
    /// # Errors
    /// It is not in time.
    pub fn wait_online(&self, node: &str, group: &str) -> Result<String> {
        self.wait_status(node, &format!("group {group} to be online"), |s| {
            let group = s.groups.iter().find(|g| g.name == group)?;
            (group.state == GroupState::Online).then(|| group.owner.clone())?
        })
    }

    /// Waits until a group is online somewhere; one that has failed is told to come online, as an
    /// administrator does. The owner's name.
    ///
    /// # Errors
    /// It is not in time.
    pub fn revive(&self, node: &str, group: &str) -> Result<String> {
        wait_for(&format!("group {group} to be online again"), || {
            let status = self.status(node).map_err(|e| format!("{e:#}"))?;
            let found = status.groups.iter().find(|g| g.name == group);
            match found.map(|g| (g.state, g.owner.clone())) {
                Some((GroupState::Online, Some(owner))) => return Ok(owner),
                Some((GroupState::Failed, _)) => {
                    let asked = self.wolfpack(node, &format!("group online {group}"));
                    asked.map_err(|e| format!("{e:#}"))?;
                }
                _ => {}
            }
            Err(summary(&status))
        })
    }

    /// Waits until an event of any node has these words; `which` are the filters of `wolfpack events`.
    /// What it says.
    ///
    /// # Errors
    /// There is none in time: those that there are.
    pub fn wait_event(&self, node: &str, which: &str, words: &str) -> Result<String> {
        wait_for(&format!("an event with '{words}'"), || {
            let events = self.wolfpack(node, &format!("events --all-nodes {which}"));
            let events = events.map_err(|e| format!("{e:#}"))?;
            let found = events.lines().find(|line| line.contains(words)).map(str::to_owned);
            found.ok_or_else(|| format!("there are:\n{events}"))
        })
    }

    /// Waits until the client is answered by a node, asked after a time.
    ///
    /// # Errors
    /// It is not in time.
    pub fn wait_answer(&self, from: &str, since_us: u64) -> Result<()> {
        wait_outside(&format!("an answer from node {from}"), TIMEOUT, || {
            let answers = self.client.answers_since(since_us);
            if answers.iter().any(|a| a.asked_us >= since_us && a.node == from) {
                return Ok(());
            }
            Err(match answers.last() {
                Some(a) => format!("the newest answer is from node {}", a.node),
                None => "nobody answered".into(),
            })
        })
    }

    /// Waits until all is at rest with node `owner` serving: it answers the client and ARP, and
    /// writes to the disk.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn wait_steady(&self, owner: &str) -> Result<()> {
        let since = now_us();
        self.wait_answer(owner, since)?;
        let mac = mac(Wire::Public, self.lab.machine(owner).host());
        let before = self.disk.records();
        wait_outside(&format!("node {owner} to answer ARP and write to the disk"), TIMEOUT, || {
            match self.address.last_answer_of(mac) {
                Some(at) if at > since => {}
                seen => return Err(format!("its last ARP answer was at {seen:?}")),
            }
            match self.disk.tenures().last() {
                Some(t) if t.node == owner && self.disk.records() > before => Ok(()),
                seen => Err(format!("the last tenure on the disk is {seen:?}")),
            }
        })
    }

    /// Waits until the group serves on `to`, which must say so too.
    ///
    /// # Errors
    /// It does not.
    pub fn wait_moved(&self, to: &str, since_us: u64) -> Result<()> {
        self.wait_answer(to, since_us)?;
        let owner = self.wait_online(to, GROUP)?;
        ensure!(owner == to, "node {to} serves, but the owner is said to be {owner}");
        self.wait_steady(to)
    }

    /// Lets a machine go on that stood still with its clocks, and waits for `rest`. What had come for
    /// it meanwhile it answers at once, before it can know that it is out: no lease can prevent that
    /// (P6), so until it is at rest answers for the address are not held against it. What it writes to
    /// the disk is.
    ///
    /// # Errors
    /// As `rest`.
    pub fn thaw(&mut self, name: &str, rest: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let before = self.address.breaches().len();
        self.lab.machine(name).resume(Pause::ClocksStand)?;
        let rested = rest(self);
        self.stale = (before, self.address.breaches().len() - before);
        rested
    }

    /// Checks what the watchers have seen since the cluster was made.
    ///
    /// # Errors
    /// Every breach; or a watcher that cannot have seen anything.
    pub fn check_watchers(&self) -> Result<()> {
        verdict::judge(&self.breaches())?;
        ensure!(self.address.questions() > 0, "the address watcher asked nothing");
        ensure!(self.disk.records() > 0, "nothing was written to the disk");
        Ok(())
    }

    fn breaches(&self) -> Vec<String> {
        let mut breaches = self.address.breaches();
        let (from, stale) = self.stale;
        breaches.drain(from..from + stale);
        breaches.extend(self.disk.breaches());
        breaches
    }

    /// The cluster's address on the public network.
    #[must_use]
    pub fn cluster_address() -> Ipv4Addr {
        cluster_address()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        verdict::keep(&self.breaches());
    }
}

/// The section of a configuration with the times of such machines.
#[must_use]
pub fn times() -> String {
    let slow = slow();
    let times = TIMES.iter().map(|(name, ms)| format!("{name} = {}\n", ms * slow));
    let times: String = times.collect();
    format!("[times]\n{times}misses = 10\nhang_timeout_ms = 30000\nwithout_realtime = true\n")
}

/// By how much all times are longer than usual.
#[must_use]
pub fn slow() -> u32 {
    let given = std::env::var(SLOW_VARIABLE).ok();
    given.and_then(|v| v.parse().ok()).filter(|f| (1..=20).contains(f)).unwrap_or(1)
}

fn summary(s: &ClusterStatus) -> String {
    let view = s.view.as_ref().map_or_else(
        || "no view".to_owned(),
        |v| format!("view {} of {} (witness in: {})", v.ballot, v.members.join(", "), v.witness_in),
    );
    let groups: Vec<String> = s
        .groups
        .iter()
        .map(|g| format!("{} {} on {}", g.name, g.state, g.owner.as_deref().unwrap_or("none")))
        .collect();
    let resources: Vec<String> =
        s.resources.iter().map(|r| format!("{} {} ({})", r.name, r.state, r.why)).collect();
    let waiting = s.waiting_for.as_ref().map(|w| format!(" waiting for {w}")).unwrap_or_default();
    format!(
        "it is {:?}{waiting}, {view}, groups [{}], resources [{}]",
        s.state,
        groups.join("; "),
        resources.join("; "),
    )
}
