//! Virtual machines (P15): what the resource monitor, which starts and stops a guest, shares with
//! `wolfpack-guests`, which migrates it.

#![forbid(unsafe_code)]

pub mod files;
pub mod handover;
pub mod images;
pub mod port;
pub mod power;
pub mod socket;
pub mod storage;
pub mod stored;

/// What every command of `virsh` begins with.
pub const VIRSH_OPTIONS: [&str; 3] = ["--quiet", "--connect", "qemu:///system"];

/// The exit status of `wolfpack-guests prepare` if another attempt on this node would be in vain.
pub const UNFIT: u8 = 3;
