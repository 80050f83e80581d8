//! Keeps units loaded. systemd forgets a disabled unit as soon as it has stopped, and with it the times
//! that distinguish a stop job from an exit.

use std::io::ErrorKind;
use std::sync::Mutex;

use wolfpack_host::lock;
use zbus::connection::Connection;

use super::bus::connect;
use super::{MANAGER, ROOT, SYSTEMD};

/// A reference lasts as long as its connection. All share one, because the bus limits their number.
static CONNECTION: Mutex<Option<Connection>> = Mutex::new(None);

/// A reference to a unit.
#[derive(Debug)]
pub struct Pin(String);

impl Pin {
    /// None: systemd refuses, and a stop job may be taken for a failure.
    pub fn new(unit: &str) -> Option<Self> {
        let pinned =
            call("RefUnit", unit).inspect_err(|e| tracing::warn!("{unit} is not kept loaded: {e}"));
        pinned.ok().map(|()| Self(unit.into()))
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        // At worst the unit stays loaded.
        let _ = call("UnrefUnit", &self.0);
    }
}

fn call(method: &'static str, unit: &str) -> zbus::Result<()> {
    let known = lock(&CONNECTION).clone();
    let bus = match known {
        Some(bus) => bus,
        None => {
            let new = zbus::block_on(connect())?;
            lock(&CONNECTION).get_or_insert(new).clone()
        }
    };
    let answer = zbus::block_on(bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &unit));
    match &answer {
        Ok(_) | Err(zbus::Error::MethodError(..)) => {}
        // systemd is busy, and will take the request later. A new connection would lose all references.
        Err(zbus::Error::InputOutput(e)) if e.kind() == ErrorKind::TimedOut => return Ok(()),
        // The bus may have been restarted.
        Err(_) => *lock(&CONNECTION) = None,
    }
    answer.map(drop)
}
