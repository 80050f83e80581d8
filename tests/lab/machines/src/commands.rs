//! A cluster as a stranger makes it: the package installed by `apt`, then three commands. Nothing is
//! configured by the lab but the times of machines under emulation.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use wolfpack_lab::netns::run;
use wolfpack_lab::network::Wire;

use crate::cluster::{Cluster, QUORUM_LUN, TIMEOUT, WITNESS, WITNESS_HOST, times, wait_for};
use crate::{MachineOptions, packages};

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
        self.lab.machine(machine).start(&command)?.wait(TIMEOUT)?.ok()
    }

    /// Installs today's package of the witness on its machine.
    ///
    /// # Errors
    /// It cannot be built, or what apt said.
    pub fn install_witness(&self) -> Result<String> {
        self.install_file(WITNESS, &self.lab.share(&packages::of_witness()?)?)
    }

    /// Removes it and all that a node leaves.
    ///
    /// # Errors
    /// What apt said.
    pub fn purge_package(&self, node: &str) -> Result<String> {
        self.lab.machine(node).start(&format!("{APT} purge wolfpack"))?.wait(TIMEOUT)?.ok()
    }

    /// Boots the machines and installs the package on all of them, as a user does it; nothing runs yet.
    ///
    /// # Errors
    /// It cannot be built or installed, or something is enabled by it.
    pub fn install_everywhere(&mut self) -> Result<()> {
        let package =
            self.options.first_packages.first().cloned().map_or_else(packages::of_nodes, Ok)?;
        std::fs::copy(&package, self.lab.share_dir().join("wolfpack.deb"))?;
        let app = self.lab.share(&self.lab.binaries()?.app)?;
        self.lab.boot()?;
        let command = format!("{APT} install {PACKAGE} && ln -sf {app} /usr/bin/wolfpack-demo-app");
        let nodes: Vec<_> = self.nodes().collect();
        let jobs = nodes.iter().map(|m| m.start(&command)).collect::<Result<Vec<_>>>()?;
        for job in jobs {
            job.wait(TIMEOUT)?.ok().context("installing the package")?;
        }
        for machine in nodes {
            // Enabled by surprise is enabled too early.
            machine
                .sh("! systemctl -q is-enabled wolfpackd && ! systemctl -q is-active wolfpackd")?;
        }
        if !self.options.lab.containers {
            self.remember_package(&package)?;
            self.enable_at_next_boot()?;
            self.lab.install_link("/usr/bin/wolfpack-demo-app", &app)?;
        }
        self.lab.machine("a").write(SETTINGS, times().as_bytes())
    }

    /// Enables the package's units on machines that boot from now on.
    fn enable_at_next_boot(&self) -> Result<()> {
        for unit in UNITS {
            let wants = format!("/etc/systemd/system/multi-user.target.wants/{unit}");
            self.lab.install_link(&wants, &format!("/usr/lib/systemd/system/{unit}"))?;
        }
        Ok(())
    }

    /// Gives the machines today's package beside the first one, and returns its path there: a new
    /// one, because they cache `/share`. A virtual machine that boots from now on has it installed.
    ///
    /// # Errors
    /// It cannot be built.
    pub fn share_todays_package(&self) -> Result<String> {
        let package = packages::of_nodes()?;
        if !self.options.lab.containers {
            self.remember_package(&package)?;
        }
        self.lab.share(&package)
    }

    /// Adds the machine [`WITNESS`], switched off.
    ///
    /// # Errors
    /// As [`crate::Lab::add`].
    pub fn add_witness_machine(&mut self) -> Result<()> {
        self.has_witness_machine = true;
        self.lab.add(WITNESS, WITNESS_HOST, MachineOptions::default())
    }

    /// As [`Self::install_everywhere`], and adds a machine that has only the witness's package. It
    /// boots with the nodes, because a virtual machine that boots later gets their package too.
    ///
    /// # Errors
    /// A package cannot be built or installed.
    pub fn install_with_witness(&mut self) -> Result<()> {
        self.add_witness_machine()?;
        self.install_everywhere()?;
        match self.options.first_packages.get(1) {
            Some(package) => self.install_file(WITNESS, &self.lab.share(package)?)?,
            None => self.install_witness()?,
        };
        self.lab.machine(WITNESS).sh("test ! -e /usr/sbin/wolfpackd").map(drop)
    }

    /// Makes the cluster of the README: two nodes and a witness machine. Returns the invitation.
    ///
    /// # Errors
    /// What a command said.
    pub fn make_with_witness(&mut self) -> Result<String> {
        self.install_with_witness()?;
        let line = self.invitation()?;
        self.create_and_join(&line)?;
        Ok(line)
    }

    /// The witness machine's line for `cluster create`.
    ///
    /// # Errors
    /// The witness does not start.
    pub fn invitation(&self) -> Result<String> {
        let (witness, address) = (self.lab.machine(WITNESS), Wire::Storage.address(WITNESS_HOST));
        wait_for("the witness", || {
            witness.sh("wolfpack-witness status").map_err(|e| format!("{e:#}"))
        })?;
        witness.sh(&format!("wolfpack-witness invite demo --size 100 --address {address}"))
    }

    /// Waits until the witness machine has both nodes, and they say that all is well. Just after its restart
    /// they may say so only because they have not missed it yet.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn wait_witness(&self) -> Result<()> {
        wait_for("both nodes at the witness", || {
            let said = self
                .lab
                .machine(WITNESS)
                .sh("wolfpack-witness status")
                .map_err(|e| format!("{e:#}"))?;
            if said.contains("nodes 1, 2 are connected") { Ok(()) } else { Err(said) }
        })?;
        self.nodes().try_for_each(|node| self.wait_well(node.name()))
    }

    /// `cluster create` on node a, with what follows its `--witness`, and `node join` on b.
    ///
    /// # Errors
    /// What a command said.
    pub fn create_and_join(&self, witness: &str) -> Result<()> {
        self.create(witness)?;
        self.long("b", &format!("node join {}", self.token()?))?;
        self.wait_members(&["a", "b"])
    }

    /// Puts a new machine in the place of a node, and has it join in that node's name.
    ///
    /// # Errors
    /// What a command said.
    pub fn replace_node(&mut self, node: &str) -> Result<()> {
        let other = self.other(node);
        self.lab.machine_mut(node).wipe()?;
        self.wait_members(&[&other])?;
        self.long(&other, &format!("node evict {node}"))?;
        crate::mirror::power_on(self, &[node])?;
        // A virtual machine has the package's files from the lab.
        if self.options.lab.containers {
            self.install_package(node)?;
        }
        self.long(node, &format!("node join {}", self.token()?))?;
        self.wait_members(&["a", "b"])
    }

    fn create(&self, witness: &str) -> Result<String> {
        let options = self.options_of_create();
        self.long("a", &format!("cluster create demo --witness {witness} {options}"))
    }

    /// What `cluster create` needs in this lab, beside the name and the witness.
    fn options_of_create(&self) -> String {
        let networks = "--network private --network public";
        if self.options.default_times {
            networks.into()
        } else {
            format!("{networks} --settings {SETTINGS}")
        }
    }

    fn token(&self) -> Result<String> {
        let said = self.wolfpack("a", "node token --json")?;
        let said: serde_json::Value = serde_json::from_str(&said).context("the token's line")?;
        Ok(said["token"].as_str().context("a token")?.into())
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
        let created = self.create(&witness)?;
        ensure!(created.contains("cluster 'demo' is running"), "create said: {created}");
        let token = &self.token()?;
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
        self.lab.machine(node).start(&format!("wolfpack {arguments}"))?.wait(TIMEOUT)?.ok()
    }

    /// Runs a shell script that may take many minutes and stops at its first failure; prints it with its output.
    ///
    /// # Errors
    /// What it said.
    pub fn shown(&self, machine: &str, script: &str) -> Result<String> {
        println!("{machine}# {script}");
        let done = self.lab.machine(machine).run_for(&format!("set -e\n{script}"), 3 * TIMEOUT)?;
        done.ok().inspect(|said| println!("{said}"))
    }

    /// Lets apt find the packages that a scenario has put into `/share/repository`.
    ///
    /// # Errors
    /// What `dpkg-scanpackages` said.
    pub fn index_repository(&self) -> Result<()> {
        let index = r#"cd "$0/repository"; dpkg-scanpackages . > Packages"#;
        run("sh", &["-ec", index, &self.lab.share_dir().to_string_lossy()], None)
    }

    /// Checks the release of the processes that run, not of the files that are installed.
    ///
    /// # Errors
    /// One is of another release.
    pub fn runs_version(&self, node: &str, version: &str) -> Result<()> {
        let machine = self.lab.machine(node);
        let process = |unit: &str| format!("/proc/$(systemctl show --value -p MainPID {unit})/exe");
        let said = machine.sh(&format!("{} --version", process("wolfpackd")))?;
        ensure!(said.contains(version), "node {node} runs {said}");
        for (unit, program) in
            [("wolfpack-guard", "wolfpack-resmon"), ("wolfpack-mirror", "wolfpack-mirror")]
        {
            machine.sh(&format!("test {} -ef /usr/sbin/{program}", process(unit)))?;
        }
        Ok(())
    }

    /// Upgrades one of two nodes to today's package by hand, as `docs/updates.md` says.
    ///
    /// # Errors
    /// What a command said.
    pub fn upgrade(&self, node: &str, package: &str) -> Result<()> {
        self.install_file(node, package)?;
        self.lab.machine(node).sh("wolfpackd --check && systemctl restart wolfpack-guard")?;
        self.wait_members(&["a", "b"])?;
        self.runs_version(node, env!("CARGO_PKG_VERSION"))
    }

    /// For a cluster that is too old for a rolling upgrade: sees the package refuse, and follows its advice.
    ///
    /// # Errors
    /// The package is installed beside the running cluster, or the cluster does not return.
    pub fn upgrade_at_once(&self, package: &str) -> Result<()> {
        let nodes = ["b", "a"];
        let refused = self.lab.machine("b").run(&format!("dpkg -i {package}"))?;
        let is_told = refused.status != 0 && refused.stderr.contains("All nodes at once");
        ensure!(is_told, "the package was not refused: {}", refused.stderr);
        self.wait_members(&["a", "b"])?;
        for node in nodes {
            self.shown(node, "systemctl stop wolfpackd wolfpack-guard")?;
        }
        for node in nodes {
            self.install_file(node, package)?;
        }
        for node in nodes {
            self.shown(node, "systemctl start wolfpackd")?;
        }
        self.wait_members(&["a", "b"])?;
        nodes.iter().try_for_each(|node| self.runs_version(node, env!("CARGO_PKG_VERSION")))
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

    /// The root of virtual machines is in memory: what the package and the commands put there is put there again at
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
