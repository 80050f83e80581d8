//! The disk driver against a real SCSI target (tgtd on loopback, one per test).

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

mod data;
mod device;
mod fixture;
mod format;
mod persistent;
mod proof;
mod register;
