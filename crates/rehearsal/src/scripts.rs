//! Runs a role's scripts. The owner tries each one first, so that a failure elsewhere is that node's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use wolfpack_admin::rehearsal::{Drift, DriftCode, Report};
use wolfpack_files::sandbox::{self, PRELUDE, Sandbox, Test, UNKNOWN};
use wolfpack_host::Program;
use wolfpack_jobs::role::Instance;

use crate::machine::Machine;
use crate::subject::Subject;

const CONFIGURATION_BYTES_MAX: usize = 64 << 10;
const PRINTED_CHARS_MAX: usize = 16 << 10;

/// What the other nodes are to run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Orders {
    /// What `inspect` has printed on the owner. None: it has failed.
    found: Option<String>,
    /// What `test` gets in place of the group's files. None: that is not enough for it.
    stage: Option<Stage>,
    /// The files of the configuration that the stage lacks.
    withheld: usize,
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

/// The application's test has run, and misses what no sandbox has.
#[derive(Debug, thiserror::Error)]
#[error("it needs the network or the data: {0:.300}")]
struct Untestable(String);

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
        self.name_doors();
        let verdict = self.run(&checks.inspect, None);
        orders.found = self
            .note("inspect", verdict, false)
            .map(|found| format!("{found:.PRINTED_CHARS_MAX$}"));
        let Some(test) = &self.subject.test else { return orders };
        match self.test(test, None) {
            Ok(Err(why)) if !self.subject.carried.is_empty() => orders.mistake = Some(why),
            Ok(Ok(_)) => {
                self.report.proved.push("the application accepts its configuration".into());
                let (stage, withheld) = self.stage(carried);
                orders.withheld = withheld;
                orders.stage = Some(stage).filter(|stage| {
                    stage.is_empty() || matches!(self.test(test, Some(stage)), Ok(Ok(_)))
                });
            }
            verdict => drop(self.note("test", verdict, false)),
        }
        orders
    }

    /// Each line of the script has a name, who is admitted, and the remedy, separated by `|`.
    fn name_doors(&mut self) {
        let verdict = self.run(&self.subject.doors, None);
        for line in self.note("doors", verdict, false).unwrap_or_default().lines() {
            if let [name, what, remedy] = Vec::from_iter(line.splitn(3, '|'))[..] {
                let node = &self.machine.config.name;
                let remedy =
                    format!("{remedy}; if its clients need that, acknowledge this problem");
                let door = Drift::new(DriftCode::DoorOpen, node, name.into(), what.into(), remedy);
                self.report.findings.push(door);
            }
        }
    }

    /// On another node.
    pub(crate) fn obey(&mut self, orders: &Orders) {
        let checks = self.role.checks();
        if let Some(found) = orders.found.as_ref()
            && !checks.inspect.is_empty()
        {
            let verdict = self.run(&checks.inspect, Some(found));
            if self.note("inspect", verdict, true).is_some() {
                self.report.proved.push("the role's own checks pass".into());
            }
        }
        let Some(test) = &self.subject.test else {
            // A standby runs already.
            if self.subject.replicated.is_empty() {
                let what = "whether the application would start: its role has no test";
                self.report.unknown.push(what.into());
            }
            return;
        };
        let verdict = match (&orders.mistake, &orders.stage) {
            (Some(why), _) => Ok(Err(format!("on the owner already, {why}"))),
            (None, Some(stage)) => self.test(test, Some(stage)),
            (None, None) => {
                let what = "whether the application would start: its test needs the network, the data, or secret files that stay on the owner";
                self.report.unknown.push(what.into());
                return;
            }
        };
        match (self.note("test", verdict, true), orders.withheld) {
            (None, _) => {}
            (Some(_), 0) => {
                self.report.proved.push("the application accepts the current configuration".into());
            }
            (Some(_), withheld) => self.report.unknown.push(format!(
                "whether the application would start: its test passes, but lacks {withheld} secret or large files of the configuration"
            )),
        }
    }

    fn note(&mut self, script: &str, verdict: Result<Verdict>, bars: bool) -> Option<String> {
        let node = self.machine.config.name.clone();
        let why = match verdict {
            Ok(Ok(output)) => return Some(output),
            Ok(Err(why)) => why,
            // A server that is down is a problem of its own.
            Err(e) if e.is::<Untestable>() || !self.subject.has_working_servers => {
                self.report
                    .unknown
                    .push(format!("the result of the role's script '{script}': {e:#}"));
                return None;
            }
            Err(e) => {
                let what = format!(
                    "node '{node}' cannot run the role's script '{script}': {:.300}",
                    format!("{e:#}")
                );
                let remedy = "see 'journalctl -u wolfpack-rehearsal' there".into();
                let thing = format!("script {script}");
                self.report.findings.push(Drift::new(
                    DriftCode::PartlyRehearsed,
                    &node,
                    thing,
                    what,
                    remedy,
                ));
                return None;
            }
        };
        let what = match script {
            "test" => format!("the application would not start on node '{node}': {why}"),
            _ => format!("on node '{node}', {why}"),
        };
        let remedy = "correct that, and repeat the check; 'journalctl -u wolfpack-rehearsal' has the whole output".into();
        let drift =
            Drift::new(DriftCode::TestFails, &node, format!("script {script}"), what, remedy);
        self.report.findings.push(Drift { bars, ..drift });
        None
    }

    fn run(&self, script: &str, found: Option<&str>) -> Result<Verdict> {
        if script.is_empty() {
            return Ok(Ok(String::new()));
        }
        let shell = Program::isolated("sh").args(["-ec", &format!("{PRELUDE}{script}")]);
        let environment = sandbox::environment(self.role, &self.machine.config.name, found);
        let output = shell.with(|command| command.envs(environment)).output()?;
        let why = output.stderr.lines().next_back().unwrap_or("a script of the role fails");
        let why = format!("{:.400}", why.trim_end_matches([' ', '.']));
        if !output.is_success() {
            eprintln!(
                "a script of group '{}' has failed:\n{:.4000}",
                self.role.name, output.stderr
            );
        }
        match output.status {
            Some(0) => Ok(Ok(output.stdout)),
            None => bail!("it was killed"),
            Some(UNKNOWN) => bail!(why),
            _ => Ok(Err(why)),
        }
    }

    /// With the number of files that are secret, or for which there is no room.
    fn stage(&mut self, carried: &BTreeSet<PathBuf>) -> (Stage, usize) {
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
        (stage, withheld)
    }

    /// Without a stage the test reads the group's real files.
    fn test(&self, test: &Test, stage: Option<&Stage>) -> Result<Verdict> {
        let mut sandbox = Sandbox::new(test)?;
        let carried = &self.subject.carried;
        let mut absent = Vec::new();
        for top in carried.iter().filter(|top| stage.is_some_and(|stage| stage.contains_key(*top)))
        {
            if top.exists() || top.starts_with("/etc") && self.subject.on_disk.contains(top) {
                sandbox.cover(top);
            } else {
                absent.push(top);
            }
        }
        let root = sandbox.root();
        stage.into_iter().flatten().try_for_each(|(path, entry)| unpack(&root, path, entry))?;
        let hide = |why: String| self.machine.files.without_secrets(&why);
        match sandbox.run(carried, &absent)? {
            sandbox::Verdict::Passed => Ok(Ok(String::new())),
            sandbox::Verdict::Failed(why) => Ok(Err(hide(why))),
            sandbox::Verdict::Unknown(why) => {
                bail!(Untestable(hide(why)))
            }
        }
    }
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
