//! The laboratory itself: what the scenarios build on works.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use anyhow::{Result, ensure};
use wolfpack_lab::clock::wait_for;
use wolfpack_lab::netns::run;
use wolfpack_lab::network::Wire;
use wolfpack_vmlab::scenario::on_machines;
use wolfpack_vmlab::{Lab, LabOptions, Lio, Machine, Output, lio};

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

/// The other array holds reservations of the kernel's interface, and its keys survive its power cut.
#[test]
fn a_machine_can_be_the_array() -> Result<()> {
    let options = LabOptions { machines: 1, ..LabOptions::default() };
    on_machines(
        "lio",
        || Lab::new(&options),
        |lab| {
            let lio = Lio::add(lab, &[32 << 20, 16 << 20])?;
            lab.boot()?;
            lio.export(lab)?;
            let devices = lio.login(lab.machine("a"), false)?;
            let (a, disk) = (lab.machine("a"), &devices[0]);
            a.sh(&format!("echo hello | dd of={disk} bs=512 conv=sync,nocreat oflag=direct"))?;
            ensure!(std::fs::read(lio.image(1))?.starts_with(b"hello\n"));
            let size = a.sh(&format!("blockdev --getsize64 {}", devices[1]))?;
            ensure!(size == (16 << 20).to_string(), "the second disk has {size} bytes");
            a.sh(&format!("sg_persist --out --register --param-sark=abc --param-aptpl {disk}"))?;
            a.sh(&format!("sg_persist --out --reserve --param-rk=abc --prout-type=5 {disk}"))?;
            let array = lab.machine_mut(lio::NAME);
            array.power_cut()?;
            array.power_on()?;
            array.wait_up()?;
            lio.export(lab)?;
            let keys =
                wait_for("the keys after the array's power cut", Duration::from_secs(60), || {
                    let read =
                        lab.machine("a").run(&format!("sg_persist --in --read-reservation {disk}"));
                    let said = read.and_then(Output::ok).map_err(|e| format!("{e:#}"))?;
                    if said.contains("0xabc") { Ok(said) } else { Err(said) }
                })?;
            ensure!(keys.contains("Write Exclusive, registrants only"), "{keys}");
            Ok(())
        },
    )
}
