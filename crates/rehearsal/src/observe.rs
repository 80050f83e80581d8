//! The owner's part: finds the things that an application uses. It begins at the group's processes, units and
//! properties, and follows every reference that exists on this machine.

mod configuration;
mod data;
mod paths;
mod proposal;
mod system;
mod timers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Result;
use nix::fcntl::OFlag;

use self::paths::Use;
use crate::machine::Machine;
use crate::machine::files::name_of;
use crate::machine::processes::{self, Process};
use crate::machine::sockets::Socket;
use crate::needs::{Kind, Thing, aspect};
use crate::subject::Subject;
use crate::text;

pub(crate) const PATHS_MAX: usize = 50_000;
/// So many fit into a value of the tree, beside a configuration.
const THINGS_MAX: usize = 500;
/// systemd and login set these, whatever the application needs.
const COMMON_VARIABLES: [&str; 8] =
    ["PATH", "HOME", "SHELL", "PWD", "OLDPWD", "MAIL", "_", "NOTIFY_SOCKET"];

/// How a thing is to be measured.
#[derive(Default)]
pub(crate) struct Want {
    pub(crate) aspects: BTreeSet<&'static str>,
    pub(crate) is_vital: bool,
    pub(crate) because: String,
    pub(crate) package: Option<String>,
    pub(crate) proposal: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) wants: BTreeMap<Thing, Want>,
    /// Data that the next owner would not have, each with the evidence.
    pub(crate) stays: BTreeMap<PathBuf, String>,
    pub(crate) unknown: BTreeSet<String>,
    /// The things for which there was no room.
    pub(crate) skipped: BTreeSet<Thing>,
    /// The application's own paths, for the group's list of files.
    pub(crate) proposed: Vec<String>,
    /// The configuration that travels with the group, and what it names there.
    pub(crate) carried: BTreeSet<PathBuf>,
    /// Changes with any configuration file.
    pub(crate) fingerprint: String,
    pub(crate) listeners: Vec<Socket>,
}

/// What is kept until the next thorough rehearsal, because it is costly to find or only seen at times.
#[derive(Default)]
pub(crate) struct Recollection {
    /// Programs and what they have mapped, each with the program's name.
    code: BTreeMap<(Use, PathBuf), String>,
    survey: Option<data::Survey>,
    servers: Option<BTreeSet<SocketAddr>>,
    neighbours: Option<BTreeSet<String>>,
}

struct Observer<'a> {
    machine: &'a mut Machine,
    subject: &'a Subject<'a>,
    found: Observation,
    /// The real paths of all that the next owner gets.
    travelling: Vec<PathBuf>,
    queue: VecDeque<(PathBuf, Use, String)>,
    seen: BTreeSet<PathBuf>,
    /// Directories that a start makes.
    made: Vec<PathBuf>,
    sockets: BTreeSet<u64>,
    /// The sockets of the units that start with the application.
    companions: BTreeSet<u64>,
    /// The names in `/etc/hosts`.
    hosts: BTreeSet<String>,
    /// The addresses in the configuration that travels.
    named_addresses: BTreeSet<IpAddr>,
}

/// `declared`: what the role's script `needs` has printed.
pub(crate) fn observe(
    machine: &mut Machine,
    subject: &Subject<'_>,
    declared: &str,
    recollection: &mut Recollection,
) -> Result<Observation> {
    let all = processes::sample(&machine.processes_of(subject))?;
    let sockets = all.iter().flat_map(|process| &process.sockets).copied().collect();
    let travelling = data::travelling(machine, subject);
    let hosts = system::hosts(machine);
    let (found, queue, seen, made, companions, named_addresses) = Default::default();
    let mut observer = Observer {
        machine,
        subject,
        found,
        travelling,
        queue,
        seen,
        made,
        sockets,
        companions,
        hosts,
        named_addresses,
    };
    observer.system(&all);
    observer.logs(&all);
    observer.role(declared);
    all.iter()
        .filter(|process| !process.is_confined)
        .for_each(|process| observer.process(process, recollection));
    for ((how, path), program) in &recollection.code {
        observer.follow(path, *how, &format!("used by {program}"));
    }
    subject.units.iter().try_for_each(|unit| observer.unit(unit, true))?;
    for (resource, value) in &subject.texts {
        observer.line(value, &format!("named by resource '{resource}'"));
    }
    observer.guest();
    observer.data(&mut recollection.survey);
    observer.conventions(recollection);
    observer.follow_all();
    observer.timers()?;
    observer.network(&mut recollection.servers);
    observer.neighbours(&mut recollection.neighbours)?;
    observer.propose();
    if all.iter().any(|process| process.is_confined) {
        observer.found.unknown.insert("the files of processes in a container or chroot".into());
    }
    if all.is_empty() && !subject.resources.is_empty() {
        observer
            .found
            .unknown
            .insert("what the application has open, and its ports: it has no process".into());
    }
    Ok(observer.found)
}

impl Observer<'_> {
    fn want(
        &mut self,
        thing: Thing,
        aspects: &[&'static str],
        is_vital: bool,
        because: &str,
    ) -> Option<&mut Want> {
        if self.found.wants.len() >= THINGS_MAX && !self.found.wants.contains_key(&thing) {
            self.found.skipped.insert(thing);
            return None;
        }
        let want = self
            .found
            .wants
            .entry(thing)
            .or_insert_with(|| Want { because: format!("{because:.150}"), ..Want::default() });
        want.aspects.extend(aspects);
        want.is_vital |= is_vital;
        Some(want)
    }

    fn role(&mut self, declared: &str) {
        let Some(role) = self.subject.role else { return };
        let because = format!("needed by the role {}", role.role);
        for package in &role.packages {
            self.want(Thing(Kind::Package, package.clone()), &[aspect::VERSION], true, &because);
        }
        for user in &role.users {
            self.want(Thing(Kind::User, user.clone()), &[aspect::NUMBER], true, &because);
        }
        role.files.keys().for_each(|path| self.follow(path.as_ref(), Use::Named, &because));
        for (word, name) in declared.lines().filter_map(|line| line.trim().split_once(' ')) {
            let plain = [
                Kind::Package,
                Kind::User,
                Kind::Group,
                Kind::Unit,
                Kind::Locale,
                Kind::Host,
                Kind::Server,
            ];
            match (word, plain.into_iter().find(|kind| kind.noun() == word)) {
                (_, Some(kind)) => {
                    self.want(Thing(kind, name.into()), &[aspect::VERSION], true, &because);
                }
                ("file", _) => self.follow(name.as_ref(), Use::Program, &because),
                ("setting", _) => {
                    let name = name.split('=').next().unwrap_or(name);
                    self.want(
                        Thing(Kind::Setting, name.into()),
                        &[],
                        false,
                        "in the running server",
                    );
                }
                ("data", _) => self.follow(name.as_ref(), Use::Stored, &because),
                ("configuration", _) => {
                    self.want(Thing(Kind::File, name.into()), &[aspect::CONTENT], false, &because);
                    self.scan(name.as_ref());
                }
                _ => drop(
                    self.found
                        .unknown
                        .insert(format!("what the role's script 'needs' means by '{word:.50}'")),
                ),
            }
        }
    }

    fn process(&mut self, process: &Process, recollection: &mut Recollection) {
        let name = name_of(&process.program);
        let because = format!("used by {name}");
        let mapped = process
            .mapped
            .iter()
            .filter(|path| !self.travels(path))
            .map(|path| (Use::Read, path.clone()));
        for code in mapped.chain([(Use::Program, process.program.clone())]) {
            recollection.code.entry(code).or_insert_with(|| name.into());
        }
        for open in &process.open {
            let how = match open.is_writable() {
                false => Use::Read,
                true if open.number <= 2 || open.flags.contains(OFlag::O_APPEND) => Use::Logged,
                true => Use::Stored,
            };
            if !self.travels(&open.target) {
                self.follow(&open.target, how, &because);
            } else if how <= Use::Logged && self.subject.listed.covers(&open.target) {
                let because = format!("{because} for writing; a list of files is not for data");
                self.found.stays.insert(open.target.clone(), because);
            }
        }
        self.follow(&process.directory, Use::Named, &because);
        for argument in process.arguments.split_terminator('\0') {
            self.line(argument, &because);
            if !argument.contains(' ') && argument.contains('.') {
                self.follow(&process.directory.join(argument), Use::Named, &because);
            }
        }
        for (variable, value) in
            process.environment.split('\0').filter_map(|pair| pair.split_once('='))
        {
            if (variable == "LANG" || variable.starts_with("LC_")) && value.contains('_') {
                self.want(Thing(Kind::Locale, value.into()), &[], false, &because);
            } else if variable == "HOME" && value.starts_with("/var/lib/") {
                // A service's account keeps there what only its code names.
                self.follow(value.as_ref(), Use::Named, &format!("the home of the user of {name}"));
            } else if !COMMON_VARIABLES.contains(&variable) && !variable.starts_with("WOLFPACK") {
                self.line(value, &because);
            }
        }
        self.account(process, &because);
    }

    fn unit(&mut self, name: &str, is_top: bool) -> Result<()> {
        let unit = self.machine.units.get(name)?;
        let id = unit.get("Id");
        let because = format!("used by {id}");
        self.want(Thing(Kind::Unit, id.clone()), &[aspect::SETTING], true, "");
        for (property, top) in [
            ("RuntimeDirectory", "/run"),
            ("StateDirectory", "/var/lib"),
            ("LogsDirectory", "/var/log"),
            ("CacheDirectory", "/var/cache"),
        ] {
            self.made.extend(unit.list(&[property]).iter().map(|name| Path::new(top).join(name)));
        }
        if unit.get("User").is_empty() || !unit.get("ExecStartPre").is_empty() {
            self.made.push("/run".into());
        }
        for file in unit
            .list(&["FragmentPath", "DropInPaths"])
            .iter()
            .filter(|file| !file.contains("zz-wolfpack"))
        {
            self.follow(file.as_ref(), Use::Named, &because);
        }
        // Without these systemd does not start the unit.
        for property in
            ["ExecStartPre", "ExecStart", "ExecStartPost", "EnvironmentFiles", "WorkingDirectory"]
        {
            for part in unit
                .get(property)
                .split(['{', ')'])
                .filter(|part| !part.contains("ignore_errors=yes") && !part.starts_with('!'))
            {
                let first = text::paths(part.split(" ; ").next().unwrap_or(part)).next();
                first.into_iter().for_each(|path| self.follow(path.as_ref(), Use::Read, &because));
                self.line(part, &because);
                self.beside_configuration(part, &because);
            }
        }
        for (properties, is_vital) in
            [(&["Requires", "Requisite", "BindsTo"][..], true), (&["Wants"], false)]
        {
            for other in
                unit.list(properties).into_iter().filter(|other| !other.starts_with("systemd-"))
            {
                if other.ends_with(".service") || other.ends_with(".socket") {
                    self.companion(&other)?;
                    self.want(Thing(Kind::Unit, other), &[], is_vital, &because);
                }
            }
        }
        let parts = unit
            .list(&["Triggers", "ConsistsOf"])
            .into_iter()
            .filter(|part| is_top && part.ends_with(".service"));
        parts.into_iter().try_for_each(|part| self.unit(&part, false))
    }

    /// A unit that starts with the application need not listen on an idle node.
    fn companion(&mut self, name: &str) -> Result<()> {
        for service in self.machine.units.get(name)?.list(&["Id", "Triggers"]) {
            let pids = Vec::from_iter(self.machine.units.get(&service)?.get("MainPID").parse());
            self.companions
                .extend(processes::sample(&pids)?.into_iter().flat_map(|process| process.sockets));
        }
        Ok(())
    }

    fn comes_along(&self, socket: u64) -> bool {
        self.sockets.contains(&socket) || self.companions.contains(&socket)
    }
}
