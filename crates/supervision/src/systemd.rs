//! Queries, starts and stops systemd services, timers and sockets over the system D-Bus.

mod bus;
pub mod components;
pub mod drop_in;
pub mod interruption;
mod pending;
pub mod permits;
pub mod pin;
pub mod sessions;
mod state;

use std::collections::HashMap;
use std::fs;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_resource::kind::Fault;
use zbus::wire::{OwnedObjectPath, OwnedVariant};

use self::components::Component;
pub use self::state::{DAEMONS, NFS_SERVER, State};
use crate::cgroup::Cgroup;
use crate::tag::Tag;

const SYSTEMD: &str = "org.freedesktop.systemd1";
const ROOT: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const TIMER: &str = "org.freedesktop.systemd1.Timer";
const SOCKET: &str = "org.freedesktop.systemd1.Socket";
const PATH: &str = "org.freedesktop.systemd1.Path";
const SLICE: &str = "org.freedesktop.systemd1.Slice";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";

/// Where the system's bus is, if it is elsewhere: another systemd than the machine's answers there.
pub const BUS: &str = "DBUS_SYSTEM_BUS_ADDRESS";

/// The cluster service, which hands over what runs here before the machine stops.
const CLUSTER: &str = "wolfpackd.service";
/// The guard, which ends what is left, also after its own end (`ExecStopPost`).
const GUARD: &str = "wolfpack-guard.service";

/// How long systemd may take to answer; to carry out a job takes as long as it does.
const ANSWER: Duration = Duration::from_secs(10);

/// The pause between two looks at a start or stop is a twentieth of its time so far, within these bounds.
const SOON: Duration = Duration::from_millis(5);
const LATER: Duration = Duration::from_millis(100);

/// Of a listing: name, description, load state, active state, substate, followed unit and path, then the
/// job's number, type and path.
type Row =
    (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);

/// A unit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unit {
    pub name: String,
    path: OwnedObjectPath,
}

/// What has the properties of a unit of its type.
fn interface(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("timer") => TIMER,
        Some("socket") => SOCKET,
        Some("path") => PATH,
        Some("slice") => SLICE,
        Some("target") => UNIT,
        _ => SERVICE,
    }
}

/// Whether it only starts another unit.
pub fn is_trigger(name: &str) -> bool {
    [TIMER, SOCKET, PATH].contains(&interface(name))
}

/// The service that a timer or socket activates, or else the unit itself.
///
/// # Errors
/// systemd does not answer.
pub fn service_of(unit: &State) -> Result<State, Fault> {
    match unit.triggers.as_slice() {
        [name] if name.ends_with(".service") && !unit.accepts => Unit::load(name)?.state(),
        _ => Ok(unit.clone()),
    }
}

/// The *activators* of a service: the sockets and paths that would start it on a plain server.
///
/// # Errors
/// systemd does not answer.
pub fn activators_of(service: &State) -> Result<Vec<Component>, Fault> {
    let all = service.triggered_by.iter().map(|name| Unit::load(name)?.state());
    let mut all = all.collect::<Result<Vec<_>, _>>()?;
    all.retain(|unit| unit.file_state == "enabled" || service.needs.contains(&unit.id));
    Ok(all.into_iter().map(|state| Component { state, is_private: false }).collect())
}

/// Where a service's processes are whenever it runs. systemd names its control group only then.
///
/// # Errors
/// systemd does not answer.
pub fn work_of(service: &State, components: &[Component]) -> Result<Option<Cgroup>, Fault> {
    static TOP: OnceLock<String> = OnceLock::new();
    let top = match TOP.get() {
        Some(top) => top,
        None => Unit::load("-.slice")?.state().map(|slice| TOP.get_or_init(|| slice.cgroup))?,
    };
    let within = |slice: &str, unit: &str| {
        Cgroup::of_unit(&format!("{}{}", top.trim_end_matches('/'), below_root(slice, unit)), unit)
    };
    let mut own = Cgroup::of_unit(&service.cgroup, &service.id)
        .or_else(|| within(&service.slice, &service.id));
    if let Some(own) = &mut own {
        own.tag = Tag::of_unit(service.slack);
        let slice = service.work_slice.as_deref().and_then(|name| {
            let above = name.rsplit_once('-').map_or("-", |(above, _)| above);
            within(&format!("{above}.slice"), name)
        });
        let services = components.iter().map(|c| &c.state).filter(|c| c.id.ends_with(".service"));
        own.others = services.filter_map(|c| within(&c.slice, &c.id)).chain(slice).collect();
    }
    Ok(own)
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

/// Asks again while the answer takes too long and `wait` allows it. systemd answers nobody during a reload,
/// and gives its generators 90 s. One long call could not be terminated.
///
/// # Errors
/// `ask` fails in time, or `wait` refuses.
pub fn with_retries<T>(
    wait: &dyn Fn(Duration) -> Result<(), Fault>,
    mut ask: impl FnMut() -> Result<T, Fault>,
) -> Result<T, Fault> {
    loop {
        let begun = boottime();
        match ask() {
            Err(fault) if boottime().since(begun) >= ANSWER => {
                wait(SOON)?;
                tracing::warn!("systemd is asked again: {fault}");
            }
            answer => return answer,
        }
    }
}

fn fault(error: &zbus::Error) -> Fault {
    match error {
        // Without the name of the error, which says the same.
        zbus::Error::MethodError(_, Some(words), _) => Fault(words.clone()),
        zbus::Error::FDO(e) => Fault::of(&**e),
        other => Fault::of(other).while_doing("systemd does not answer on the D-Bus of this node"),
    }
}

impl Unit {
    /// Finds a unit; loads it if need be.
    ///
    /// # Errors
    /// There is no systemd, or it cannot load it.
    pub fn load(name: &str) -> Result<Self, Fault> {
        let path = bus::ask(async |bus| {
            let answer =
                bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), "LoadUnit", &name).await?;
            answer.body().deserialize::<OwnedObjectPath>()
        });
        Ok(Self { name: name.into(), path: path.map_err(|e| fault(&e))? })
    }

    /// # Errors
    /// systemd does not answer.
    pub fn state(&self) -> Result<State, Fault> {
        let asked = bus::ask(async |bus| {
            let mut all: HashMap<String, OwnedVariant> = HashMap::new();
            for interface in [UNIT, interface(&self.name)] {
                let path = &self.path;
                let method = "GetAll";
                let answer = bus
                    .call_method(Some(SYSTEMD), path, Some(PROPERTIES), method, &interface)
                    .await?;
                all.extend(answer.body().deserialize::<HashMap<String, OwnedVariant>>()?);
            }
            zbus::Result::Ok(all)
        });
        Ok(State::read(&self.name, asked.map_err(|e| fault(&e))?))
    }

    /// # Errors
    /// systemd does not answer.
    pub fn is_active(&self) -> Result<bool, Fault> {
        let asked = bus::ask(async |bus| {
            let path = &self.path;
            let body = (UNIT, "ActiveState");
            let answer =
                bus.call_method(Some(SYSTEMD), path, Some(PROPERTIES), "Get", &body).await?;
            answer.body().deserialize::<OwnedVariant>()
        });
        Ok(String::try_from(asked.map_err(|e| fault(&e))?).is_ok_and(|state| state == "active"))
    }

    /// Waits for the end of a start or stop; how the unit is then.
    ///
    /// # Errors
    /// systemd does not answer, or `wait` refuses.
    pub fn settled(&self, wait: &dyn Fn(Duration) -> Result<(), Fault>) -> Result<State, Fault> {
        let begun = boottime();
        let pause = || wait((boottime().since(begun) / 20).clamp(SOON, LATER));
        loop {
            pending::follow(&self.name);
            while pending::is_pending(&self.name) {
                pause()?;
            }
            let state = with_retries(wait, || self.state())?;
            let is_changing = matches!(&*state.active, "activating" | "deactivating");
            if !state.busy && (!is_changing || state.is_stopped() || state.awaits_restart()) {
                return Ok(state);
            }
            pause()?;
        }
    }

    /// Asks for a start; does not wait for it.
    ///
    /// # Errors
    /// systemd refuses.
    pub fn start(&self) -> Result<(), Fault> {
        self.job("StartUnit", "replace")
    }

    /// Asks for a reload; does not wait for it.
    ///
    /// # Errors
    /// systemd refuses.
    pub fn reload(&self) -> Result<(), Fault> {
        self.job("ReloadUnit", "replace")
    }

    /// Has its activators stopped, then the unit, then what it starts, and waits for that; how the unit is then.
    ///
    /// # Errors
    /// systemd refuses or does not answer, `wait` refuses, or what the unit has started still runs.
    pub fn stop(&self, wait: &dyn Fn(Duration) -> Result<(), Fault>) -> Result<State, Fault> {
        // Asked first: systemd may forget a unit that has stopped.
        let State { triggers, triggered_by, work_slice, .. } = self.state()?;
        for name in &triggered_by {
            Self::load(name)?.stop_alone("replace", wait)?;
        }
        let state = self.stop_alone("replace", wait)?;
        for name in triggers.iter().chain(&work_slice) {
            has_stopped(&Self::load(name)?.stop(wait)?)?;
        }
        Ok(state)
    }

    fn stop_alone(
        &self,
        mode: &str,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        let state = self.run_stop_job(mode, wait)?;
        match &*state.active {
            // After 'systemctl freeze'. systemd 252 thaws a unit to stop it, but 257 refuses the stop.
            "active" if state.is_frozen => {
                self.thaw()?;
                self.run_stop_job(mode, wait)
            }
            // systemd forgets the freeze only with the unit, and keeps a unit that has failed.
            "failed" if state.is_frozen => self.reset_failed().map(|()| state),
            _ => Ok(state),
        }
    }

    pub fn thaw(&self) -> Result<(), Fault> {
        self.request("ThawUnit")
    }

    fn run_stop_job(
        &self,
        mode: &str,
        wait: &dyn Fn(Duration) -> Result<(), Fault>,
    ) -> Result<State, Fault> {
        self.job("StopUnit", mode)?;
        // The order of `drop_in`, and that of the guard's unit, is for stops that the cluster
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
        self.settled(wait)
    }

    /// `mode`: what becomes of other jobs, in systemd's words.
    fn job(&self, method: &'static str, mode: &str) -> Result<(), Fault> {
        let asked = bus::ask(async |bus| {
            let body = (self.name.as_str(), mode);
            bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &body).await.map(drop)
        });
        asked.map_err(|e| fault(&e).while_doing(format_args!("{method} of {}", self.name)))
    }

    /// Clears its failure, and the count for its start limit.
    ///
    /// # Errors
    /// systemd does not answer, or has not loaded the unit.
    pub fn reset_failed(&self) -> Result<(), Fault> {
        self.request("ResetFailedUnit")
    }

    /// Calls a method that makes no job.
    fn request(&self, method: &'static str) -> Result<(), Fault> {
        let asked = bus::ask(async |bus| {
            bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &self.name).await.map(drop)
        });
        asked.map_err(|e| fault(&e).while_doing(format_args!("{method} of {}", self.name)))
    }
}

/// Stops a component after its service, and waits for that.
///
/// # Errors
/// systemd refuses or does not answer, or `wait` refuses.
pub fn stop_component(
    name: &str,
    wait: &dyn Fn(Duration) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let unit = Unit::load(name)?;
    let state = unit.state()?;
    // systemd would refuse the stop if the unit's file is gone.
    if state.active == "inactive" && !state.busy {
        return Ok(());
    }
    // Another resource that requires it would be stopped too, and as if a person had asked for that.
    unit.stop_alone("ignore-requirements", wait).map(drop)
}

fn has_stopped(unit: &State) -> Result<(), Fault> {
    if unit.is_stopped() {
        return Ok(());
    }
    Err(Fault(format!("{} is still {}", unit.id, unit.active)))
}

/// Has a unit stopped, and waits for it as long as that takes: whoever ends a resource without its monitor
/// runs this as a program of its own.
///
/// # Errors
/// systemd does not answer, or has not stopped it.
pub fn stop_unit(name: &str) -> Result<(), Fault> {
    let permits = std::env::var(permits::VARIABLE).unwrap_or_default();
    for permit in permits.lines() {
        // It is missing after a former stop, and nothing may keep the unit from being stopped.
        let _ = fs::remove_file(permit);
    }
    // The caller quotes this line if the wait takes too long. The stop must happen also if the caller is gone.
    let _ = writeln!(io::stdout(), "asking systemd to stop it; see 'systemctl status {name}'");
    let wait = |span| {
        std::thread::sleep(span);
        Ok(())
    };
    let state = Unit::load(name)?.stop(&wait)?;
    let permitted = permits.lines().filter_map(|permit| permit.rsplit('/').next());
    permitted
        .filter(|other| *other != state.id)
        .try_for_each(|other| stop_component(other, &wait))?;
    has_stopped(&state)
}

/// Those of these units that run or are starting. It loads none.
///
/// # Errors
/// systemd does not answer.
pub fn active(names: &[&str]) -> Result<Vec<String>, Fault> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let asked = bus::ask(async |bus| {
        let method = "ListUnitsByPatterns";
        let body = (&["active", "activating", "reloading"][..], names);
        let answer = bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &body).await?;
        answer.body().deserialize::<Vec<Row>>()
    });
    let mut rows = asked.map_err(|e| fault(&e))?;
    // The restart of a unit that died frozen was refused: see `State::is_stopped`.
    rows.retain(|(_, _, _, _, sub, .., job, _, _)| sub != "auto-restart-queued" || *job != 0);
    Ok(rows.into_iter().map(|row| row.0).collect())
}

/// Has systemd read all units' files again.
///
/// # Errors
/// systemd refuses or does not answer.
pub fn reload() -> Result<(), Fault> {
    let asked = bus::ask(async |bus| {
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
