//! Queries, starts and stops systemd services, timers and sockets over the system D-Bus. Each call
//! runs on the calling thread and uses its own short-lived connection; only [`pin`] keeps one.

pub(crate) mod interruption;
pub(crate) mod pin;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use wolfpack_os::boottime;
use wolfpack_resource::kind::Fault;
use zbus::connection::{Builder, Connection};
use zbus::fdo;
use zbus::wire::{OwnedObjectPath, OwnedVariant};

const SYSTEMD: &str = "org.freedesktop.systemd1";
const ROOT: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const TIMER: &str = "org.freedesktop.systemd1.Timer";
const SOCKET: &str = "org.freedesktop.systemd1.Socket";
const SLICE: &str = "org.freedesktop.systemd1.Slice";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";

/// Where the system's bus is, if it is elsewhere: another systemd than the machine's answers there.
pub(crate) const BUS: &str = "DBUS_SYSTEM_BUS_ADDRESS";

/// Gives [`stop_unit`] the file that permits the unit to start.
pub(crate) const PERMIT: &str = "WOLFPACK_UNIT_PERMIT";

/// What is added to units until the next boot. It exists where systemd runs the machine.
const ADDITIONS: &str = "/run/systemd/system";
/// The same of another systemd, one of a user's, below this directory.
const USER_ADDITIONS: (&str, &str) = ("XDG_RUNTIME_DIR", "systemd/user");
/// The last one in order counts: 'systemctl edit' makes an `override.conf`.
const ADDITION: &str = "zz-wolfpack.conf";
/// What generators have made is in directories here.
const GENERATED: &str = "/run/systemd";
/// The cluster service, which hands over what runs here before the machine stops.
const CLUSTER: &str = "wolfpackd.service";
/// The guard, which ends what is left, also after its own end (`ExecStopPost`).
const GUARD: &str = "wolfpack-guard.service";

/// How long systemd may take to answer; to carry out a job takes as long as it does.
const ANSWER: Duration = Duration::from_secs(10);

/// How often a start or stop that is under way is looked at: at first, and later.
const SOON: Duration = Duration::from_millis(10);
const LATER: Duration = Duration::from_millis(250);

/// A unit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unit {
    pub(crate) name: String,
    path: OwnedObjectPath,
}

/// What systemd says of it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct State {
    /// `active`, `inactive`, `failed`, `activating`, ...
    pub(crate) active: String,
    pub(crate) sub: String,
    /// Why it failed: `exit-code`, `timeout`, ...
    pub(crate) result: String,
    /// A start or stop is under way.
    pub(crate) busy: bool,
    pub(crate) main_pid: u32,
    pub(crate) cgroup: String,
    /// Whether systemd starts it again by itself: `no`, `always`, `on-failure`, ...
    pub(crate) restart: String,
    /// Its own name: it may have been asked for by another one.
    pub(crate) id: String,
    /// Other units that have it started.
    pub(crate) wanted_by: Vec<String>,
    /// What a timer or socket starts.
    pub(crate) triggers: Vec<String>,
    /// A socket that starts an instance for each connection.
    pub(crate) accepts: bool,
    pub(crate) slice: String,
    /// Its last stop was asked for, and did not follow from the end of its process.
    pub(crate) stop_was_asked: bool,
}

impl State {
    /// A stop was asked for and has not begun.
    fn waits(&self) -> bool {
        self.busy && matches!(self.active.as_str(), "active" | "reloading")
    }
}

/// What has the properties of a unit of its type.
fn interface(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("timer") => TIMER,
        Some("socket") => SOCKET,
        Some("slice") => SLICE,
        _ => SERVICE,
    }
}

/// Whether it only starts another unit.
pub(crate) fn is_trigger(name: &str) -> bool {
    [TIMER, SOCKET].contains(&interface(name))
}

/// The control group that a service has whenever it runs. systemd names it only then.
///
/// # Errors
/// systemd does not answer.
pub(crate) fn future_cgroup(service: &State) -> Result<String, Fault> {
    let root = Unit::load("-.slice")?.state()?.cgroup;
    Ok(format!("{}{}", root.trim_end_matches('/'), below_root(&service.slice, &service.id)))
}

/// A slice is within those that its name begins with (systemd.slice(5)). What could be taken for a file of the kernel
/// has an underscore before it.
fn below_root(slice: &str, unit: &str) -> String {
    const FILES: [&str; 9] =
        ["cgroup", "cpu", "cpuacct", "cpuset", "io", "blkio", "memory", "devices", "pids"];
    let stem = slice.strip_suffix(".slice").filter(|stem| *stem != "-").unwrap_or_default();
    let ends = stem.match_indices('-').map(|(at, _)| at).chain([stem.len()]).filter(|&at| at > 0);
    let names = ends.map(|end| format!("{}.slice", &stem[..end])).chain([unit.to_owned()]);
    names.fold(String::new(), |path, name| {
        let first = name.split('.').next().unwrap_or_default();
        let escaped = name.starts_with(['_', '.']) || FILES.contains(&first);
        path + if escaped { "/_" } else { "/" } + &name
    })
}

async fn connect() -> zbus::Result<Connection> {
    Builder::system().method_timeout(ANSWER).build().await
}

fn fault(error: &zbus::Error) -> Fault {
    match error {
        // Without the name of the error, which says the same.
        zbus::Error::MethodError(_, Some(words), _) => Fault(words.clone()),
        zbus::Error::FDO(e) => match &**e {
            fdo::Error::FileNotFound(_) => Fault("the unit does not exist".into()),
            other => Fault::of(other),
        },
        other => Fault::of(other),
    }
}

/// Whether a generator has a unit started at boot, by a link that is made anew at each boot and reload:
/// 'systemctl disable' does not remove it.
pub(crate) fn is_generated(name: &str) -> bool {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let generators = ["generator", "generator.early", "generator.late"];
    let mut wants = generators.iter().flat_map(|dir| entries(Path::new(GENERATED).join(dir)));
    wants.any(|wants| wants.path().join(name).symlink_metadata().is_ok())
}

/// Whether and how a unit is started at boot, in systemd's words.
///
/// # Errors
/// There is no systemd, or no such unit.
pub(crate) fn enabled(name: &str) -> Result<String, Fault> {
    let asked = zbus::block_on(async {
        let bus = connect().await?;
        let method = "GetUnitFileState";
        let answer = bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &name).await?;
        answer.body().deserialize::<String>()
    });
    asked.map_err(|e| match &e {
        zbus::Error::MethodError(..) => fault(&e),
        zbus::Error::FDO(answer) if matches!(**answer, fdo::Error::FileNotFound(_)) => fault(&e),
        _ => fault(&e).while_doing("systemd does not answer on the D-Bus of this node"),
    })
}

impl Unit {
    /// Finds a unit; loads it if need be.
    ///
    /// # Errors
    /// There is no systemd, or it cannot load it.
    pub(crate) fn load(name: &str) -> Result<Self, Fault> {
        let path = zbus::block_on(async {
            let bus = connect().await?;
            let answer =
                bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), "LoadUnit", &name).await?;
            answer.body().deserialize::<OwnedObjectPath>()
        });
        Ok(Self { name: name.into(), path: path.map_err(|e| fault(&e))? })
    }

    /// # Errors
    /// systemd does not answer.
    pub(crate) fn state(&self) -> Result<State, Fault> {
        let asked = zbus::block_on(async {
            let bus = connect().await?;
            let mut all: HashMap<String, OwnedVariant> = HashMap::new();
            for interface in [UNIT, interface(&self.name)] {
                let (path, method) = (&self.path, "GetAll");
                let answer = bus
                    .call_method(Some(SYSTEMD), path, Some(PROPERTIES), method, &interface)
                    .await?;
                all.extend(answer.body().deserialize::<HashMap<String, OwnedVariant>>()?);
            }
            zbus::Result::Ok(all)
        });
        let mut all = asked.map_err(|e| fault(&e))?;
        let mut text = |name: &str| {
            let value = all.remove(name).and_then(|v| String::try_from(v).ok());
            value.unwrap_or_default()
        };
        let (active, sub) = (text("ActiveState"), text("SubState"));
        let (result, cgroup, restart) = (text("Result"), text("ControlGroup"), text("Restart"));
        let (id, slice) = (text("Id"), text("Slice"));
        let notifies = text("Type").starts_with("notify");
        let mut time = |name| all.remove(name).and_then(|v| u64::try_from(v).ok()).unwrap_or(0);
        let (left, exited) =
            (time("ActiveExitTimestampMonotonic"), time("ExecMainExitTimestampMonotonic"));
        let remains = all.remove("RemainAfterExit").and_then(|v| bool::try_from(v).ok());
        // A stop job takes a unit out of the active state before its process exits. So does a program
        // that announces its end, and then only the result shows whether it has crashed.
        let stop_was_asked = match result.as_str() {
            "success" => exited > left || remains == Some(true) || is_trigger(&self.name),
            "exit-code" | "signal" => exited > left && !notifies,
            _ => false,
        };
        let main_pid = all.remove("MainPID").and_then(|v| u32::try_from(v).ok()).unwrap_or(0);
        let job = all.remove("Job").and_then(|v| <(u32, OwnedObjectPath)>::try_from(v).ok());
        let busy = job.is_some_and(|(id, _)| id != 0);
        let mut wanted_by = Vec::new();
        for by in ["WantedBy", "RequiredBy"] {
            let units = all.remove(by).and_then(|v| Vec::<String>::try_from(v).ok());
            wanted_by.extend(units.into_iter().flatten());
        }
        let triggers = all.remove("Triggers").and_then(|v| Vec::<String>::try_from(v).ok());
        let accepts = all.remove("Accept").and_then(|v| bool::try_from(v).ok()).unwrap_or(false);
        Ok(State {
            active,
            sub,
            result,
            busy,
            main_pid,
            cgroup,
            restart,
            id,
            wanted_by,
            triggers: triggers.unwrap_or_default(),
            accepts,
            slice,
            stop_was_asked,
        })
    }

    /// Waits for the end of a start or stop; how the unit is then. `seen` is told how it is meanwhile.
    ///
    /// # Errors
    /// systemd does not answer, or `wait` or `seen` refuses.
    pub(crate) fn settled(
        &self,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
        seen: &mut dyn FnMut(&State) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        let begun = boottime();
        loop {
            let state = self.state()?;
            seen(&state)?;
            if !state.busy && !matches!(state.active.as_str(), "activating" | "deactivating") {
                return Ok(state);
            }
            let long = boottime().since(begun) > Duration::from_secs(1);
            wait(if long { LATER } else { SOON })?;
        }
    }

    /// Asks for a start; does not wait for it.
    ///
    /// # Errors
    /// systemd refuses.
    pub(crate) fn start(&self) -> Result<(), Fault> {
        self.job("StartUnit", "replace")
    }

    /// Has it stopped, then what it starts, and waits for that; how the unit is then.
    ///
    /// # Errors
    /// systemd refuses or does not answer, `wait` refuses, or what the unit has started still runs.
    pub(crate) fn stop(
        &self,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        // Asked first: systemd may forget a unit that has stopped.
        let started = if is_trigger(&self.name) { self.state()?.triggers } else { Vec::new() };
        let state = self.stop_alone(wait)?;
        for name in &started {
            let active = Self::load(name)?.stop_alone(wait)?.active;
            if !matches!(active.as_str(), "inactive" | "failed") {
                return Err(Fault(format!("{name} is still {active}")));
            }
        }
        Ok(state)
    }

    fn stop_alone(&self, wait: &dyn Fn(Duration) -> Result<(), Fault>) -> Result<State, Fault> {
        self.job("StopUnit", "replace")?;
        // The order of `adopt`, and that of the guard's unit, is for stops that the cluster
        // has not asked for. One that it asks for while it leaves would wait for the very unit that waits for
        // this stop.
        if self.state()?.waits() {
            for ours in [CLUSTER, GUARD] {
                if Self::load(ours)?.state()?.busy {
                    self.job("StopUnit", "ignore-dependencies")?;
                    break;
                }
            }
        }
        self.settled(wait, &mut |_| Ok(()))
    }

    /// `mode`: what becomes of other jobs, in systemd's words.
    fn job(&self, method: &'static str, mode: &str) -> Result<(), Fault> {
        let asked = zbus::block_on(async {
            let bus = connect().await?;
            let body = (self.name.as_str(), mode);
            bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &body).await.map(drop)
        });
        asked.map_err(|e| fault(&e).while_doing(format_args!("{method} of {}", self.name)))
    }
}

/// Has a unit stopped, and waits for it as long as that takes: whoever ends a resource without its monitor
/// runs this as a program of its own.
///
/// # Errors
/// systemd does not answer, or has not stopped it.
pub fn stop_unit(name: &str) -> Result<(), Fault> {
    std::env::var_os(PERMIT).into_iter().for_each(|permit| withdraw(Path::new(&permit)));
    let wait = |span| {
        std::thread::sleep(span);
        Ok(())
    };
    let state = Unit::load(name)?.stop(&wait)?;
    match state.active.as_str() {
        "inactive" | "failed" => Ok(()),
        active => Err(Fault(format!("{name} is still {active}"))),
    }
}

/// Makes the file that the units of roles assert, so that they start only on their owner.
pub(crate) fn permit(file: &Path) -> io::Result<()> {
    fs::create_dir_all(file.with_file_name(""))?;
    fs::write(file, "")
}

pub(crate) fn withdraw(permit: &Path) {
    // It is missing after a former stop, and nothing may keep the unit from being stopped.
    let _ = fs::remove_file(permit);
}

/// Makes a unit one that the cluster starts and stops:
///
/// - systemd does not start it again by itself. It would after the guard has killed it at lease end, when
///   another node may start it.
/// - At a shutdown systemd stops all services at once: also those of resources, under groups that have not
///   moved yet. This one it stops after the cluster service.
///
/// That holds until the next boot, also for a unit that is no resource any more. Told before systemd loads the
/// unit, it is known from the start; else from the next [`reload`] on.
///
/// # Errors
/// It cannot be written.
pub(crate) fn adopt(name: &str) -> io::Result<()> {
    let additions = match std::env::var_os(BUS) {
        None => Some(PathBuf::from(ADDITIONS)),
        Some(_) => {
            std::env::var_os(USER_ADDITIONS.0).map(|run| PathBuf::from(run).join(USER_ADDITIONS.1))
        }
    };
    let Some(additions) = additions.filter(|dir| dir.is_dir()) else { return Ok(()) };
    let dir = additions.join(format!("{name}.d"));
    let file = dir.join(ADDITION);
    if file.exists() {
        return Ok(());
    }
    fs::create_dir_all(&dir)?;
    // What is started before something is stopped after it.
    let restart = if is_trigger(name) { "" } else { "[Service]\nRestart=no\n" };
    let text = format!(
        "# This unit is a cluster resource: only the cluster starts and stops \
         it.\n[Unit]\nBefore={CLUSTER}\n{restart}"
    );
    fs::write(&file, text)
}

/// Has systemd read all units' files again.
///
/// # Errors
/// systemd refuses or does not answer.
pub(crate) fn reload() -> Result<(), Fault> {
    let asked = zbus::block_on(async {
        let bus = connect().await?;
        bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), "Reload", &()).await.map(drop)
    });
    asked.map_err(|e| fault(&e).while_doing("reading the units again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_group_of_a_service_follows_from_its_slice() {
        for (slice, unit, path) in [
            ("system.slice", "job.service", "/system.slice/job.service"),
            ("system-db.slice", "db@1.service", "/system.slice/system-db.slice/db@1.service"),
            ("-.slice", "cpu.service", "/_cpu.service"),
        ] {
            assert_eq!(below_root(slice, unit), path);
        }
    }
}
