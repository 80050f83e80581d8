//! Replica, Primary, and the instances of promotable agents. Each is an application: `wolfpack-replica`
//! as the keeper of the server, or as the process that asks the keeper to be the primary.

use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_kinds::generic_application::ApplicationProperties;
use wolfpack_kinds::properties::{ProcessProperties, resolved};
use wolfpack_kinds::{primary, replica};
use wolfpack_replica::control::{self, Ask, Health, Kept, SETUP_VARIABLE, Setup};
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};
use wolfpack_types::config::Role;
use wolfpack_types::monitor::{OnlineMode, ResourceSpec};
use wolfpack_types::record::encode;

use super::Context;
use super::application::GenericApplication;
use super::miss::{Miss, Warning};

/// While it is pending, the pause between two questions is a twentieth of the time so far, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// The pending timeout of a replica is that of a clone, which is too long for a stop.
const STOP_MAX: Duration = Duration::from_mins(5);

pub(super) fn open(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let properties = replica::read(&spec.properties).map_err(|e| Fault::of(&e))?;
    keeper(spec, context, Kept::Server(properties), Vec::new(), ProcessProperties::default())
}

pub(super) fn keeper(
    spec: ResourceSpec,
    context: Arc<Context>,
    kept: Kept,
    mut environment: Vec<(String, String)>,
    process: ProcessProperties,
) -> Result<Box<dyn ResourceType>, Fault> {
    let config = &context.setup.config;
    let mut networks: Vec<_> = config.networks.iter().collect();
    networks.sort_by_key(|n| (n.role == Role::Client, n.role != Role::Internal, n.priority));
    let addresses =
        networks.iter().filter_map(|n| config.nodes.get(&config.me)?.addresses.get(&n.id));
    let setup = Setup {
        node: config.me,
        node_name: config.name.clone(),
        addresses: addresses.copied().collect(),
        unencrypted: config.unencrypted(),
        group: spec.group.clone(),
        resource: spec.name.clone(),
        definition: spec.properties.get(resolved::DEFINITION).ok_or("it is no instance")?.clone(),
        run_dir: config.run_dir.clone(),
        state_dir: config.state_dir.clone(),
        kept,
    };
    environment.push((SETUP_VARIABLE.into(), encode(&setup)));
    let socket = control::socket(&config.run_dir, &spec.group);
    let properties = ApplicationProperties { environment, process, ..program(Vec::new()) };
    Ok(Replicated::of(GenericApplication::new(spec, properties, context), socket, false))
}

pub(super) fn open_primary(
    spec: ResourceSpec,
    context: Arc<Context>,
) -> Result<Box<dyn ResourceType>, Fault> {
    let of = spec.properties.get(primary::OF).ok_or("it names no group")?;
    let socket = control::socket(&context.setup.config.run_dir, of);
    let properties = program(vec!["--hold".into(), socket.display().to_string()]);
    Ok(Replicated::of(GenericApplication::new(spec, properties, context), socket, true))
}

fn program(arguments: Vec<String>) -> ApplicationProperties {
    let program = std::env::current_exe().unwrap_or_default().with_file_name("wolfpack-replica");
    ApplicationProperties {
        program: program.display().to_string(),
        arguments,
        directory: "/".into(),
        stop_timeout: Duration::from_secs(5),
        environment: Vec::new(),
        process: ProcessProperties::default(),
        check: None,
    }
}

struct Replicated {
    application: GenericApplication,
    socket: PathBuf,
    is_primary: bool,
    stops: bool,
    /// When its last start or stop began.
    began: Instant,
    concern: Option<String>,
    warning: Warning,
}

impl Replicated {
    fn of(
        application: GenericApplication,
        socket: PathBuf,
        is_primary: bool,
    ) -> Box<dyn ResourceType> {
        Box::new(Self {
            application,
            socket,
            is_primary,
            stops: false,
            began: Instant::ZERO,
            concern: None,
            warning: Warning::default(),
        })
    }

    fn ask(&mut self, ask: Ask) -> io::Result<Health> {
        let (health, _) = control::ask(&self.socket, ask)?;
        self.concern = health.concern.clone().filter(|_| !self.is_primary);
        Ok(health)
    }

    fn keeper_runs(&mut self) -> Result<(), Fault> {
        self.application.looks_alive().map_err(|fault| {
            let output = self.application.last_output().unwrap_or_default();
            let reason =
                output.lines().rev().find_map(|line| line.strip_prefix(control::FAILURE_PREFIX));
            reason.map_or(fault, Into::into)
        })
    }

    fn has_started(&mut self) -> Result<bool, Fault> {
        self.keeper_runs()?;
        // A keeper that has just started has no socket yet.
        let health = self.ask(Ask::Health).unwrap_or_default();
        match health.refusal {
            _ if !self.is_primary => Ok(health.ready),
            Some(why) => Err(why.into()),
            None => Ok(health.serves),
        }
    }

    fn has_stopped(&mut self, authority: &dyn Authority) -> Result<bool, Fault> {
        if boottime().since(self.began) > STOP_MAX {
            return Err(format!("it has not stopped within {} s", STOP_MAX.as_secs()).into());
        }
        if self.is_primary {
            // A keeper that is gone or hangs has failed, and its server is killed next.
            return Ok(!self.ask(Ask::Health).is_ok_and(|health| health.promoted));
        }
        match self.application.looks_alive() {
            Ok(()) => Ok(false),
            Err(_) => self.application.offline(authority).map(|()| true),
        }
    }
}

fn silent(error: &io::Error) -> Fault {
    match error.kind() {
        ErrorKind::WouldBlock => "its keeper hangs".into(),
        _ => Fault::of(error).while_doing("asking its keeper"),
    }
}

impl ResourceType for Replicated {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        (self.stops, self.began, self.concern) = (false, boottime(), None);
        self.application.online(mode, authority)
    }

    fn offline(&mut self, authority: &dyn Authority) -> Result<(), Fault> {
        (self.stops, self.began) = (true, boottime());
        if self.is_primary {
            self.application.offline(authority)
        } else {
            self.ask(Ask::Stop).map(drop).map_err(|e| silent(&e))
        }
    }

    fn proceed(&mut self, authority: &dyn Authority) -> Result<Progress, Fault> {
        let done = if self.stops { self.has_stopped(authority)? } else { self.has_started()? };
        let again = (boottime().since(self.began) / 20).clamp(PAUSE.0, PAUSE.1);
        Ok(if done { Progress::Done } else { Progress::Pending { again } })
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        self.keeper_runs()?;
        let result = match self.ask(Ask::Health) {
            Ok(health) if self.is_primary && !health.serves => {
                Err(Miss::Dead("the server is no longer the primary".into()))
            }
            Ok(_) => Ok(()),
            // The keeper's own resource judges that, and takes this one along.
            Err(e) if self.is_primary && e.kind() == ErrorKind::WouldBlock => {
                Err(Miss::Unknown(silent(&e).0))
            }
            Err(e) if e.kind() == ErrorKind::WouldBlock && self.application.is_at_work() => {
                Err(Miss::Busy(silent(&e).0))
            }
            Err(e) => Err(Miss::Dead(silent(&e).0)),
        };
        self.warning.judge(result)
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        self.looks_alive()
    }

    fn prepare(&mut self, is_first: bool) -> Result<bool, Fault> {
        if !is_first {
            std::thread::sleep(2 * PAUSE.0);
        }
        let health = self.ask(if is_first { Ask::Prepare } else { Ask::Health });
        Ok(!health.map_err(|e| silent(&e))?.prepares)
    }

    fn concerns(&self) -> Vec<Concern> {
        ConcernKind::Other.of(self.warning.text.clone().or_else(|| self.concern.clone()))
    }

    fn last_output(&self) -> Option<String> {
        self.application.last_output()
    }

    fn close(&mut self) {
        self.application.close();
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        self.application.terminator()
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        self.application.watch()
    }
}
