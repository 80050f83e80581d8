//! Runs a role's script `test` without a network, where only empty scratch directories are writable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tempfile::TempDir;
use wolfpack_admin::api::ResourceStatus;
use wolfpack_host::Program;
use wolfpack_host::program::TIMEOUT;
use wolfpack_jobs::role::Instance;
use wolfpack_kinds::ip_address;
use wolfpack_types::config::Config;

use crate::nofollow::below;

/// What each script of a role begins with.
pub const PRELUDE: &str = "fail() { printf '%s\\n' \"$1\" >&2; exit 1; }\n";
/// The exit status of a script that has no answer.
pub const UNKNOWN: i32 = 77;
const SYSTEMD_RUN: &str = "--quiet --collect --pipe -pProtectSystem=strict -pProtectHome=read-only \
    -pPrivateDevices=yes -pCPUWeight=20 -pLogLevelMax=err";
const UNSHARE: &str = "unshare --mount --propagation=slave --net --ipc --pid --fork";
/// A test finds these writable, with their directories to this depth and without their files.
const SCRATCH: [(&str, usize); 4] = [("/var/log", 3), ("/var/cache", 1), ("/tmp", 0), ("/run", 1)];
/// What programs print if they miss only the network or the disk.
const OF_THE_SANDBOX: [&str; 4] =
    ["Read-only file system", "host not found", "resolv", "Network is unreachable"];
const GRAVE: [&str; 6] = ["emerg", "alert", "error", "fatal", "invalid", "unrecognized"];

/// The environment of a role's checks. `found`: what `inspect` has printed on the first node.
#[must_use]
pub fn environment(role: &Instance, node: &str, found: Option<&str>) -> BTreeMap<String, String> {
    let own = [
        ("NODE", node.into()),
        ("FIRST", if found.is_none() { "yes" } else { "" }.into()),
        ("FOUND", found.unwrap_or_default().into()),
        ("DATA", role.data.join("\n")),
        ("REHEARSAL", "yes".into()),
    ];
    let own = own.map(|(name, value): (&str, String)| (format!("WOLFPACK_{name}"), value));
    role.values.clone().into_iter().chain(own).collect()
}

/// A role's test, with all that it needs on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Test {
    script: String,
    environment: BTreeMap<String, String>,
    /// Where a server makes its working directories at its first start.
    home: PathBuf,
    run_dir: PathBuf,
}

impl Test {
    /// `resources`: those of the group. None: the role has no test.
    pub fn of<'a>(
        role: &Instance,
        config: &Config,
        resources: impl Iterator<Item = &'a ResourceStatus>,
    ) -> Option<Self> {
        let script = Some(role.checks().test).filter(|script| !script.is_empty())?;
        let own = config.nodes.get(&config.me).into_iter().flat_map(|node| node.addresses.values());
        let of_group = resources.filter(|resource| resource.kind == ip_address::NAME);
        let of_group = of_group.flat_map(|resource| ip_address::read(&resource.properties));
        let addresses: BTreeSet<IpAddr> = of_group.map(|a| a.ip).chain(own.copied()).collect();
        let mut environment = environment(role, &config.name, None);
        let addresses = addresses.iter().map(|ip| format!("{ip} ")).collect();
        environment.insert("WOLFPACK_ADDRESSES".into(), addresses);
        let home = Path::new("/var/lib").join(&role.role);
        Some(Self { script, environment, home, run_dir: config.run_dir.clone() })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    Passed,
    /// With the line that says why. It may quote the configuration.
    Failed(String),
    /// The test needs the network or the data.
    Unknown(String),
}

#[derive(Debug)]
pub struct Sandbox<'a> {
    test: &'a Test,
    work: TempDir,
    covered: Vec<PathBuf>,
    layers: usize,
}

fn subdirectories(path: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(path).into_iter().flatten().flatten();
    children.map(|child| child.path()).filter(|child| child.is_dir()).collect()
}

impl<'a> Sandbox<'a> {
    /// # Errors
    /// The run directory cannot be written.
    pub fn new(test: &'a Test) -> Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("rehearsal").permissions(Permissions::from_mode(0o700));
        let work = builder.tempdir_in(&test.run_dir)?;
        Ok(Self { test, work, covered: Vec::new(), layers: 0 })
    }

    /// Stands for `/`.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.work.path().join("root")
    }

    /// The test sees the namesake in [`Self::root`] in place of this path.
    pub fn cover(&mut self, path: &Path) {
        self.covered.push(path.into());
    }

    /// The test sees the staged files of this directory over the real ones, without the removed ones.
    pub(crate) fn overlay(
        &mut self,
        directory: &Path,
        stage: &Path,
        removed: &[&Path],
    ) -> Result<()> {
        // Links, because the options of a mount cannot have every character.
        let layer = self.work.path().join(format!("layers/{}", self.layers));
        self.layers += 1;
        fs::create_dir_all(layer.join("removed"))?;
        fs::create_dir_all(below(stage, directory))?;
        symlink(below(stage, directory), layer.join("staged"))?;
        symlink(directory, layer.join("real"))?;
        for path in removed.iter().filter_map(|path| path.strip_prefix(directory).ok()) {
            let whiteout = layer.join("removed").join(path);
            // It fails below another whiteout, which hides the path already.
            if fs::create_dir_all(whiteout.with_file_name("")).is_ok() && !whiteout.exists() {
                mknodat(CWD, &whiteout, FileType::CharacterDevice, Mode::empty(), 0)?;
            }
        }
        Ok(())
    }

    fn scratch(&self, path: &Path, depth: usize) -> Result<()> {
        let place = below(&self.root(), path);
        fs::create_dir_all(&place)?;
        fs::set_permissions(&place, Permissions::from_mode(0o777))?;
        let Some(depth) = depth.checked_sub(1) else { return Ok(()) };
        subdirectories(path).iter().try_for_each(|child| self.scratch(child, depth))
    }

    /// `data`: the paths that hold the application's data or configuration. `absent`: those of them that
    /// the test has to do without.
    ///
    /// # Errors
    /// The sandbox cannot be made, or the test does not end.
    pub fn run(mut self, data: &BTreeSet<PathBuf>, absent: &[&PathBuf]) -> Result<Verdict> {
        let Test { script, environment, home, .. } = self.test;
        let has_no_file =
            fs::read_dir(home).is_ok_and(|all| all.count() == subdirectories(home).len());
        if has_no_file && !data.iter().any(|path| path.starts_with(home)) {
            self.scratch(home, 1)?;
            self.cover(home);
        }
        for (top, depth) in SCRATCH {
            self.scratch(top.as_ref(), depth)?;
            self.cover(top.as_ref());
        }
        let place = self.work.path().to_string_lossy();
        fs::write(self.work.path().join("sandbox"), include_str!("sandbox.sh"))?;
        let done = Program::isolated("systemd-run")
            .args(SYSTEMD_RUN.split(' '))
            .arg("--description=Wolfpack test of a configuration")
            .arg(format!("-pRuntimeMaxSec={}s 5s", TIMEOUT.as_secs()))
            .arg(format!("-pReadWritePaths={place}"))
            // By name, so that no value is in the list of processes.
            .args(environment.keys().map(|name| format!("--setenv={name}")))
            .arg("--setenv=WOLFPACK_TEST")
            .with(|c| c.envs(environment).env("WOLFPACK_TEST", format!("{PRELUDE}{script}")))
            .args(UNSHARE.split(' '))
            .args(["sh", "-e", &format!("{place}/sandbox"), &place])
            .args(&self.covered)
            .output()?;
        if done.is_success() {
            return Ok(Verdict::Passed);
        }
        // The test itself has only the standard output.
        let output = &done.stdout;
        ensure!(done.stderr.is_empty(), "its sandbox fails: {:.200}", done.stderr.trim());
        ensure!(done.status.is_some(), "it was killed");
        eprintln!("a test of a configuration has failed:\n{output:.4000}");
        let is_grave = |line: &&str| GRAVE.iter().any(|word| line.to_lowercase().contains(word));
        let line = output.lines().find(is_grave).or_else(|| output.lines().next_back());
        let line = line.unwrap_or("the test fails without a message");
        // With its date and time, each run would be news.
        let words = line.split_whitespace().skip_while(|word| !word.contains(char::is_alphabetic));
        let why = format!("{:.400}", Vec::from_iter(words).join(" ").trim_end_matches('.'));
        let mut excuses =
            OF_THE_SANDBOX.into_iter().chain(absent.iter().filter_map(|p| p.to_str()));
        let is_excused = done.status == Some(UNKNOWN) || excuses.any(|words| line.contains(words));
        Ok(if is_excused { Verdict::Unknown(why) } else { Verdict::Failed(why) })
    }
}
