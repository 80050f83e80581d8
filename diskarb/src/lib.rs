//! The cluster disk driver: SCSI transports, the register on the witness disk, its exclusion
//! (challenge and defence), data disks and their export to applications.
//!
//! ```text
//!  service: RegisterThread ── Register (pure, P4) ── Layout (pure)
//!                 │                                              monitor: DataDisk ── Export (NBD)
//!                 │                                                          │
//!                 └───────────────── ScsiDevice (one session) ───────────────┘
//!                    iscsi/ (libiscsi)   sg/ (SG_IO)   blockdev/ (NVMe, other block devices)
//!                    witness only: files/ (share or file)   remote (another machine)   program
//! ```
//!
//! The pure modules (`register`, `layout`, `cdb`, `sense`) use no sockets, threads or clocks. The
//! crate has no notion of groups. It treats a view as opaque bytes, and a lease as a closure that
//! returns yes or no.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start programs as they like"))]
#![deny(unsafe_code)]

pub mod arbiter;
mod blockdev;
mod cdb;
pub mod data;
pub mod device;
mod durable;
pub mod export;
pub mod files;
pub mod find;
pub mod format;
pub mod gate;
#[cfg(feature = "iscsi")]
mod iscsi;
pub mod layout;
pub mod locate;
mod nbd;
pub mod nbd_client;
pub mod pr;
mod program;
pub mod proof;
pub mod readonly;
pub mod register;
pub mod remote;
mod sense;
mod sg;
pub mod thread;

/// Reads what a unit may say of itself: identification pages, capacity, sense data. For the fuzz
/// targets: the decoders are this crate's own.
#[cfg(feature = "fuzz")]
pub fn fuzz_scsi(data: &[u8]) {
    let (first, second) = data.split_at(data.len() / 2);
    let _ = cdb::parse_id(first, second, ("V", "P"));
    let _ = cdb::parse_designator(data);
    let _ = cdb::parse_capacity(data);
    let _ = sense::parse(data);
}
