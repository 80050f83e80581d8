//! Finds the facts that decide whether this node can run a role. It changes nothing.
//!
//! All that it knows comes from a [`Host`], also the job's variables, so a recording repeats it.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{env, io};

use wolfpack_host::program::Output;
use wolfpack_host::units::DYNAMIC_USERS;
use wolfpack_host::{Error, Host, Program, Result, json_line, replace_file};

use crate::job::Facts;
use crate::own_copy::{self, HOLDER};
use crate::survey::Survey;

/// Runs a script of the role file in a shell of its own, which has `fail`.
pub(crate) const HOOK: &str = r#"fail() { printf "%s\n" "$1" >&2; exit 1; }; eval "$1""#;
/// Applications do not rename files between their directories in these.
const SEPARATE: [&str; 5] = ["/etc", "/var/lib", "/var/cache", "/var/spool", "/srv/docker-volumes"];

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Question {
    /// Whether the node can run the role.
    Fitness,
    /// The defaults of its parameters.
    Parameters,
    /// The versions of its packages.
    Versions,
}

/// Prints the facts for the job. With `WOLFPACK_RECORD=FILE`, it also records the machine's answers.
///
/// # Errors
/// The machine cannot be read.
pub fn print(question: Question) -> io::Result<()> {
    let file = env::var_os("WOLFPACK_RECORD");
    let host = if file.is_some() { Host::Recorder(Default::default()) } else { Host::Local };
    let facts = facts(&host, question);
    if let (Some(file), Host::Recorder(recording)) = (file, &host) {
        let lines: serde_json::Result<Vec<_>> =
            recording.borrow().iter().map(|call| json_line(&call)).collect();
        replace_file(file.as_ref(), &lines?.concat(), 0o600)?;
    }
    print_facts(&facts?);
    Ok(())
}

fn print_facts(facts: &Facts) {
    for (name, value) in facts {
        let line = format!("fact {}={value}", name.replace('=', "_"));
        println!("{}", line.replace(|c: char| c.is_control() && c != '\t', "?"));
    }
}

pub(crate) fn facts(host: &Host, question: Question) -> Result<Facts> {
    let mut inspection = Inspection { host, facts: Facts::new() };
    match question {
        Question::Fitness => inspection.fitness()?,
        Question::Parameters => inspection.role_script("detect", "problem")?,
        Question::Versions => inspection.versions()?,
    }
    Ok(inspection.facts)
}

struct Inspection<'a> {
    host: &'a Host,
    facts: Facts,
}

impl Inspection<'_> {
    fn add(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.facts.insert(name.into(), value.into());
    }

    fn variable(&self, name: &str) -> Result<String> {
        let name = format!("WOLFPACK_{name}");
        self.host.call(format_args!("variable {name}"), || Ok(env::var(&name).unwrap_or_default()))
    }

    fn is_set(&self, name: &str) -> Result<bool> {
        Ok(!self.variable(name)?.is_empty())
    }

    fn list(&self, name: &str) -> Result<Vec<String>> {
        Ok(self.variable(name)?.lines().filter(|item| !item.is_empty()).map(Into::into).collect())
    }

    fn fitness(&mut self) -> Result<()> {
        self.add("system", self.host.release()?);
        self.packages(&self.list("PACKAGES")?)?;
        self.units()?;
        self.data_and_accounts()?;
        self.volume()?;
        let data = self.list("DATA")?;
        if self.host.call("exposed", || {
            own_copy::is_exposed(&data).map_err(|e| Error::io("own copies", e))
        })? {
            self.add("exposed", "yes");
        }
        if self.is_set("SURVEY")? {
            let survey = serde_json::from_str(&self.variable("SURVEY")?);
            let survey: Survey = survey.map_err(|e| Error::io("WOLFPACK_SURVEY", e))?;
            self.facts.extend(survey.facts(self.host, self.is_set("MOVES_IN")?));
        }
        self.role_script("inspect", "problem inspect")?;
        self.role_script("verify", "problem")
    }

    fn packages(&mut self, names: &[String]) -> Result<()> {
        for name in names {
            self.add(
                format!("package {name}"),
                self.host.package_version(name)?.unwrap_or_default(),
            );
        }
        Ok(())
    }

    fn units(&mut self) -> Result<()> {
        for name in self.list("UNITS")? {
            for unit in self.host.units(&[&name], &[])? {
                let states =
                    ["LoadState", "ActiveState", "UnitFileState"].map(|state| unit.get(state));
                self.add(format!("unit {name}"), states.join(" "));
                let id = unit.get("Id");
                if id != name {
                    self.add(
                        format!("problem {name}"),
                        format!("{name} is another name of {id}: use that one"),
                    );
                }
            }
        }
        Ok(())
    }

    /// The first node names the owners of its data, and the job then asks the others for them.
    fn data_and_accounts(&mut self) -> Result<()> {
        let is_model = self.is_set("FIRST")? && self.is_set("DATA")?;
        let is_copied = is_model && self.is_set("MOVES_IN")?;
        let mut users = BTreeSet::from_iter(self.list("USERS")?);
        let mut groups = BTreeSet::from_iter(self.list("GROUPS")?);
        let mut directories = Vec::new();
        for path in [self.list("DATA")?, self.list("REPLICATED")?].concat() {
            match self.host.stat(path.as_ref())? {
                Some(stat) if stat.is_directory => directories.push(path),
                Some(_) => self.add(format!("problem {path}"), format!("{path} is no directory")),
                None => {}
            }
        }
        let mut bytes = 0;
        for directory in &directories {
            let usage = self.host.usage(directory.as_ref(), HOLDER)?;
            bytes += usage.bytes;
            self.add("bytes", bytes.to_string());
            if is_model {
                users.extend(usage.users);
                groups.extend(usage.groups);
            }
            if let Some(file) = usage.flagged
                && is_copied
            {
                self.add(
                    "warning flags",
                    format!("{} has a flag of chattr, which is not copied", file.display()),
                );
            }
        }
        let may_share_files =
            |path: &&String| !SEPARATE.iter().any(|top| Path::new(path).starts_with(top));
        if is_copied && directories.iter().filter(may_share_files).count() > 1 {
            self.add(
                "warning mounts",
                "renames and hard links between the directories will fail: if the application needs them, \
                 name their parent",
            );
        }
        for (kind, names) in [("user", users), ("group", groups)] {
            for name in names.iter().filter(|name| *name != "root") {
                let number = self.host.account(kind, name)?;
                if number.is_none_or(|number| !DYNAMIC_USERS.contains(&number)) {
                    let number = number.map(|number| number.to_string());
                    self.add(format!("{kind} {name}"), number.unwrap_or_default());
                }
            }
        }
        if is_model && !self.host.has_program("rsync")? {
            self.add("package rsync", "");
        }
        Ok(())
    }

    /// The place of a mirror's copy: a path, a thin pool as `GROUP/POOL`, or a volume group.
    fn volume(&mut self) -> Result<()> {
        let volume = self.variable("VOLUME")?;
        if !volume.is_empty() && !self.host.has_program("drbdsetup")? {
            self.add("package drbd-utils", "");
        }
        if volume.is_empty() || volume.starts_with('/') {
            return Ok(());
        }
        let is_pool = volume.contains('/');
        let [program, column, kind] = if is_pool {
            ["lvs", "lv_size", "thin pool"]
        } else {
            ["vgs", "vg_free", "volume group"]
        };
        let options = ["--noheadings", "--nosuffix", "--units", "b", "-o", column, "--", &volume];
        match self.host.output(Program::new(program).args(options)).and_then(Output::success) {
            Ok(_) if is_pool => {}
            Ok(free) => self.add("free", free.trim()),
            Err(e) => self.add("problem volume", format!("there is no {kind} {volume} ({e})")),
        }
        Ok(())
    }

    /// Each line `NAME=VALUE` of the script is a fact. The job limits its time.
    fn role_script(&mut self, name: &str, problem: &str) -> Result<()> {
        let script = self.variable(&name.to_uppercase())?;
        let shell = Program::new("sh").args(["-ec", HOOK, "role", &script]).timeout(Duration::MAX);
        let output = self.host.call(format_args!("script {name}"), || shell.output())?;
        if !output.is_success() {
            let last = output.stderr.trim_end().lines().next_back();
            let last = last.or_else(|| output.stdout.trim_end().lines().next_back());
            self.add(
                problem,
                last.map_or_else(|| format!("the script {name} of the role fails"), Into::into),
            );
        }
        // Also after a refusal the other nodes are compared, so that the user sees all reasons at once.
        if name == "inspect" || name == "detect" && output.is_success() {
            for (key, value) in output.stdout.lines().filter_map(|line| line.split_once('=')) {
                self.add(format!("found {key}"), value);
            }
        }
        Ok(())
    }

    /// Also of the packages that have brought the units.
    fn versions(&mut self) -> Result<()> {
        let mut packages = self.list("PACKAGES")?;
        for name in self.list("UNITS")? {
            for unit in self.host.units(&[&name], &["FragmentPath"])? {
                if let Some(package) = self.host.package_of(unit.get("FragmentPath"))? {
                    self.add(format!("origin {name}"), &package);
                    packages.push(package);
                }
            }
        }
        self.packages(&packages)
    }
}
