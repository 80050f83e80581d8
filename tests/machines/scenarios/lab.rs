//! The laboratory itself: what the scenarios build on works.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::netns::run;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::scenario::on_machines;
use wolfpack_vmlab::{Lab, LabOptions, Machine};

#[test]
fn two_machines_share_a_disk_and_one_loses_its_power() -> Result<()> {
    let options = LabOptions::default();
    on_machines("two_machines", || Lab::new(&options), two_machines)
}

fn two_machines(lab: &mut Lab) -> Result<()> {
    lab.boot()?;
    let (a, b) = (lab.machine("a"), lab.machine("b"));
    let out = a.run("echo out; echo err >&2; exit 3")?;
    ensure!(
        (out.status, out.stdout.as_str(), out.stderr.as_str()) == (3, "out\n", "err\n"),
        "{out:?}"
    );
    for wire in Wire::ALL {
        a.sh(&format!("ping -c 1 -W 5 -I {} {}", wire.name(), b.address(wire)))?;
    }
    let disk = lab.target.login(a, false)?.remove(0);
    lab.target.login(b, false)?;
    // Written by one, read by the other and by the host.
    a.sh(&format!("echo hello | dd of={disk} bs=512 conv=sync,nocreat oflag=direct"))?;
    let read = b.sh(&format!("dd if={disk} bs=512 count=1 iflag=direct | head -c 5"))?;
    ensure!(read == "hello", "b read '{read}'");
    ensure!(std::fs::read(lab.target.image(1))?.starts_with(b"hello\n"));
    // What is on its own disk survives, what is in memory does not.
    a.write("/var/lib/wolfpack/kept", b"kept")?;
    a.write("/root/lost", b"lost")?;
    a.sh("sync")?;
    let a = lab.machine_mut("a");
    a.power_cut()?;
    ensure!(a.run("true").is_err(), "a machine without power ran a command");
    a.power_on()?;
    a.wait_up()?;
    ensure!(a.read("/var/lib/wolfpack/kept")? == "kept");
    ensure!(!a.run("cat /root/lost")?.success());
    a_killed_emulator_ends_every_wait(a)
}

/// The kernel kills QEMU when the host is out of memory.
fn a_killed_emulator_ends_every_wait(machine: &Machine) -> Result<()> {
    let socket = machine.dir().join("qmp").display().to_string();
    run("pkill", &["-KILL", "--parent", &std::process::id().to_string(), "--full", &socket], None)?;
    wait_for("the end of QEMU", Duration::from_secs(60), || {
        if machine.is_on() { Err("the machine is on".into()) } else { Ok(()) }
    })?;
    ensure!(catch_unwind(AssertUnwindSafe(|| machine.run("true"))).is_err());
    Ok(())
}
