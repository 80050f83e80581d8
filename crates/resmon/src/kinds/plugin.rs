//! A resource whose type is a plug-in: maps the monitor's calls to the plug-in's function table.

use std::ffi::CString;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_kinds::properties::resolved;
use wolfpack_kinds::redaction::Secrets;
use wolfpack_plugin::abi;
use wolfpack_resource::kind::{Authority, Fault, Progress, ResourceType, Terminator};
use wolfpack_supervision::ledger::Held;
use wolfpack_types::condition::Concern;
use wolfpack_types::monitor::{CONTROL_BYTES_MAX, OnlineMode, ResourceSpec};

use super::miss::{Miss, Warnings};
use super::{Context, lock};
use crate::plugin::{Functions, Handle, Host, HostSpec, Library};

/// What is pending is asked for its status when it says something; this is for those that forget to.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// One resource of a plug-in.
pub(super) struct PluginResource {
    spec: ResourceSpec,
    file: String,
    context: Arc<Context>,
    hand: Arc<Hand>,
    /// Its online or offline returned *pending*.
    pending: bool,
    /// That was its offline: what it has taken exclusively is released at the end.
    going: bool,
    warnings: Warnings,
}

/// The plug-in's own part, which terminate shares with the calls that it overtakes.
pub(super) struct Hand {
    functions: Functions,
    host: Arc<Host>,
    /// None once it is closed.
    handle: Mutex<Option<Arc<Handle>>>,
}

impl Hand {
    fn handle(&self) -> Result<Arc<Handle>, Fault> {
        lock(&self.handle).clone().ok_or_else(|| "it is closed".into())
    }

    /// What a function returned, as an outcome.
    fn outcome(&self, entry_point: &str, code: i32) -> Result<bool, Fault> {
        match code {
            abi::OK => Ok(false),
            abi::PENDING => Ok(true),
            abi::FAILED => Err(self.host.reason(entry_point)),
            other => Err(Fault(format!("its {entry_point} returned an invalid value {other}"))),
        }
    }

    /// The same, of a check.
    fn checked(&self, entry_point: &str, code: i32) -> Result<(), Miss> {
        match code {
            abi::UNWELL => Err(Miss::Unwell(self.host.reason(entry_point).0)),
            abi::CANNOT_TELL => Err(Miss::Unknown(self.host.reason(entry_point).0)),
            _ => self.done(entry_point, code).map_err(|fault| Miss::Dead(fault.0)),
        }
    }

    /// The same, of a function that cannot be pending.
    fn done(&self, entry_point: &str, code: i32) -> Result<(), Fault> {
        if self.outcome(entry_point, code)? {
            Err(Fault(format!("its {entry_point} must not return 'pending'")))
        } else {
            Ok(())
        }
    }
}

impl Terminator for Hand {
    fn terminate(&self) -> Result<(), Fault> {
        let handle = self.handle()?;
        self.host.set_cancelled(true);
        let ended = self.done("terminate", self.functions.terminate(&handle));
        ended.and_then(|()| self.done("release", self.functions.release(&handle)))
    }
}

impl PluginResource {
    pub(super) fn open(
        spec: ResourceSpec,
        library: &Library,
        context: Arc<Context>,
    ) -> Result<Self, Fault> {
        let schema = &library.schema;
        if *schema.name != *spec.kind.name() {
            return Err(Fault(format!(
                "the plug-in on this node is of type '{}', not '{}': install the same one on all nodes",
                schema.name, spec.kind
            )));
        }
        // The plug-in on this node may be another version than the one that was registered.
        schema.check(&resolved::without(&spec.properties)).map_err(|e| Fault::of(&e))?;
        let value = |name: &str| schema.value(&spec.properties, name).map(str::to_owned);
        let named = schema.properties.iter().map(|p| p.name.to_string());
        let named = named.filter_map(|name| Some((name.clone(), value(&name)?)));
        let added = spec.properties.iter().filter(|(name, _)| resolved::is_resolved(name));
        let added = added.map(|(name, value)| (name.clone(), value.clone()));
        let mut properties: std::collections::BTreeMap<_, _> = named.chain(added).collect();
        let mut secrets = Secrets::default();
        for (name, value) in &mut properties {
            secrets.add_parameter(name, value);
            *value = wolfpack_supervision::secret_files::resolve(value)?.expose().to_owned();
        }
        let lease_of = Arc::clone(&context);
        let lease =
            Box::new(move || lease_of.lease.remaining(boottime()).unwrap_or(Duration::ZERO));
        let own = context.own(&spec);
        let host =
            Host::new(HostSpec { name: spec.name.clone(), properties, secrets, lease, own })?;
        let name = CString::new(spec.name.clone()).unwrap_or_default();
        let Some(handle) = library.functions.open(host.number, &name) else {
            let why = host.reason("open");
            host.retire();
            return Err(why);
        };
        let handle = Mutex::new(Some(Arc::new(handle)));
        let hand = Arc::new(Hand { functions: library.functions, host, handle });
        let file = match &spec.origin {
            wolfpack_types::resource_type::Origin::Library { file, .. } => file.clone(),
            _ => String::new(),
        };
        Ok(Self {
            spec,
            file,
            context,
            hand,
            pending: false,
            going: false,
            warnings: Warnings::default(),
        })
    }

    fn release(&self, handle: &Handle) -> Result<(), Fault> {
        self.hand.done("release", self.hand.functions.release(handle))
    }

    fn begin(&mut self) -> Result<Arc<Handle>, Fault> {
        (self.pending, self.going) = (false, false);
        self.hand.host.forget();
        self.hand.handle()
    }
}

impl ResourceType for PluginResource {
    fn online(&mut self, mode: OnlineMode, authority: &dyn Authority) -> Result<(), Fault> {
        authority.remaining()?;
        let handle = self.begin()?;
        self.hand.host.set_cancelled(false);
        self.context.record(&self.spec, Held::Plugin { file: self.file.clone(), cgroup: None })?;
        authority.remaining()?;
        let f = &self.hand.functions;
        self.hand.done("arbitrate", f.arbitrate(&handle))?;
        let mode = match mode {
            OnlineMode::Start { probe: false } => abi::ONLINE_START,
            OnlineMode::Start { probe: true } => abi::ONLINE_PROBE,
            OnlineMode::Restore => abi::ONLINE_RESTORE,
        };
        self.pending = self.hand.outcome("online", f.online(&handle, mode))?;
        Ok(())
    }

    fn offline(&mut self, _authority: &dyn Authority) -> Result<(), Fault> {
        let handle = self.begin()?;
        let code = self.hand.functions.offline(&handle);
        self.pending = self.hand.outcome("offline", code)?;
        self.going = self.pending;
        if self.pending { Ok(()) } else { self.release(&handle) }
    }

    fn proceed(&mut self, authority: &dyn Authority) -> Result<Progress, Fault> {
        if !self.pending {
            return Ok(Progress::Done);
        }
        match self.hand.host.take_status() {
            Some(outcome) => {
                self.pending = false;
                outcome.map_err(Fault)?;
                if std::mem::take(&mut self.going) {
                    self.release(&*self.hand.handle()?)?;
                }
                Ok(Progress::Done)
            }
            None if authority.cancelled() => Err("the call was terminated".into()),
            None => Ok(Progress::Pending { again: ASK_AGAIN }),
        }
    }

    fn close(&mut self) {
        if let Some(handle) = lock(&self.hand.handle).take() {
            // A terminate that overtakes may still use it: then it stays, rather than be freed
            // under its feet.
            match Arc::into_inner(handle) {
                Some(handle) => self.hand.functions.close(&handle),
                None => tracing::warn!(
                    resource = self.spec.name,
                    "it is not closed: its terminate is still in progress"
                ),
            }
        }
        self.hand.host.retire();
    }

    fn looks_alive(&mut self) -> Result<(), Fault> {
        if let Some(Err(why)) = self.hand.host.take_status() {
            return Err(Fault(why));
        }
        let result = self
            .hand
            .checked("looks_alive", self.hand.functions.looks_alive(&*self.hand.handle()?));
        self.warnings.quick.judge(result)?;
        if self.warnings.needs_thorough() { self.is_alive() } else { Ok(()) }
    }

    fn is_alive(&mut self) -> Result<(), Fault> {
        let result =
            self.hand.checked("is_alive", self.hand.functions.is_alive(&*self.hand.handle()?));
        self.warnings.thorough.judge(result)
    }

    fn concerns(&self) -> Vec<Concern> {
        self.warnings.concerns()
    }

    fn load(&self) -> Option<u32> {
        self.hand.host.load()
    }

    fn terminator(&self) -> Arc<dyn Terminator> {
        Arc::clone(&self.hand) as Arc<dyn Terminator>
    }

    fn watch(&self) -> Option<BorrowedFd<'_>> {
        Some(self.hand.host.event())
    }

    fn control(&mut self, code: u32, input: &str) -> Result<String, Fault> {
        let handle = self.hand.handle()?;
        let mut out = vec![0; CONTROL_BYTES_MAX];
        let called = self.hand.functions.control_with(&handle, code, input.as_bytes(), &mut out);
        let (returned, length) = called.ok_or("its plug-in has no control codes")?;
        self.hand.done("resource_control", returned)?;
        Ok(String::from_utf8_lossy(&out[..length]).into_owned())
    }

    fn announce(&mut self) {
        if let Ok(handle) = self.hand.handle() {
            let code = self.hand.functions.control(&handle, abi::CONTROL_ANNOUNCE);
            if let Err(fault) = self.hand.done("resource_control", code) {
                tracing::warn!(resource = self.spec.name, "not announced: {fault}");
            }
        }
    }
}
