//! The laboratory of machines: one to three with systemd and three cards each, a disk array, and everything
//! that can befall them. They are containers ([`ClusterOptions::containers`]) for packages, units and roles.
//! They are virtual for what needs a kernel: `/dev/sdX`, reservations, device-mapper, watchdogs, panics.
//!
//! ```no_run
//! # fn main() -> anyhow::Result<()> {
//! use wolfpack_vmlab::{Lab, LabOptions, Pause};
//! use wolfpack_lab::network::Wire;
//!
//! let mut lab = Lab::new(&LabOptions { machines: 2, luns: vec![64 << 20], ..Default::default() })?;
//! lab.boot()?;                                           // all together, from snapshots after the first time
//! let tool = lab.share("target/debug/my-tool".as_ref())?; // "/share/my-tool" in all of them
//! let disk = lab.target.login(lab.machine("a"), false)?.remove(0); // "/dev/sda", kernel iSCSI
//! lab.target.login(lab.machine("b"), false)?;
//!
//! let out = lab.machine("a").run(&format!("{tool} {disk}"))?;    // status, stdout, stderr
//! lab.machine("a").sh("sg_inq /dev/sda")?;                // fails with all that was said
//! lab.machine("a").write("/etc/wolfpack/wolfpack.toml", b"...")?;
//! let job = lab.machine("a").start("dd if=/dev/zero of=/dev/sda")?; // runs on
//!
//! lab.machine("a").pause(Pause::ClocksRun)?;              // and resume(..)
//! lab.switch.cable("a", Wire::Storage, false)?;           // also part, mute, heal (see Switch)
//! lab.target.hang(true)?;                                 // also power_off/on, set(lun, "readonly=1")
//! # drop(job);
//! lab.machine_mut("a").power_cut()?;                      // /etc/wolfpack, /var/lib/wolfpack stay
//! lab.machine_mut("a").power_on()?;
//! lab.machine_mut("a").wait_up()?;
//! std::fs::read(lab.target.image(1))?;                    // what really stands on the disk
//! # Ok(()) }
//! ```
//!
//! A test runs its body by [`scenario::on_machines`] or [`scenario::on_cluster`] (a cluster under systemd
//! with a group, client and watchers): what the machines said is then kept when it fails.
//!
//! Commands reach a virtual machine by the guest agent on a serial line of QEMU: no network is needed. What
//! survives a power cut is on the machine's own disk, `/state`: `/etc/wolfpack`, `/var/lib/wolfpack` and
//! open-iscsi's nodes are there; all else is memory over the read-only image. `/share` is read-only. That
//! disk has a write cache, so only what was flushed survives ([`disk`]).
//!
//! Needs root and the programs that [`image::requirements`] names. A lab ends only what it started: it is
//! one namespace for the machines, one for the array, and the cleaning helper of the namespace lab
//! ([`wolfpack_lab::reaper`]) ends what is in them also when the test is killed. Only a few labs of one build
//! run at a time; others wait. Times in a machine under emulation: heartbeats of 200 ms and more
//! with limits of a second and more are safe.

mod agent;
pub mod ansible;
pub mod cluster;
pub mod commands;
mod container;
mod debian;
pub mod disk;
pub mod draw;
pub mod guide;
pub mod image;
pub mod initiator;
mod job;
pub mod lab;
pub mod lio;
pub mod machine;
pub mod mirror;
pub mod packages;
pub mod postgres;
mod qemu;
mod qmp;
pub mod role_disk;
pub mod roles;
pub mod scenario;
pub mod snapshot;
pub mod stranger;
pub mod target;
pub mod visit;
pub mod wizard;

pub use agent::Output;
pub use cluster::{Cluster, ClusterOptions};
pub use debian::Debian;
pub use job::Job;
pub use lab::{Lab, LabOptions};
pub use lio::Lio;
pub use machine::{Machine, Pause};
pub use qemu::MachineOptions;
pub use target::Target;
