//! The scenarios on virtual machines: real kernels under QEMU.

mod balancer;
mod cluster;
mod disks;
mod exclusion;
mod file_system;
mod front_ends;
mod getting_started;
mod guests;
mod hold;
mod lab;
mod mirror;
mod nfs;
mod own_kernel;
mod physical_disk;
mod roles;
mod shared_disk_guide;
mod strangers;
mod upgrade;
mod watchdog;

/// A program of the lab, which was built with this test.
fn program(name: &str) -> anyhow::Result<std::path::PathBuf> {
    Ok(xtask::programs::own_directory()?.join(name))
}
