//! Write a resource type for Wolfpack in Rust: implement [`Resource`], pass it to [`export!`],
//! build a `cdylib`, and install it in `/usr/lib/wolfpack/resources/`.
//!
//! ```ignore
//! struct Flag { host: Host, path: String }
//!
//! impl Resource for Flag {
//!     const NAME: &'static str = "flag-file";
//!     const DOC: &'static str = "A file that is there as long as the resource is online.";
//!     const PROPERTIES: &'static [Property] = &[Property::required("path", Kind::Path, "The file.")];
//!     fn open(host: Host, _name: &str) -> Result<Self, String> { ... }
//!     ...
//! }
//! wolfpack_plugin::export!(Flag);
//! ```
//!
//! The rules in `wolfpack_resource.h` apply. A panic fails the call; it does not
//! crash the monitor. This crate has no dependencies and knows nothing about the cluster.

pub mod abi;
#[doc(hidden)]
pub mod sys;

use std::time::Duration;

/// How far online or offline has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    Done,
    /// The rest is done elsewhere, and [`Host::set_status`] says how it ended.
    Pending,
}

/// What a check has found short of a failure, with the reason. `wolfpack status` shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Warning {
    /// It answers, but with an error or late.
    Unwell(String),
    /// It could not be asked.
    Unknown(String),
}

/// How online is meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Start it. `probe`: nothing proves that no other machine uses it.
    Start { probe: bool },
    /// Its monitor died: attach to what still runs, else start it.
    Restore,
}

/// What values a property takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Text,
    Integer {
        min: i64,
        max: i64,
    },
    Bytes {
        min: i64,
        max: i64,
    },
    Boolean,
    /// One of the words, separated by `|`.
    Choice(&'static str),
    Path,
}

/// A property of the type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Property {
    pub name: &'static str,
    pub kind: Kind,
    pub required: bool,
    pub default: Option<&'static str>,
    pub doc: &'static str,
}

impl Property {
    /// One that must be given.
    #[must_use]
    pub const fn required(name: &'static str, kind: Kind, doc: &'static str) -> Self {
        Self { name, kind, required: true, default: None, doc }
    }

    /// One that may be given.
    #[must_use]
    pub const fn optional(
        name: &'static str,
        kind: Kind,
        default: Option<&'static str>,
        doc: &'static str,
    ) -> Self {
        Self { name, kind, required: false, default, doc }
    }
}

/// Default policies in milliseconds; zero: those of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    pub looks_alive_ms: u32,
    pub is_alive_ms: u32,
    pub pending_timeout_ms: u32,
    pub restart_threshold: u32,
    pub restart_period_ms: u32,
    pub restart_delay_ms: u32,
}

/// Levels of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i32)]
pub enum Level {
    Error = abi::LOG_ERROR,
    Warning = abi::LOG_WARNING,
    Info = abi::LOG_INFO,
    Debug = abi::LOG_DEBUG,
}

/// One resource. Its functions are called one at a time, but for [`Resource::terminate`], which may
/// come at any time: hence `&self`.
pub trait Resource: Send + Sync + Sized + 'static {
    const NAME: &'static str;
    /// One sentence.
    const DOC: &'static str;
    const VERSION: &'static str = "";
    const PROPERTIES: &'static [Property] = &[];
    /// Types of which a resource must depend on one each, separated by `|`.
    const REQUIRES: &'static str = "";
    /// Properties of which no two resources of the type have the same value.
    const UNIQUE: &'static [&'static str] = &[];
    /// The property with the IP address that a resource brings to its node; empty: none.
    const ADDRESS: &'static str = "";
    /// The property `ip_addresses` has the addresses of the resources on which it depends.
    const TAKES_ADDRESSES: bool = false;
    /// Another daemon does the work, which continues if the monitor dies.
    const RUNS_OUTSIDE: bool = false;
    const POLICY: Policy = Policy {
        looks_alive_ms: 0,
        is_alive_ms: 0,
        pending_timeout_ms: 0,
        restart_threshold: 0,
        restart_period_ms: 0,
        restart_delay_ms: 0,
    };

    /// The resource is to be known; nothing is started. Dropping it is `close`.
    ///
    /// # Errors
    /// Why it cannot be.
    fn open(host: Host, name: &str) -> Result<Self, String>;

    /// # Errors
    /// Why it did not come online; terminate follows.
    fn online(&self, mode: Mode) -> Result<Progress, String>;

    /// # Errors
    /// Why it did not end in order; terminate follows.
    fn offline(&self) -> Result<Progress, String>;

    /// Ends it at once, whatever it does.
    ///
    /// # Errors
    /// Something of it still runs.
    fn terminate(&self) -> Result<(), String>;

    /// Cheap check, often.
    ///
    /// # Errors
    /// Why it does not look alive; [`Resource::is_alive`] decides.
    fn looks_alive(&self) -> Result<(), String> {
        Ok(())
    }

    /// Thorough check.
    ///
    /// # Errors
    /// Why it is not alive: it has failed.
    fn is_alive(&self) -> Result<(), String>;

    /// Asked after each check that has passed.
    fn warning(&self) -> Option<Warning> {
        None
    }

    /// The members of the cluster have changed: say to the world again that it is here.
    fn announce(&self) {}

    /// A code of its own, from `wolfpack resource control`; its answer, of which 16 KiB are passed on.
    ///
    /// # Errors
    /// It has no such code, or it failed. The resource stays online.
    fn control(&self, code: u32, _input: &str) -> Result<String, String> {
        Err(format!("it has no control code {code}"))
    }
}

/// The monitor, as one resource sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Host(pub(crate) u64);

impl Host {
    /// Writes to the monitor's log.
    pub fn log(self, level: Level, text: &str) {
        sys::log(self.0, level as i32, text);
    }

    /// After [`Progress::Pending`]: how it ended. While online: an error says that it has failed.
    pub fn set_status(self, outcome: Result<(), &str>) {
        sys::set_status(self.0, outcome);
    }

    /// A property's value, or its default.
    #[must_use]
    pub fn property(self, name: &str) -> Option<String> {
        sys::property(self.0, name)
    }

    /// A value that the resource keeps in the cluster database. Like the next two it asks the cluster service, which
    /// may take many seconds: not for [`Resource::terminate`].
    ///
    /// # Errors
    /// The service has not answered.
    pub fn value(self, name: &str) -> Result<Option<String>, String> {
        sys::get_value(self.0, name)
    }

    /// Keeps a text of at most 64 KiB on all nodes; none deletes it.
    ///
    /// # Errors
    /// As [`Host::value`], or there is no room. It may still be written.
    pub fn set_value(self, name: &str, value: Option<&str>) -> Result<(), String> {
        sys::set_value(self.0, name, value)
    }

    /// A property as it is set for the resource on which this one depends, counted from 0. No property is that
    /// resource's name, and `type` its type.
    ///
    /// # Errors
    /// As [`Host::value`].
    pub fn dependency(self, index: u32, property: Option<&str>) -> Result<Option<String>, String> {
        sys::dependency(self.0, index, property)
    }

    /// Its load, in the unit of its weight.
    pub fn report_load(self, load: u32) {
        sys::report_load(self.0, load);
    }

    /// How long the node may still run anything; zero: it may not.
    #[must_use]
    pub fn authority(self) -> Duration {
        Duration::from_millis(sys::authority_ms(self.0))
    }

    /// Waits.
    ///
    /// # Errors
    /// End what you do: terminate was called, or the node may run nothing any more.
    pub fn wait(self, span: Duration) -> Result<(), String> {
        let ms = u32::try_from(span.as_millis()).unwrap_or(u32::MAX);
        if sys::wait(self.0, ms) == 0 { Ok(()) } else { Err("it is to end".into()) }
    }
}

/// Exports a type that implements [`Resource`]: once per plug-in.
#[macro_export]
macro_rules! export {
    ($kind:ty) => {
        /// The entry of `wolfpack_resource.h`.
        #[unsafe(no_mangle)]
        pub extern "C" fn wolfpack_resource_type(abi: u32) -> *const $crate::abi::Type {
            static TABLE: $crate::sys::Table = $crate::sys::Table::new();
            TABLE.of::<$kind>(abi)
        }
    };
}
