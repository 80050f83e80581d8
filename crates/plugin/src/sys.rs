//! The FFI layer: the C tables and functions generated from an implementation of [`Resource`], and
//! the monitor's callbacks. It holds all the unsafe code of a plug-in written with this crate.

use std::ffi::{CStr, CString, c_char, c_void};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, Ordering};

use crate::abi::{self, Callbacks, Handle};
use crate::{Host, Kind, Mode, Progress, Property, Resource};

static CALLBACKS: AtomicPtr<Callbacks> = AtomicPtr::new(ptr::null_mut());

fn callbacks() -> Option<&'static Callbacks> {
    // SAFETY: null, or what `startup` was given, which stays for ever (header).
    unsafe { CALLBACKS.load(Ordering::Acquire).as_ref() }
}

/// C strings end at the first NUL; a NUL within is made visible instead.
fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "\u{2400}")).unwrap_or_default()
}

pub(crate) fn log(host: u64, level: i32, text: &str) {
    if let Some(c) = callbacks() {
        // SAFETY: a C string that outlives the call, which copies it.
        unsafe { (c.log)(host, level, c_string(text).as_ptr()) }
    }
}

pub(crate) fn set_status(host: u64, outcome: Result<(), &str>) {
    if let Some(c) = callbacks() {
        let status = if outcome.is_ok() { abi::OK } else { abi::FAILED };
        let why = c_string(outcome.err().unwrap_or_default());
        // SAFETY: a C string that outlives the call, which copies it.
        unsafe { (c.set_status)(host, status, why.as_ptr()) }
    }
}

pub(crate) fn property(host: u64, name: &str) -> Option<String> {
    let c = callbacks()?;
    // SAFETY: a C string that outlives the call; what comes back is null or a C string that stays
    // until `close` returns, and is copied here.
    unsafe {
        let value = (c.property)(host, c_string(name).as_ptr());
        (!value.is_null()).then(|| CStr::from_ptr(value).to_string_lossy().into_owned())
    }
}

fn started() -> Result<&'static Callbacks, String> {
    callbacks().ok_or_else(|| "no monitor has started the plug-in".into())
}

/// A text that a callback writes like `snprintf`.
fn text(mut get: impl FnMut(*mut c_char, u32) -> i32) -> Result<Option<String>, String> {
    let mut size = 256;
    loop {
        let mut out = vec![0_u8; size as usize];
        let length = get(out.as_mut_ptr().cast(), size);
        match u32::try_from(length) {
            Ok(length) if length < size => {
                return Ok(Some(String::from_utf8_lossy(&out[..length as usize]).into_owned()));
            }
            Ok(length) => size = length + 1,
            Err(_) if length == abi::NONE => return Ok(None),
            Err(_) => return Err("the cluster service has not answered".into()),
        }
    }
}

pub(crate) fn get_value(host: u64, name: &str) -> Result<Option<String>, String> {
    let c = started()?;
    let name = c_string(name);
    // SAFETY: a C string that outlives the call, and a buffer of that size.
    text(|out, size| unsafe { (c.get_value)(host, name.as_ptr(), out, size) })
}

pub(crate) fn set_value(host: u64, name: &str, value: Option<&str>) -> Result<(), String> {
    let c = started()?;
    let value = value.map(c_string);
    let value = value.as_ref().map_or(ptr::null(), |value| value.as_ptr());
    // SAFETY: C strings that outlive the call, which copies them; or null.
    match unsafe { (c.set_value)(host, c_string(name).as_ptr(), value) } {
        abi::OK => Ok(()),
        _ => Err(format!("value '{name}' could not be written; the journal says why")),
    }
}

pub(crate) fn dependency(
    host: u64,
    index: u32,
    property: Option<&str>,
) -> Result<Option<String>, String> {
    let c = started()?;
    let property = property.map(c_string);
    let property = property.as_ref().map_or(ptr::null(), |name| name.as_ptr());
    // SAFETY: null or a C string that outlives the call, and a buffer of that size.
    text(|out, size| unsafe { (c.dependency)(host, index, property, out, size) })
}

pub(crate) fn report_load(host: u64, load: u32) {
    if let Some(c) = callbacks() {
        // SAFETY: takes numbers.
        unsafe { (c.report_load)(host, load) }
    }
}

pub(crate) fn authority_ms(host: u64) -> u64 {
    // SAFETY: takes a number.
    callbacks().map_or(0, |c| unsafe { (c.authority_ms)(host) })
}

pub(crate) fn wait(host: u64, ms: u32) -> i32 {
    // SAFETY: takes numbers.
    callbacks().map_or(1, |c| unsafe { (c.wait)(host, ms) })
}

/// What `open` hands out.
struct Opened<T> {
    host: Host,
    resource: T,
}

fn explain(host: Host, why: &str) {
    if let Some(c) = callbacks() {
        // SAFETY: a C string that outlives the call, which copies it.
        unsafe { (c.explain)(host.0, c_string(why).as_ptr()) }
    }
}

fn words(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

/// Runs the type's code; a panic is a failure.
fn guarded(host: Host, act: impl FnOnce() -> Result<i32, String>) -> i32 {
    let outcome = catch_unwind(AssertUnwindSafe(act))
        .unwrap_or_else(|panic| Err(format!("it panicked: {}", words(&*panic))));
    outcome.unwrap_or_else(|why| {
        explain(host, &why);
        abi::FAILED
    })
}

const fn code(progress: Progress) -> i32 {
    match progress {
        Progress::Done => abi::OK,
        Progress::Pending => abi::PENDING,
    }
}

unsafe extern "C" fn startup(callbacks: *const Callbacks) -> i32 {
    // SAFETY: the table of every release begins with its size.
    let size = unsafe { *callbacks.cast::<u32>() };
    if (size as usize) < size_of::<Callbacks>() {
        return abi::FAILED;
    }
    CALLBACKS.store(callbacks.cast_mut(), Ordering::Release);
    abi::OK
}

unsafe extern "C" fn open<T: Resource>(host: u64, name: *const c_char) -> Handle {
    let host = Host(host);
    // SAFETY: the monitor gives a C string.
    let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    let mut opened = ptr::null_mut();
    guarded(host, || {
        let resource = T::open(host, &name)?;
        opened = Box::into_raw(Box::new(Opened { host, resource })).cast();
        Ok(abi::OK)
    });
    opened
}

unsafe extern "C" fn close<T: Resource>(handle: Handle) {
    // SAFETY: `open` made it, and the monitor uses it no more.
    let opened = unsafe { Box::from_raw(handle.cast::<Opened<T>>()) };
    guarded(opened.host, || {
        drop(opened);
        Ok(abi::OK)
    });
}

/// The common form of the functions that take a handle.
unsafe fn act<T: Resource>(handle: Handle, act: impl FnOnce(&T) -> Result<i32, String>) -> i32 {
    // SAFETY: `open` made it, and it lives until `close`; only shared references are made of it.
    let opened = unsafe { &*handle.cast::<Opened<T>>() };
    guarded(opened.host, || act(&opened.resource))
}

unsafe extern "C" fn online<T: Resource>(handle: Handle, mode: i32) -> i32 {
    let mode = match mode {
        abi::ONLINE_RESTORE => Mode::Restore,
        mode => Mode::Start { probe: mode != abi::ONLINE_START },
    };
    // SAFETY: the caller's promise (header).
    unsafe { act::<T>(handle, |r| r.online(mode).map(code)) }
}

unsafe extern "C" fn offline<T: Resource>(handle: Handle) -> i32 {
    // SAFETY: the caller's promise (header).
    unsafe { act::<T>(handle, |r| r.offline().map(code)) }
}

unsafe extern "C" fn terminate<T: Resource>(handle: Handle) -> i32 {
    // SAFETY: the caller's promise (header).
    unsafe { act::<T>(handle, |r| r.terminate().map(|()| abi::OK)) }
}

unsafe fn check<T: Resource>(handle: Handle, check: fn(&T) -> Result<(), String>) -> i32 {
    // SAFETY: as in `act`.
    let opened = unsafe { &*handle.cast::<Opened<T>>() };
    guarded(opened.host, || {
        check(&opened.resource)?;
        let (code, why) = match opened.resource.warning() {
            None => return Ok(abi::OK),
            Some(crate::Warning::Unwell(why)) => (abi::UNWELL, why),
            Some(crate::Warning::Unknown(why)) => (abi::CANNOT_TELL, why),
        };
        explain(opened.host, &why);
        Ok(code)
    })
}

unsafe extern "C" fn looks_alive<T: Resource>(handle: Handle) -> i32 {
    // SAFETY: the caller's promise (header).
    unsafe { check(handle, T::looks_alive) }
}

unsafe extern "C" fn is_alive<T: Resource>(handle: Handle) -> i32 {
    // SAFETY: the caller's promise (header).
    unsafe { check(handle, T::is_alive) }
}

unsafe extern "C" fn control<T: Resource>(
    handle: Handle,
    code: u32,
    input: *const c_void,
    input_length: u32,
    out: *mut c_void,
    out_size: u32,
    out_length: *mut u32,
) -> i32 {
    let control = |r: &T| {
        if code == abi::CONTROL_ANNOUNCE {
            r.announce();
        }
        if code < abi::CONTROL_OWN || input.is_null() || out.is_null() {
            return Ok(abi::OK);
        }
        // SAFETY: the caller's promise (header): so many bytes can be read there.
        let input = unsafe { std::slice::from_raw_parts(input.cast(), input_length as usize) };
        let answer = r.control(code, &String::from_utf8_lossy(input))?;
        let length = u32::try_from(answer.len()).map_or(out_size, |length| length.min(out_size));
        // SAFETY: the caller's promise (header): `out` has room for `out_size` bytes, and is not the answer's memory.
        unsafe {
            ptr::copy_nonoverlapping(answer.as_ptr(), out.cast(), length as usize);
            *out_length = length;
        }
        Ok(abi::OK)
    };
    // SAFETY: the caller's promise (header).
    unsafe { act::<T>(handle, control) }
}

/// The table of a type, made when it is first asked for.
pub struct Table(OnceLock<Made>);

struct Made(abi::Type);

// SAFETY: the pointers in it are to leaked constant data, which any thread may read.
unsafe impl Send for Made {}
// SAFETY: as above.
unsafe impl Sync for Made {}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Table")
    }
}

impl Table {
    #[expect(clippy::new_without_default, reason = "for statics only")]
    #[must_use]
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// The table of `T`, if the monitor speaks this version.
    pub fn of<T: Resource>(&self, wanted: u32) -> *const abi::Type {
        if wanted != abi::ABI {
            return ptr::null();
        }
        &raw const self.0.get_or_init(|| Made(table::<T>())).0
    }
}

/// A C string for ever.
fn forever(text: &str) -> *const c_char {
    if text.is_empty() { ptr::null() } else { c_string(text).into_raw().cast_const() }
}

const fn flag(set: bool, flag: u32) -> u32 {
    if set { flag } else { 0 }
}

fn property_table<T: Resource>(p: &Property) -> abi::Property {
    let (kind, min, max, choices) = match p.kind {
        Kind::Text => (abi::TEXT, 0, 0, ""),
        Kind::Integer { min, max } => (abi::INTEGER, min, max, ""),
        Kind::Bytes { min, max } => (abi::BYTES, min, max, ""),
        Kind::Boolean => (abi::BOOLEAN, 0, 0, ""),
        Kind::Choice(words) => (abi::CHOICE, 0, 0, words),
        Kind::Path => (abi::PATH, 0, 0, ""),
    };
    abi::Property {
        size: size_of_u32::<abi::Property>(),
        kind,
        name: forever(p.name),
        doc: forever(p.doc),
        fallback: p.default.map_or(ptr::null(), |d| c_string(d).into_raw().cast_const()),
        choices: forever(choices),
        min,
        max,
        flags: flag(p.required, abi::REQUIRED)
            | flag(T::UNIQUE.contains(&p.name), abi::UNIQUE)
            | flag(T::ADDRESS == p.name, abi::ADDRESS),
        reserved: 0,
    }
}

#[expect(clippy::cast_possible_truncation, reason = "tables of a few hundred bytes")]
const fn size_of_u32<T>() -> u32 {
    size_of::<T>() as u32
}

/// Whether the type has a property of this name. Asked when the plug-in is compiled: a name with a slip would
/// protect nothing.
const fn is_property<T: Resource>(name: &str) -> bool {
    let name = name.as_bytes();
    let mut rest = T::PROPERTIES;
    while let [first, others @ ..] = rest {
        let other = first.name.as_bytes();
        let mut at = 0;
        while at < name.len() && at < other.len() && name[at] == other[at] {
            at += 1;
        }
        if at == name.len() && at == other.len() {
            return true;
        }
        rest = others;
    }
    false
}

const fn all_are_properties<T: Resource>(mut names: &[&str]) -> bool {
    while let [first, others @ ..] = names {
        if !is_property::<T>(first) {
            return false;
        }
        names = others;
    }
    true
}

fn table<T: Resource>() -> abi::Type {
    const {
        assert!(all_are_properties::<T>(T::UNIQUE), "UNIQUE names what is no property");
        let address = T::ADDRESS.is_empty() || is_property::<T>(T::ADDRESS);
        assert!(address, "ADDRESS names what is no property");
    }
    let properties: Vec<abi::Property> = T::PROPERTIES.iter().map(property_table::<T>).collect();
    let properties = properties.leak();
    abi::Type {
        size: size_of_u32::<abi::Type>(),
        abi: abi::ABI,
        name: forever(T::NAME),
        doc: forever(T::DOC),
        version: forever(T::VERSION),
        properties: properties.as_ptr(),
        property_count: u32::try_from(properties.len()).unwrap_or(u32::MAX),
        flags: flag(T::RUNS_OUTSIDE, abi::RUNS_OUTSIDE)
            | flag(T::TAKES_ADDRESSES, abi::TAKES_ADDRESSES),
        requires: forever(T::REQUIRES),
        looks_alive_ms: T::POLICY.looks_alive_ms,
        is_alive_ms: T::POLICY.is_alive_ms,
        pending_timeout_ms: T::POLICY.pending_timeout_ms,
        restart_threshold: T::POLICY.restart_threshold,
        restart_period_ms: T::POLICY.restart_period_ms,
        restart_delay_ms: T::POLICY.restart_delay_ms,
        startup: Some(startup),
        open: Some(open::<T>),
        close: Some(close::<T>),
        online: Some(online::<T>),
        offline: Some(offline::<T>),
        terminate: Some(terminate::<T>),
        looks_alive: Some(looks_alive::<T>),
        is_alive: Some(is_alive::<T>),
        arbitrate: None,
        release: None,
        resource_control: Some(control::<T>),
        resource_type_control: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_asked_for_again() {
        let long = text(|out, size| {
            // SAFETY: no more than the buffer has.
            unsafe { out.write_bytes(b'x', 300.min(size as usize - 1)) };
            300
        });
        assert_eq!(long, Ok(Some("x".repeat(300))));
        assert_eq!(text(|_, _| abi::NONE), Ok(None));
        text(|_, _| abi::UNKNOWN).unwrap_err();
    }

    #[test]
    fn a_monitor_with_too_few_callbacks_is_refused() {
        let table = [8_u32, abi::ABI];
        // SAFETY: the table begins with its size, and no more is read of one that is so short.
        assert_eq!(unsafe { startup(table.as_ptr().cast()) }, abi::FAILED);
        assert!(callbacks().is_none());
    }
}
