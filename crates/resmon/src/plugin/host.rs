//! The host functions that plug-ins may call: a resource's log, properties, values, dependencies,
//! authority and status. A resource is identified by a handle that is never reused. A call for a
//! closed resource finds nothing, and is counted and logged.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char};
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::eventfd::{EfdFlags, EventFd};
use wolfpack_host::{boottime, lock};
use wolfpack_kinds::redaction::Secrets;
use wolfpack_plugin::abi;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::secret_files::hide;
use wolfpack_types::millis;

use super::sys::{read_text, text_of, write_text};
use crate::own::Own;

/// Waits look at the lease this often.
const LOOK: Duration = Duration::from_millis(20);

/// Gives the authority of the node: how much of its lease is left.
type Lease = Box<dyn Fn() -> Duration + Send + Sync>;

type Found = Result<Option<String>, String>;

/// What the host of a resource is made of.
pub(crate) struct HostSpec {
    pub(crate) name: String,
    /// Given ones and defaults.
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) secrets: Secrets,
    pub(crate) lease: Lease,
    pub(crate) own: Own,
}

/// The monitor, as one resource of a plug-in sees it.
pub(crate) struct Host {
    pub(crate) number: u64,
    name: String,
    properties: BTreeMap<String, CString>,
    secrets: Secrets,
    lease: Lease,
    own: Own,
    cancelled: AtomicBool,
    said: Mutex<Said>,
    /// Readable when the plug-in has said something that the monitor should look at.
    event: EventFd,
}

/// What the plug-in has said.
#[derive(Default)]
struct Said {
    /// The reason for the failure that is about to be returned.
    why: Option<String>,
    /// A status that nobody has taken yet.
    status: Option<Result<(), String>>,
    load: Option<u32>,
}

static HOSTS: Mutex<BTreeMap<u64, Arc<Host>>> = Mutex::new(BTreeMap::new());
static NEXT: AtomicU64 = AtomicU64::new(1);
static LATE: AtomicU64 = AtomicU64::new(0);

impl Host {
    /// # Errors
    /// No descriptor.
    pub(crate) fn new(spec: HostSpec) -> Result<Arc<Self>, Fault> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let event = EventFd::from_value_and_flags(0, flags).map_err(|e| Fault::of(&e))?;
        let c = |value: String| CString::new(value).unwrap_or_default();
        let host = Arc::new(Self {
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            name: spec.name,
            properties: spec.properties.into_iter().map(|(k, v)| (k, c(v))).collect(),
            secrets: spec.secrets,
            lease: spec.lease,
            own: spec.own,
            cancelled: AtomicBool::new(false),
            said: Mutex::default(),
            event,
        });
        lock(&HOSTS).insert(host.number, Arc::clone(&host));
        Ok(host)
    }

    /// Nothing is heard for it any more.
    pub(crate) fn retire(&self) {
        lock(&HOSTS).remove(&self.number);
    }

    /// Whether calls under way are to end.
    pub(crate) fn set_cancelled(&self, cancelled: bool) {
        self.cancelled.store(cancelled, Ordering::SeqCst);
    }

    /// A new call: what was said in earlier ones is old.
    pub(crate) fn forget(&self) {
        *lock(&self.said) = Said::default();
        self.drain();
    }

    /// The reason of a failure, in words.
    pub(crate) fn reason(&self, entry_point: &str) -> Fault {
        let why = lock(&self.said).why.take();
        Fault(why.unwrap_or_else(|| format!("its {entry_point} failed and gives no reason")))
    }

    /// The status that was set last.
    pub(crate) fn take_status(&self) -> Option<Result<(), String>> {
        self.drain();
        lock(&self.said).status.take()
    }

    /// What it has reported last since it was started.
    pub(crate) fn load(&self) -> Option<u32> {
        lock(&self.said).load
    }

    /// A callback has failed.
    fn failed(&self, callback: &str, why: &str) {
        tracing::warn!(resource = self.name, "{callback}: {why}");
        lock(&self.said).why = Some(format!("{callback}: {why}"));
    }

    /// What a callback has found, as the plug-in gets it.
    fn give(&self, callback: &str, found: Found, out: *mut c_char, size: u32) -> i32 {
        match found {
            Ok(Some(text)) => write_text(&text, out, size),
            Ok(None) => abi::NONE,
            Err(why) => {
                self.failed(callback, &why);
                abi::UNKNOWN
            }
        }
    }

    fn drain(&self) {
        // The count does not matter.
        let _ = self.event.read();
    }

    /// Readable when a status was set.
    pub(crate) fn event(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }

    fn may_run(&self) -> Duration {
        if self.cancelled.load(Ordering::SeqCst) { Duration::ZERO } else { (self.lease)() }
    }
}

fn host(number: u64) -> Option<Arc<Host>> {
    let found = lock(&HOSTS).get(&number).cloned();
    if found.is_none() {
        let late = LATE.fetch_add(1, Ordering::Relaxed) + 1;
        // A plug-in may do so in a loop.
        if late.is_power_of_two() {
            tracing::error!(
                "a plug-in used resource handle {number}, which is closed or invalid ({late} so \
                 far): the call is ignored"
            );
        }
    }
    found
}

unsafe extern "C" fn log(number: u64, level: i32, text: *const c_char) {
    let Some(host) = host(number) else { return };
    let name = &host.name;
    let text = hide(&host.secrets, &text_of(text));
    match level {
        abi::LOG_ERROR => tracing::error!(resource = name, "{text}"),
        abi::LOG_WARNING => tracing::warn!(resource = name, "{text}"),
        abi::LOG_INFO => tracing::info!(resource = name, "{text}"),
        _ => tracing::debug!(resource = name, "{text}"),
    }
}

unsafe extern "C" fn set_status(number: u64, status: i32, why: *const c_char) {
    let Some(host) = host(number) else { return };
    let outcome = match status {
        abi::OK => Ok(()),
        // Still under way: nothing is new.
        abi::PENDING => return,
        abi::FAILED => Err(hide(&host.secrets, &text_of(why))),
        other => Err(format!("it reported an invalid status {other}")),
    };
    lock(&host.said).status = Some(outcome);
    // A counter that is full is readable too.
    let _ = host.event.write(1);
}

unsafe extern "C" fn explain(number: u64, why: *const c_char) {
    if let Some(host) = host(number) {
        lock(&host.said).why = Some(hide(&host.secrets, &text_of(why)));
    }
}

unsafe extern "C" fn property(number: u64, name: *const c_char) -> *const c_char {
    let Some(host) = host(number) else { return ptr::null() };
    // The host lives until the resource is closed, and so do its values.
    host.properties.get(&text_of(name)).map_or(ptr::null(), |value| value.as_ptr())
}

unsafe extern "C" fn authority_ms(number: u64) -> u64 {
    millis(host(number).map_or(Duration::ZERO, |host| host.may_run()))
}

unsafe extern "C" fn wait(number: u64, ms: u32) -> i32 {
    let Some(host) = host(number) else { return 1 };
    let until = boottime() + Duration::from_millis(ms.into());
    loop {
        if host.may_run().is_zero() {
            return 1;
        }
        let left = until.since(boottime());
        if left.is_zero() {
            return 0;
        }
        std::thread::sleep(left.min(LOOK));
    }
}

/// A text that must arrive as it is. Null: none.
fn argument(text: *const c_char) -> Found {
    read_text(text as usize, 64 * 1024).map_err(|why| format!("an argument {why}"))
}

fn value_name(name: *const c_char) -> Result<String, String> {
    argument(name)?.ok_or_else(|| "the name is NULL".into())
}

unsafe extern "C" fn get_value(
    number: u64,
    name: *const c_char,
    out: *mut c_char,
    size: u32,
) -> i32 {
    let Some(host) = host(number) else { return abi::UNKNOWN };
    let found = value_name(name).and_then(|name| host.own.value(&name).map_err(|e| e.to_string()));
    host.give("get_value", found, out, size)
}

unsafe extern "C" fn set_value(number: u64, name: *const c_char, value: *const c_char) -> i32 {
    let Some(host) = host(number) else { return abi::FAILED };
    let set = |name| host.own.set_value(name, argument(value)?).map_err(|e| e.to_string());
    let done = value_name(name).and_then(set).inspect_err(|why| host.failed("set_value", why));
    if done.is_ok() { abi::OK } else { abi::FAILED }
}

unsafe extern "C" fn dependency(
    number: u64,
    index: u32,
    property: *const c_char,
    out: *mut c_char,
    size: u32,
) -> i32 {
    let Some(host) = host(number) else { return abi::UNKNOWN };
    let found = argument(property).and_then(|property| {
        let other = host.own.dependency(&host.name, index as usize).map_err(|e| e.to_string())?;
        Ok(other.and_then(|mut other| match property.as_deref() {
            None => Some(other.name),
            Some("type") => Some(other.kind),
            Some(name) => other.properties.remove(name),
        }))
    });
    host.give("dependency", found, out, size)
}

unsafe extern "C" fn report_load(number: u64, load: u32) {
    if let Some(host) = host(number) {
        lock(&host.said).load = Some(load);
    }
}

/// The callbacks of this process.
pub(super) fn callbacks() -> &'static abi::Callbacks {
    #[expect(clippy::cast_possible_truncation, reason = "a few dozen bytes")]
    static CALLBACKS: abi::Callbacks = abi::Callbacks {
        size: size_of::<abi::Callbacks>() as u32,
        abi: abi::ABI,
        log,
        set_status,
        explain,
        property,
        authority_ms,
        wait,
        get_value,
        set_value,
        dependency,
        report_load,
    };
    &CALLBACKS
}
