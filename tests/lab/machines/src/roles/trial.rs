//! Takes a role through `role create`, a planned move, a change, a power cut and its move out, under its real client.
//!
//! The table is `tests/lab/machines/roles/`, with these shell functions for each role. `$ip` is its address.
//!
//! | function | where | does |
//! |---|---|---|
//! | `everywhere` | both nodes | what a user has done on each, if anything |
//! | `before` | node a | gives the application its configuration, and the number 0 as data |
//! | `refusals` | node a | sees `create` refused, and follows the remedies; not with earlier releases |
//! | `options` | node a | prints options of `role create` |
//! | `access` | node a | prints a setting that shuts the client out and one that admits it, if there are any |
//! | `afterwards` | node a | checks the plain server that the role's removal has left |
//! | `put N` | client | stores a number, and succeeds if that was acknowledged |
//! | `get N` | client | prints the stored numbers, of which N were acknowledged |
//!
//! A file that begins with `# like NAME` has the functions of that role, and replaces some.
//! `ROLE-docker.sh` is a second trial of that role.

use std::fs;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use wolfpack_lab::network::Wire;
use wolfpack_lab::watch::address::AddressWatcher;
use wolfpack_lab::watch::verdict;
use xtask::step::root;

use crate::cluster::{TIMEOUT, wait_for};
use crate::mirror::{power_on, says, volume_groups};
use crate::role_disk::RoleDisk;
use crate::scenario::with_cluster;
use crate::{Cluster, ClusterOptions};

/// Clients run from the machines' image, on the host's kernel.
const CLIENT: &str = r#"mkdir -p "$4/root" "$4/tmp"; cd "$4"; mount -t "$1" -o "$2" "$3" root; mount --bind tmp root/tmp
mount --rbind /dev root/dev; mount -t proc proc root/proc; mount -t tmpfs run root/run
exec timeout -s KILL "$5" chroot root env -i PATH=/usr/sbin:/usr/bin sh -ec "$6""#;
/// So many writes come just before the power cut, so that what is not flushed is lost.
const LAST_WRITES: u32 = 5;
const ASKER_HOST: u8 = 202;

/// A role, and what its client was told.
#[derive(Debug)]
pub struct Trial {
    name: String,
    functions: String,
    acknowledged: u32,
}

impl Trial {
    /// Creates the role on node a, as a group of the same name, at the public address with this number.
    ///
    /// # Errors
    /// It is refused, or has lost the application's data.
    pub fn create(cluster: &Cluster, name: &str, host: u8) -> Result<Self> {
        let (address, table) = (Wire::Public.address(host), functions_of(name)?);
        let functions = format!(
            "ip={address}\neverywhere() {{ :; }}\naccess() {{ :; }}\nrefusals() {{ :; }}\nafterwards() {{ :; }}\n{table}"
        );
        let on = |node: &str, command: &str| {
            let script = format!("set -e\n{functions}\n{command}");
            cluster.lab.machine(node).run_for(&script, 3 * TIMEOUT)?.ok()
        };
        let options = if cluster.options.lab.containers {
            format!("options | sed 's/--mirror [^ ]* --on [^ ]*/--disk lab{host}/'")
        } else {
            "options".into()
        };
        on("b", "everywhere")?;
        let role = name.trim_end_matches("-docker");
        let create =
            format!("wolfpack role create {role} {name} --address $ip/24 \"$({options})\"");
        let is_todays = on("a", "wolfpack --version")?.contains(env!("CARGO_PKG_VERSION"));
        let refusals = if is_todays { "refusals" } else { ":" };
        let steps =
            format!("create() {{ eval {create} \"$@\"; }}; everywhere; before; {refusals}; create");
        println!("{}", on("a", &steps)?);
        let mut trial = Self { name: name.into(), functions, acknowledged: 0 };
        trial.has_all(cluster).context("after 'role create'")?;
        Ok(trial)
    }

    /// The role's shell functions, with its address.
    #[must_use]
    pub fn functions(&self) -> &str {
        &self.functions
    }

    fn client(&self, cluster: &Cluster, command: &str) -> Result<String> {
        let seconds = if cluster.options.lab.containers { "20" } else { "90" };
        let mut shell = cluster.client_ns.command("unshare")?;
        shell.args(["-m", "sh", "-ec", CLIENT, "client"]).args(cluster.lab.image_mount()?);
        shell.arg(cluster.lab.dir().join("client")).arg(seconds);
        let out = shell.arg(format!("{}\n{command}", self.functions)).output()?;
        let [said, errors] =
            [out.stdout, out.stderr].map(|b| String::from_utf8_lossy(&b).into_owned());
        if out.status.success() { Ok(said) } else { bail!(said + &errors) }
    }

    fn put(&mut self, cluster: &Cluster) -> Result<(), String> {
        let stored = self.client(cluster, &format!("put {}", self.acknowledged + 1));
        stored.map(|_| self.acknowledged += 1).map_err(|e| format!("{e:#}"))
    }

    /// Writes once more, and reads all that was acknowledged.
    ///
    /// # Errors
    /// The application does not answer, or has lost a write.
    pub fn has_all(&mut self, cluster: &Cluster) -> Result<()> {
        wait_for("an acknowledgement", || self.put(cluster))?;
        // Mail arrives some time after it is accepted.
        wait_for("all that was acknowledged", || {
            let stored = self.client(cluster, &format!("get {}", self.acknowledged));
            let stored = stored.map_err(|e| format!("{e:#}"))?;
            let lost = (0..=self.acknowledged).find(|n| stored.lines().all(|l| l != n.to_string()));
            lost.map_or(Ok(()), |n| Err(format!("{n} is not among: {stored}")))
        })
    }

    /// Keeps writing while node a runs a command, and returns its output.
    ///
    /// # Errors
    /// The command fails, or as [`Self::has_all`].
    pub fn during(&mut self, cluster: &Cluster, command: &str) -> Result<String> {
        let pause = if cluster.options.lab.containers { 50 } else { 1000 };
        let said = thread::scope(|scope| {
            let running = scope.spawn(|| cluster.shown("a", command));
            while !running.is_finished() {
                // Writes fail while the group moves.
                let _ = self.put(cluster);
                thread::sleep(Duration::from_millis(pause));
            }
            running.join().unwrap_or_else(|_| bail!("the command's thread has panicked"))
        })?;
        self.has_all(cluster).with_context(|| format!("after '{command}'"))?;
        Ok(said)
    }

    /// Each change must be in force when its command ends.
    fn withdraw_access(&mut self, cluster: &Cluster) -> Result<()> {
        let settings = cluster.lab.machine("a").sh(&format!("{}\naccess", self.functions))?;
        let Some((closed, open)) = settings.trim().split_once(' ') else { return Ok(()) };
        for (setting, admits) in [(closed, false), (open, true)] {
            cluster
                .shown("a", &format!("wolfpack role set {} --set '{setting}' --yes", self.name))?;
            let outcome = self.put(cluster);
            ensure!(outcome.is_ok() == admits, "a write with {setting}: {outcome:?}");
        }
        Ok(())
    }

    fn move_to(&mut self, cluster: &Cluster, node: &str) -> Result<()> {
        self.wait_copies(cluster)?;
        self.during(cluster, &format!("wolfpack group move {} --to {node} --wait=600", self.name))?;
        self.wait_copies(cluster)
    }

    fn wait_copies(&self, cluster: &Cluster) -> Result<()> {
        if cluster.status("a")?.mirrors.iter().any(|mirror| mirror.name == self.name) {
            says(cluster, "a", &format!("database get Mirrors/{} Standing", self.name), "both")?;
            return Ok(());
        }
        cluster.wait_well("a")
    }
}

fn functions_of(role: &str) -> Result<String> {
    let file = root().join(format!("tests/lab/machines/roles/{role}.sh"));
    let own = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let like = own.lines().next().and_then(|line| line.strip_prefix("# like "));
    Ok(like.map(functions_of).transpose()?.unwrap_or_default() + &own)
}

/// The whole scenario, for roles that can share their nodes. They share the power cut too.
///
/// # Errors
/// Where it has failed.
pub fn play(names: &[&str], options: ClusterOptions) -> Result<()> {
    let containers = options.lab.containers;
    let debian = options.lab.debian_of(0)?;
    with_cluster(&format!("role-{}-{}", names[0], debian.codename()), options, |cluster| {
        // The cluster's own watcher asks for 50, and two watchers would mistake each other's answers.
        let hosts = || (51..).take(names.len());
        let mut disks = Vec::new();
        if containers {
            for host in hosts() {
                disks.push(RoleDisk::attach_named(&mut cluster.lab, &format!("lab{host}"))?);
            }
            cluster.make_with_witness()?;
        } else {
            cluster.make_by_commands()?;
            volume_groups(cluster)?;
        }
        let asker = Wire::Public.address(ASKER_HOST);
        let mut watchers = Vec::new();
        let mut trials = Vec::new();
        for (name, host) in names.iter().zip(hosts()) {
            let address = Wire::Public.address(host);
            watchers.push(AddressWatcher::start(
                &cluster.client_ns,
                Wire::Public.name(),
                asker,
                address,
            )?);
            trials.push(
                Trial::create(cluster, name, host).with_context(|| format!("creating {name}"))?,
            );
        }
        live_and_leave(cluster, &mut trials)?;
        verdict::judge(&Vec::from_iter(watchers.iter().flat_map(AddressWatcher::breaches)))
    })
}

fn each(trials: &mut [Trial], mut step: impl FnMut(&mut Trial) -> Result<()>) -> Result<()> {
    trials
        .iter_mut()
        .try_for_each(|trial| step(trial).with_context(|| format!("role {}", trial.name)))
}

fn live_and_leave(cluster: &mut Cluster, trials: &mut [Trial]) -> Result<()> {
    each(trials, |trial| {
        // A false warning is a fault too.
        cluster.shown("a", &format!("wolfpack role check {}", trial.name))?;
        trial.move_to(cluster, "b")?;
        trial.withdraw_access(cluster)
    })?;

    for _ in 0..LAST_WRITES {
        each(trials, |trial| wait_for("a write", || trial.put(cluster)))?;
    }
    cluster.lab.machine_mut("b").power_cut()?;
    each(trials, |trial| trial.has_all(cluster).context("after the power cut"))?;

    power_on(cluster, &["b"])?;
    cluster.wait_members(&["a", "b"])?;
    // A virtual machine forgets most of its files.
    if cluster.options.lab.containers {
        each(trials, |trial| {
            trial.move_to(cluster, "b")?;
            cluster.shown("b", &format!("wolfpack role check {}", trial.name)).map(drop)
        })?;
    }
    each(trials, |trial| {
        let removal = format!("wolfpack role remove {} --to a --keep-address --yes", trial.name);
        trial.during(cluster, &removal)?;
        cluster.shown("a", &format!("set -e\n{}\nafterwards", trial.functions)).map(drop)
    })
}
