//! The properties of a unit that the cluster uses.

use std::collections::HashMap;
use std::path::PathBuf;

use wolfpack_host::script::{is_in_name, program_name, words};
use zbus::wire::{OwnedObjectPath, OwnedVariant};

use super::is_trigger;

/// In a service's `Environment=`: the slice in which another daemon works for it.
const WORK_SLICE: &str = "WOLFPACK_SLICE=";
/// How such a service begins its `STATUS=` while a person has stopped that work.
const WORK_IS_STOPPED: &str = "stopped on request";
/// These hold other work too, which the guard must not kill.
const SHARED_SLICES: [&str; 5] = ["-", "system", "user", "machine", "wolfpack"];

/// Its work is in the kernel, and ends with the group's address and disk.
pub const NFS_SERVER: &str = "nfs-server.service";

/// These do the work of many units.
pub const DAEMONS: [&str; 4] =
    ["docker.service", "containerd.service", "libvirtd.service", "lxd.service"];

/// What systemd says of a unit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// `active`, `inactive`, `failed`, `activating`, ...
    pub active: String,
    pub sub: String,
    /// Why it failed: `exit-code`, `timeout`, ...
    pub result: String,
    /// A start or stop is under way.
    pub busy: bool,
    /// By systemd's own records, which may be wrong: see [`Self::is_stopped`].
    pub is_frozen: bool,
    pub main_pid: u32,
    pub cgroup: String,
    /// systemd may start it again by itself.
    pub restarts: bool,
    /// Changes at each start, and at each wait for a restart.
    pub run: u64,
    /// `enabled`, `disabled`, `static`, ...
    pub file_state: String,
    /// Its own name: it may have been asked for by another one.
    pub id: String,
    /// The sockets and paths that start it on demand.
    pub triggered_by: Vec<String>,
    /// What a timer or socket starts.
    pub triggers: Vec<String>,
    /// A socket that starts an instance for each connection.
    pub accepts: bool,
    pub slice: String,
    /// Its last stop was asked for, and did not follow from the end of its process.
    pub stop_was_asked: bool,
    /// `loaded`, `not-found`, `masked`, ...
    pub load_state: String,
    /// The arguments of its `Condition...=` settings.
    pub conditions: Vec<String>,
    /// Those of its `ExecCondition=` commands.
    pub exec_conditions: Vec<String>,
    /// Its commands run in a root directory of their own.
    pub has_own_root: bool,
    /// `TimerSlackNSec=`; 0 unless it is a service.
    pub slack: u64,
    /// One line for each `ExecStart=`.
    pub commands: String,
    pub directory: PathBuf,
    pub is_oneshot: bool,
    /// Its `KillMode=` ends all processes of a run, and not only the main one.
    pub kills_its_cgroup: bool,
    /// It stays active without a process.
    pub remains: bool,
    pub has_stop_command: bool,
    /// The units that it has started with it.
    pub needs: Vec<String>,
    /// The services among them that are `PartOf=` it or bound to it.
    pub parts: Vec<String>,
    /// The loaded units that need or trigger it.
    pub started_by: Vec<String>,
    /// Its file is where packages put theirs.
    pub is_packaged: bool,
    /// It is of the early boot, or D-Bus starts it on demand.
    pub is_basic: bool,
    /// See [`WORK_SLICE`].
    pub work_slice: Option<String>,
    /// See [`WORK_IS_STOPPED`].
    pub work_is_stopped: bool,
}

struct Properties(HashMap<String, OwnedVariant>);

impl Properties {
    /// A unit of another type lacks the property.
    fn take<T: TryFrom<OwnedVariant> + Default>(&mut self, name: &str) -> T {
        self.0.remove(name).and_then(|value| T::try_from(value).ok()).unwrap_or_default()
    }

    fn lists(&mut self, names: &[&str]) -> Vec<String> {
        names.iter().flat_map(|name| self.take::<Vec<String>>(name)).collect()
    }
}

/// The units that a command line names after `systemctl start`.
fn started_units(line: &str) -> Vec<String> {
    let mut units = Vec::new();
    for command in line.split([';', '&', '|']) {
        let after = words(command).skip_while(|word| program_name(word) != "systemctl");
        for name in after.skip_while(|word| *word != "start").skip(1) {
            let has_type = [".service", ".target"].iter().any(|end| name.ends_with(end));
            let unit =
                if has_type || is_trigger(name) { name.into() } else { format!("{name}.service") };
            // systemd refuses to load a template, or another word that is no name.
            let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii() && is_in_name(c) || c == '@');
            if is_name && !unit.contains("@.") {
                units.push(unit);
            }
        }
    }
    units
}

impl State {
    pub(super) fn read(name: &str, all: HashMap<String, OwnedVariant>) -> Self {
        type Command = (String, Vec<String>, bool, u64, u64, u64, u64, u32, i32, i32);
        type Condition = (String, bool, bool, String, i32);
        let mut all = Properties(all);
        let (result, kind): (String, String) = (all.take("Result"), all.take("Type"));
        let left: u64 = all.take("ActiveExitTimestampMonotonic");
        let exited: u64 = all.take("ExecMainExitTimestampMonotonic");
        let remains = all.take("RemainAfterExit");
        let restart: String = all.take("Restart");
        // A stop job takes a unit out of the active state before its process exits. So does a program
        // that announces its end, and then only the result shows whether it has crashed.
        let stop_was_asked = match result.as_str() {
            // Without a main process there is no time of exit, but systemd would have restarted it.
            "success" if exited == 0 && restart == "always" => true,
            "success" => exited > left || remains || is_trigger(name),
            "exit-code" | "signal" => exited > left && !kind.starts_with("notify"),
            _ => false,
        };
        let commands = all.take::<Vec<Command>>("ExecStart").into_iter().map(|c| c.1.join(" "));
        let work_slice = all.lists(&["Environment"]).iter().find_map(|variable| {
            let slice = variable.strip_prefix(WORK_SLICE)?;
            (!SHARED_SLICES.contains(&slice.strip_suffix(".slice")?)).then(|| slice.to_owned())
        });
        let mut needs = all.lists(&["Wants", "Requires", "BindsTo", "Upholds"]);
        for name in ["ExecStartPre", "ExecStartPost"] {
            let commands = all.take::<Vec<Command>>(name);
            needs.extend(commands.iter().flat_map(|command| started_units(&command.1.join(" "))));
        }
        let bound = all.lists(&["BoundBy"]);
        let mut triggered_by = all.lists(&["TriggeredBy"]);
        let wanting = all.lists(&["WantedBy", "RequiredBy", "UpheldBy"]);
        let started_by = [&wanting[..], &bound, &triggered_by].concat();
        let mut parts = [all.lists(&["ConsistsOf"]), bound].concat();
        parts.retain(|unit| unit.ends_with(".service") && needs.contains(unit));
        let file: String = all.take("FragmentPath");
        triggered_by.retain(|unit| !unit.ends_with(".timer"));
        let active: String = all.take("ActiveState");
        let work_is_stopped = work_slice.is_some()
            && active == "active"
            && all.take::<String>("StatusText").starts_with(WORK_IS_STOPPED);
        let exec_conditions = all.take::<Vec<Command>>("ExecCondition");
        Self {
            active,
            sub: all.take("SubState"),
            result,
            busy: all.take::<(u32, OwnedObjectPath)>("Job").0 != 0,
            is_frozen: !matches!(&*all.take::<String>("FreezerState"), "" | "running"),
            main_pid: all.take("MainPID"),
            cgroup: all.take("ControlGroup"),
            restarts: !matches!(&*restart, "" | "no")
                || all.take::<(Vec<i32>, Vec<i32>)>("RestartForceExitStatus") != Default::default(),
            run: all.take("InactiveExitTimestampMonotonic"),
            file_state: all.take("UnitFileState"),
            id: all.take("Id"),
            triggered_by,
            triggers: all.take("Triggers"),
            accepts: all.take("Accept"),
            slice: all.take("Slice"),
            stop_was_asked,
            load_state: all.take("LoadState"),
            conditions: all.take::<Vec<Condition>>("Conditions").into_iter().map(|c| c.3).collect(),
            exec_conditions: exec_conditions.into_iter().flat_map(|command| command.1).collect(),
            has_own_root: ["RootDirectory", "RootImage"]
                .iter()
                .any(|name| !all.take::<String>(name).is_empty()),
            slack: if is_trigger(name) { 0 } else { all.take("TimerSlackNSec") },
            commands: commands.collect::<Vec<_>>().join("\n"),
            // The prefix says that the directory may be missing.
            directory: PathBuf::from("/")
                .join(all.take::<String>("WorkingDirectory").trim_start_matches('!')),
            is_oneshot: kind == "oneshot",
            kills_its_cgroup: matches!(&*all.take::<String>("KillMode"), "control-group" | "mixed"),
            remains,
            has_stop_command: ["ExecStop", "ExecStopPost"]
                .iter()
                .any(|name| !all.take::<Vec<Command>>(name).is_empty()),
            needs,
            parts,
            started_by,
            is_packaged: file.trim_start_matches("/usr").starts_with("/lib/systemd/"),
            is_basic: !all.take::<bool>("DefaultDependencies")
                || !all.take::<String>("BusName").is_empty(),
            work_slice,
            work_is_stopped,
        }
    }

    pub fn is_active(&self) -> bool {
        matches!(&*self.active, "active" | "reloading")
    }

    pub fn awaits_restart(&self) -> bool {
        self.sub.starts_with("auto-restart") && !self.is_frozen
    }

    /// Nothing of it runs, and systemd will not start it unasked. systemd 257 neither thaws, stops nor
    /// starts a unit that died frozen, so such a unit waits for its automatic restart for ever.
    pub fn is_stopped(&self) -> bool {
        let cannot_restart = self.is_frozen && self.sub.starts_with("auto-restart");
        matches!(&*self.active, "inactive" | "failed") || cannot_restart
    }

    /// A stop was asked for and has not begun. That of a unit which has ended by itself waits for its turn too.
    pub(super) fn waits(&self) -> bool {
        self.busy && self.active != "deactivating"
    }

    /// Its command is a placeholder.
    pub fn does_nothing(&self) -> bool {
        self.commands.lines().all(|line| ["true", "/bin/true", "/usr/bin/true"].contains(&line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_starts_the_units_that_it_names() {
        for (line, units) in [
            (
                "/bin/systemctl start --no-block mail queue@1.service",
                "mail.service queue@1.service",
            ),
            ("sh -c systemctl --no-block start crew.target > /dev/null; echo done", "crew.target"),
            ("systemctl reload nginx", ""),
            ("systemctl start queue@", ""),
            ("/opt/shop start workers", ""),
        ] {
            assert_eq!(started_units(line).join(" "), units, "{line}");
        }
    }
}
