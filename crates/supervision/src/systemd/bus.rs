//! Calls to systemd over the system's D-Bus, on the calling thread.
//!
//! A new connection costs the bus and systemd more than most calls do, so connections are used again.

use std::sync::Mutex;

use wolfpack_host::{boottime, lock};
use zbus::connection::{Builder, Connection};

use super::ANSWER;

/// The bus allows each user 256 connections.
const IDLE_MAX: usize = 8;

static IDLE: Mutex<Vec<Connection>> = Mutex::new(Vec::new());

pub(super) async fn connect() -> zbus::Result<Connection> {
    Builder::system().method_timeout(ANSWER).build().await
}

/// `calls` is repeated if the bus has restarted since its connection was last used.
pub(super) fn ask<T>(calls: impl AsyncFn(&Connection) -> zbus::Result<T>) -> zbus::Result<T> {
    let begun = boottime();
    loop {
        let idle = lock(&IDLE).pop();
        let is_new = idle.is_none();
        let bus = idle.map_or_else(|| zbus::block_on(connect()), Ok)?;
        let answer = zbus::block_on(calls(&bus));
        if matches!(answer, Ok(_) | Err(zbus::Error::MethodError(..) | zbus::Error::FDO(_))) {
            let mut idle = lock(&IDLE);
            if idle.len() < IDLE_MAX {
                idle.push(bus);
            }
            return answer;
        }
        if is_new || boottime().since(begun) >= ANSWER {
            return answer;
        }
    }
}
