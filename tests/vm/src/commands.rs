//! A cluster as a stranger makes it: the package installed by `apt`, then three commands. Nothing is
//! configured by the lab but the times, which are those of machines under emulation.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use wolfpack_lab::binaries::Binaries;
use wolfpack_lab::netns::run;
use xtask::package::{self, Packing, Parts};
use xtask::step::root;

use crate::cluster::{Cluster, PATIENCE, QUORUM_LUN, times};
use crate::machine::MachineOptions;

/// Where the package is in the machines.
const PACKAGE: &str = "/share/wolfpack.deb";
/// No list of packages is needed: what it depends on is in the image.
const APT: &str = "DEBIAN_FRONTEND=noninteractive apt-get -q -y -o APT::Sandbox::User=root \
                   --no-install-recommends";
/// The times of such machines, for `cluster create`.
pub const SETTINGS: &str = "/run/times.toml";
/// Has apt use only what a test has published in `/share/repository`.
pub const SOURCES: &str = "rm -f /etc/apt/sources.list.d/*; \
    echo 'deb [trusted=yes] file:/share/repository ./' > /etc/apt/sources.list; \
    echo 'APT::Sandbox::User root;' > /etc/apt/apt.conf.d/lab";
const UNITS: [&str; 2] = ["wolfpack-guard.service", "wolfpackd.service"];

impl Cluster {
    /// Installs the package on a machine; another time, it is an upgrade.
    ///
    /// # Errors
    /// What apt said.
    pub fn install_package(&self, node: &str) -> Result<String> {
        self.install_file(node, PACKAGE)
    }

    /// Installs a package that the machines have at this path.
    ///
    /// # Errors
    /// What apt said.
    pub fn install_file(&self, machine: &str, package: &str) -> Result<String> {
        let command = format!("{APT} install --reinstall {package}");
        self.lab.machine(machine).start(&command)?.wait(PATIENCE)?.ok()
    }

    /// Installs the package of the witness on a machine.
    ///
    /// # Errors
    /// It cannot be built, or what apt said.
    pub fn install_witness(&self, machine: &str) -> Result<String> {
        self.install_file(machine, &self.lab.share(&self.pack_witness()?)?)
    }

    /// Builds that package in the lab's directory.
    ///
    /// # Errors
    /// It cannot be built.
    pub fn pack_witness(&self) -> Result<PathBuf> {
        let programs = Binaries::find()?;
        let parts = Parts { sources: root(), programs: programs.directory() };
        package::build_witness(parts, self.lab.dir(), Packing::Quick)
    }

    /// Removes it and all that a node leaves.
    ///
    /// # Errors
    /// What apt said.
    pub fn purge_package(&self, node: &str) -> Result<String> {
        self.lab.machine(node).start(&format!("{APT} purge wolfpack"))?.wait(PATIENCE)?.ok()
    }

    /// Boots the machines and installs the package on all of them, as a user does it; nothing runs yet.
    ///
    /// # Errors
    /// It cannot be built or installed, or something is enabled by it.
    pub fn install_everywhere(&mut self) -> Result<()> {
        self.install_except(None)
    }

    /// As [`Self::install_everywhere`], and adds a machine that has only the witness's package. It
    /// boots with the nodes, because a machine that boots later gets their package too.
    ///
    /// # Errors
    /// A package cannot be built or installed.
    pub fn install_with_witness(&mut self, witness: &str, host: u8) -> Result<()> {
        self.lab.add(witness, host, MachineOptions::default())?;
        self.install_except(Some(witness))?;
        self.install_witness(witness)?;
        self.lab.machine(witness).sh("test ! -e /usr/sbin/wolfpackd").map(drop)
    }

    fn install_except(&mut self, witness: Option<&str>) -> Result<()> {
        let package = self.options.first_package.clone().map_or_else(|| self.pack(), Ok)?;
        std::fs::copy(&package, self.lab.share_dir().join("wolfpack.deb"))?;
        let app = self.lab.share(&Binaries::find()?.app)?;
        self.lab.boot()?;
        let command = format!("{APT} install {PACKAGE} && ln -sf {app} /usr/bin/wolfpack-demo-app");
        let nodes: Vec<_> = self.nodes().filter(|m| Some(m.name()) != witness).collect();
        let jobs = nodes.iter().map(|m| m.start(&command)).collect::<Result<Vec<_>>>()?;
        for job in jobs {
            job.wait(PATIENCE)?.ok().context("installing the package")?;
        }
        for machine in nodes {
            // Enabled by surprise is enabled too early.
            machine
                .sh("! systemctl -q is-enabled wolfpackd && ! systemctl -q is-active wolfpackd")?;
        }
        self.remember_package(&package)?;
        self.enable_at_next_boot()?;
        self.lab.install_link("/usr/bin/wolfpack-demo-app", &app)?;
        self.lab.machine("a").write(SETTINGS, times().as_bytes())
    }

    /// Enables the package's units on machines that boot from now on.
    ///
    /// # Errors
    /// The links cannot be made.
    pub fn enable_at_next_boot(&self) -> Result<()> {
        for unit in UNITS {
            let wants = format!("/etc/systemd/system/multi-user.target.wants/{unit}");
            self.lab.install_link(&wants, &format!("/usr/lib/systemd/system/{unit}"))?;
        }
        Ok(())
    }

    /// Gives the machines today's package beside the first one, and returns its path there: a new
    /// one, because they cache `/share`. A machine that boots from now on has it installed.
    ///
    /// # Errors
    /// It cannot be built.
    pub fn share_todays_package(&self) -> Result<String> {
        let package = self.pack()?;
        self.remember_package(&package)?;
        self.lab.share(&package)
    }

    /// Builds the package in the lab's directory.
    ///
    /// # Errors
    /// It cannot be built.
    pub fn pack(&self) -> Result<PathBuf> {
        let programs = Binaries::find()?;
        let parts = Parts { sources: root(), programs: programs.directory() };
        package::build(parts, self.lab.dir(), Packing::Quick)
    }

    /// The three commands, and what is refused on the way.
    ///
    /// # Errors
    /// One of them fails.
    pub fn make_by_commands(&mut self) -> Result<()> {
        self.install_everywhere()?;
        // A new machine has nothing that keeps a cluster from working.
        self.wolfpack("a", "validate")?;

        let witness = self.place(crate::cluster::Path::Userspace, QUORUM_LUN);
        let created = self.long(
            "a",
            &format!(
                "cluster create demo --witness {witness} --network private --network public \
                 --settings {SETTINGS}"
            ),
        )?;
        ensure!(created.contains("cluster 'demo' is running"), "create said: {created}");
        let said = self.wolfpack("a", "node token --json")?;
        let said: serde_json::Value = serde_json::from_str(&said).context("the token's line")?;
        let token = said["token"].as_str().context("a token")?;
        self.refused(&token[..token.len() - 5], "", "is incomplete")?;
        self.refused(token, "--name a", "node 'a' already exists")?;
        let joined = self.long("b", &format!("node join {token}"))?;
        ensure!(joined.contains("members: a, b"), "join said: {joined}");
        self.wait_members(&["a", "b"])
    }

    /// Runs a `wolfpack` command that may take minutes.
    ///
    /// # Errors
    /// What it said.
    pub fn long(&self, node: &str, arguments: &str) -> Result<String> {
        self.lab.machine(node).start(&format!("wolfpack {arguments}"))?.wait(PATIENCE)?.ok()
    }

    /// A token that is of no use on machine `b`, which stays as it was.
    fn refused(&self, token: &str, more: &str, words: &str) -> Result<()> {
        let out = self.lab.machine("b").run(&format!("wolfpack node join {token} {more}"))?;
        ensure!(
            out.status != 0 && out.stderr.contains(words),
            "'{words}' was expected of a token that cannot be used: {}{}",
            out.stdout,
            out.stderr
        );
        self.lab.machine("b").sh("test ! -e /etc/wolfpack/wolfpack.toml").map(drop)
    }

    /// The machines' root is in memory: what the package and the commands put there is put there again at
    /// their next start, as a disk would have kept it.
    fn remember_package(&self, package: &Path) -> Result<()> {
        let overlay = self.lab.share_dir().join(".overlay");
        std::fs::create_dir_all(&overlay)?;
        let (package, to) = (package.display().to_string(), overlay.display().to_string());
        run("dpkg-deb", &["-x", &package, &to], None)?;
        self.lab.install(
            "/etc/systemd/system/systemd-tmpfiles-setup.service.d/users.conf",
            "[Service]\nExecStartPre=-systemd-sysusers wolfpack.conf\n",
        )
    }
}
