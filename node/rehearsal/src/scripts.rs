//! Runs a role's scripts. The owner tries each one first, so that a failure elsewhere is that node's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};
use wolfpack_host::Program;
use wolfpack_host::program::{Output, TIMEOUT};
use wolfpack_jobs::role::Instance;
use wolfpack_types::rehearsal::{Drift, DriftCode, Report};

use crate::machine::Machine;
use crate::machine::files::entries;
use crate::subject::Subject;

const PRELUDE: &str = "fail() { printf '%s\\n' \"$1\" >&2; exit 1; }\n";
/// The exit status of a script that cannot tell.
const UNKNOWN: i32 = 77;
const SYSTEMD_RUN: &str = "--quiet --collect --pipe -pProtectSystem=strict -pProtectHome=read-only \
    -pPrivateDevices=yes -pCPUWeight=20 -pLogLevelMax=err";
const UNSHARE: &str = "unshare --mount --propagation=slave --net --ipc --pid --fork";
const CONFIGURATION_BYTES_MAX: usize = 64 << 10;
const PRINTED_CHARS_MAX: usize = 16 << 10;
/// A test finds these writable, with their directories and without their files.
const SCRATCH: [(&str, usize); 4] = [("/var/log", 3), ("/var/cache", 1), ("/tmp", 0), ("/run", 1)];
/// What programs say if they miss only the network or the disk.
const OF_THE_SANDBOX: [&str; 4] =
    ["Read-only file system", "host not found", "resolv", "Network is unreachable"];

/// What the other nodes are to run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Orders {
    /// What `inspect` has printed on the owner. None: it has failed.
    found: Option<String>,
    /// What `test` gets in place of the group's files. None: that is not enough for it.
    stage: Option<Stage>,
    /// Why the configuration that travels fails `test` on the owner already.
    mistake: Option<String>,
}

type Stage = BTreeMap<PathBuf, Entry>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Entry {
    Directory,
    Link(PathBuf),
    Text(String),
}

/// A script's output, or why it has failed.
type Verdict = Result<String, String>;

pub(crate) struct Scripts<'a> {
    pub(crate) machine: &'a mut Machine,
    pub(crate) subject: &'a Subject<'a>,
    pub(crate) role: &'a Instance,
    pub(crate) report: &'a mut Report,
}

impl Scripts<'_> {
    /// The lines of `needs`.
    pub(crate) fn declared(&mut self) -> Option<String> {
        let verdict = self.run(&self.role.checks().needs, (!self.subject.runs_here).then_some(""));
        self.note("needs", verdict, false)
    }

    /// On the owner. `carried`: the configuration that travels.
    pub(crate) fn order(&mut self, carried: &BTreeSet<PathBuf>) -> Orders {
        let checks = self.role.checks();
        let mut orders = Orders::default();
        crate::role_data::covered(self.role, &self.machine.config.name, self.report);
        let verdict = self.run(&checks.inspect, None);
        orders.found = self
            .note("inspect", verdict, false)
            .map(|found| format!("{found:.PRINTED_CHARS_MAX$}"));
        if checks.test.is_empty() {
            return orders;
        }
        match self.test(&checks.test, None) {
            Ok(Err(why)) if !self.subject.carried.is_empty() => orders.mistake = Some(why),
            Ok(Ok(_)) => {
                self.report.proved.push("the application accepts its configuration".into());
                let stage = self.stage(carried);
                orders.stage = Some(stage).filter(|stage| {
                    stage.is_empty() || matches!(self.test(&checks.test, Some(stage)), Ok(Ok(_)))
                });
            }
            verdict => drop(self.note("test", verdict, false)),
        }
        orders
    }

    /// On another node.
    pub(crate) fn obey(&mut self, orders: &Orders) {
        let checks = self.role.checks();
        if let Some(found) = orders.found.as_ref().filter(|_| !checks.inspect.is_empty()) {
            let verdict = self.run(&checks.inspect, Some(found));
            if self.note("inspect", verdict, true).is_some() {
                self.report.proved.push("the role's own checks pass".into());
            }
        }
        let verdict = match (&orders.mistake, &orders.stage) {
            // A standby runs already.
            _ if checks.test.is_empty() && !self.subject.replicated.is_empty() => return,
            _ if checks.test.is_empty() => {
                return self
                    .report
                    .unknown
                    .push("whether the application would start: its role has no test".into());
            }
            (Some(why), _) => Ok(Err(format!("on the owner already, {why}"))),
            (None, Some(stage)) => self.test(&checks.test, Some(stage)),
            (None, None) => Err(anyhow::anyhow!(
                "it needs the network, the data, or secret files that stay on the owner"
            )),
        };
        if self.note("test", verdict, true).is_some() {
            self.report.proved.push("the application accepts the current configuration".into());
        }
    }

    fn note(&mut self, script: &str, verdict: Result<Verdict>, bars: bool) -> Option<String> {
        let node = self.machine.config.name.clone();
        let why = match verdict {
            Ok(Ok(output)) => return Some(output),
            Ok(Err(why)) => why,
            Err(e) => {
                self.report
                    .unknown
                    .push(format!("the result of the role's script '{script}': {e:#}"));
                return None;
            }
        };
        let what = match script {
            "test" => format!("the application would not start on node '{node}': {why}"),
            _ => format!("on node '{node}', {why}"),
        };
        let remedy = "correct that, and repeat the check; 'journalctl -u wolfpack-rehearsal' has the whole output".into();
        self.report.findings.push(Drift {
            code: DriftCode::TestFails,
            node,
            thing: format!("script {script}"),
            what,
            remedy,
            bars,
            is_one_way: false,
        });
        None
    }

    fn environment(&self, found: Option<&str>) -> BTreeMap<String, String> {
        let own = [
            ("NODE", self.machine.config.name.clone()),
            ("FIRST", if found.is_none() { "yes" } else { "" }.into()),
            ("FOUND", found.unwrap_or_default().into()),
            ("DATA", self.role.data.join("\n")),
            ("REHEARSAL", "yes".into()),
        ];
        self.role
            .values
            .clone()
            .into_iter()
            .chain(own.map(|(name, value)| (format!("WOLFPACK_{name}"), value)))
            .collect()
    }

    fn run(&self, script: &str, found: Option<&str>) -> Result<Verdict> {
        if script.is_empty() {
            return Ok(Ok(String::new()));
        }
        let shell = Program::isolated("sh").args(["-ec", &format!("{PRELUDE}{script}")]);
        let output = shell.with(|command| command.envs(self.environment(found))).output()?;
        let why = output.stderr.lines().next_back().unwrap_or("a script of the role fails");
        self.verdict(&output, &output.stderr, why)
    }

    fn verdict(&self, output: &Output, errors: &str, why: &str) -> Result<Verdict> {
        let why = format!("{:.400}", why.trim_end_matches([' ', '.']));
        if !output.is_success() {
            eprintln!("a script of group '{}' has failed:\n{errors:.4000}", self.role.name);
        }
        match output.status {
            Some(0) => Ok(Ok(output.stdout.clone())),
            None => bail!("it was killed"),
            Some(UNKNOWN) => bail!(why),
            _ => Ok(Err(why)),
        }
    }

    fn stage(&mut self, carried: &BTreeSet<PathBuf>) -> Stage {
        let mut stage = Stage::new();
        let mut bytes = 0;
        let mut withheld = 0;
        for path in carried
            .iter()
            .filter(|path| self.subject.carried.iter().any(|top| path.starts_with(top)))
        {
            let entry = match fs::read_link(path) {
                Ok(target) if !self.subject.carried.contains(path) => Some(Entry::Link(target)),
                _ if path.is_dir() => Some(Entry::Directory),
                // Data and files with process numbers are no configuration.
                _ if !path.starts_with("/etc")
                    && path.extension().is_none_or(|e| e != "conf" && e != "cfg") =>
                {
                    continue;
                }
                _ => self
                    .machine
                    .files
                    .text(path)
                    .filter(|text| !text.is_secret)
                    .and_then(|text| text.plain.clone())
                    .map(Entry::Text),
            };
            let size = path.as_os_str().len() + wolfpack_types::record::encode(&entry).len();
            match entry.filter(|_| bytes + size <= CONFIGURATION_BYTES_MAX) {
                Some(entry) => {
                    bytes += size;
                    stage.insert(path.clone(), entry);
                }
                None => withheld += 1,
            }
        }
        if withheld > 0 {
            let what = "the test on other nodes lacks secret or large files of the configuration";
            self.report.unknown.push(format!("{what}: {withheld}"));
        }
        stage
    }

    /// Without a stage the test reads the group's real files.
    fn test(&self, script: &str, stage: Option<&Stage>) -> Result<Verdict> {
        let work = tempfile::Builder::new()
            .prefix("rehearsal")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(&self.machine.config.run_dir)?;
        let root = work.path().join("root");
        let place = work.path().to_string_lossy();
        let tops = self
            .subject
            .carried
            .iter()
            .filter(|top| stage.is_some_and(|stage| stage.contains_key(*top)));
        let (mut covered, absent): (Vec<&PathBuf>, Vec<_>) = tops.partition(|top| {
            top.exists() || top.starts_with("/etc") && self.subject.on_disk.contains(*top)
        });
        // A server makes its working directories there at its first start.
        let home = Path::new("/var/lib").join(&self.role.role);
        if home.is_dir()
            && !self.subject.carried.iter().any(|top| top.starts_with(&home))
            && entries(&home).is_some_and(|all| all.iter().all(|entry| entry.is_dir()))
        {
            copy_directories(&home, &root, 1)?;
            covered.push(&home);
        }
        SCRATCH
            .iter()
            .try_for_each(|(top, depth)| copy_directories(top.as_ref(), &root, *depth))?;
        stage.into_iter().flatten().try_for_each(|(path, entry)| unpack(&root, path, entry))?;
        fs::write(work.path().join("sandbox"), include_str!("sandbox.sh"))?;

        let own = self
            .machine
            .config
            .nodes
            .get(&self.machine.config.me)
            .into_iter()
            .flat_map(|node| node.addresses.values().copied());
        let addresses =
            BTreeSet::from_iter(self.subject.addresses.iter().map(|address| address.ip).chain(own));
        let mut environment = self.environment(None);
        environment.insert(
            "WOLFPACK_ADDRESSES".into(),
            addresses.iter().fold(String::new(), |all, ip| format!("{all} {ip}")),
        );
        environment.insert("WOLFPACK_TEST".into(), format!("{PRELUDE}{script}"));
        let sandbox = Program::isolated("systemd-run")
            .args(SYSTEMD_RUN.split(' '))
            .arg("--description=Wolfpack test of a configuration")
            .arg(format!("-pRuntimeMaxSec={}s 5s", TIMEOUT.as_secs()))
            .arg(format!("-pReadWritePaths={place}"))
            // By name, so that no value is in the list of processes.
            .args(environment.keys().map(|name| format!("--setenv={name}")))
            .with(|command| command.envs(&environment))
            .args(UNSHARE.split(' '))
            .args(["sh", "-e", &format!("{place}/sandbox"), &place]);
        let done = sandbox.args(covered).args(SCRATCH.map(|(top, _)| top)).output()?;

        // The test itself has only the standard output.
        let said = &done.stdout;
        ensure!(
            done.is_success() || done.stderr.is_empty() && !said.is_empty(),
            "its sandbox fails, or it says nothing: {:.200}",
            done.stderr.trim()
        );
        let is_grave = |line: &&str| {
            ["emerg", "alert", "error", "fatal", "invalid", "unrecognized"]
                .iter()
                .any(|word| line.to_lowercase().contains(word))
        };
        let line =
            said.lines().find(is_grave).or_else(|| said.lines().next_back()).unwrap_or_default();
        // With its date and time, each run would be news.
        let undated = Vec::from_iter(
            line.split_whitespace().skip_while(|word| !word.contains(char::is_alphabetic)),
        );
        let why = self.machine.files.without_secrets(&undated.join(" "));
        let is_excused = OF_THE_SANDBOX
            .into_iter()
            .chain(absent.iter().filter_map(|top| top.to_str()))
            .any(|words| line.contains(words));
        ensure!(done.is_success() || !is_excused, "it needs the network or the data: {why:.300}");
        self.verdict(&done, said, &why)
    }
}

fn copy_directories(path: &Path, root: &Path, depth: usize) -> Result<()> {
    unpack(root, path, &Entry::Directory)?;
    let below = (depth > 0).then(|| entries(path)).flatten().into_iter().flatten();
    below
        .filter(|child| child.is_dir())
        .try_for_each(|child| copy_directories(&child, root, depth - 1))
}

fn unpack(root: &Path, path: &Path, entry: &Entry) -> Result<()> {
    let place = root.join(path.strip_prefix("/")?);
    // Either would lead out of the stage, into this machine's own files.
    if path.components().any(|part| part == Component::ParentDir)
        || place.ancestors().take_while(|above| *above != root).any(Path::is_symlink)
    {
        return Ok(());
    }
    fs::create_dir_all(place.with_file_name(""))?;
    Ok(match entry {
        Entry::Directory => fs::create_dir_all(&place)
            .and_then(|()| fs::set_permissions(&place, Permissions::from_mode(0o777))),
        Entry::Link(target) => symlink(target, place),
        Entry::Text(text) => fs::write(place, text),
    }?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_unpacked_outside_the_stage() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let text = Entry::Text("x".into());
        unpack(&root, "/etc/out".as_ref(), &Entry::Link(dir.path().into())).unwrap();
        for path in ["/etc/out/file", "/../file", "/etc/file"] {
            unpack(&root, path.as_ref(), &text).unwrap();
        }
        assert!(root.join("etc/file").exists() && !dir.path().join("file").exists());
    }
}
