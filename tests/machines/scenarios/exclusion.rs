//! The disk driver on disks of a real kernel: found by identity, proven from two machines, held by
//! persistent reservations through SG_IO, taken over, and what becomes of it when the path is cut.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use wolfpack_diskarb::proof::{ProofError, Side, prove};
use wolfpack_lab::network::Wire;
use wolfpack_types::disks::DiskSpec;
use wolfpack_types::proof::{ProofAnswer, ProofStep};
use wolfpack_types::register::Exclusion;
use wolfpack_vmlab::cluster::wait_for;
use wolfpack_vmlab::lio::{self, Lio};
use wolfpack_vmlab::{Job, Lab, LabOptions, Machine, MachineOptions, Output};

/// For what always comes, under emulation beside seven others.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A machine as a place of the proof: a process there carries out its steps.
struct At<'a> {
    machine: &'a Machine,
    steps: u32,
    _server: Job<'a>,
}

impl<'a> At<'a> {
    fn start(machine: &'a Machine, probe: &str, node: u8) -> Result<Self> {
        let server =
            machine.start(&format!("rm -rf /root/steps; {probe} serve {node} /root/steps"))?;
        machine
            .sh("for n in $(seq 600); do [ -d /root/steps ] && exit 0; sleep 0.1; done; exit 1")?;
        Ok(Self { machine, steps: 0, _server: server })
    }

    fn try_ask(&mut self, step: &ProofStep) -> Result<ProofAnswer> {
        self.steps += 1;
        let n = self.steps;
        self.machine.write(&format!("/root/steps/{n}.in"), &serde_json::to_vec(step)?)?;
        let said = self.machine.run_for(
            &format!(
                "for n in $(seq 900); do [ -f /root/steps/{n}.out ] && exec cat /root/steps/{n}.out; \
                 sleep 0.1; done; exit 1"
            ),
            TIMEOUT,
        )?;
        Ok(serde_json::from_str(&said.ok()?)?)
    }
}

impl Side for At<'_> {
    fn name(&self) -> &str {
        self.machine.name()
    }

    fn ask(&mut self, step: ProofStep) -> ProofAnswer {
        self.try_ask(&step).unwrap_or_else(|e| ProofAnswer::Failed(format!("{e:#}")))
    }
}

fn probe(lab: &Lab) -> Result<String> {
    lab.share(&crate::program("diskprobe")?)
}

/// Waits until a job has said something, and returns all it said.
fn said(job: &Job<'_>, machine: &Machine, file: &str, words: &str) -> Result<String> {
    let begun = std::time::Instant::now();
    loop {
        let text = machine.read(file).unwrap_or_default();
        if text.contains(words) {
            return Ok(text);
        }
        let ended: Option<Output> = job.poll()?;
        ensure!(ended.is_none(), "it ended without '{words}': {text}\n{ended:?}");
        ensure!(begun.elapsed() < TIMEOUT, "it never said '{words}': {text}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn hold<'a>(
    machine: &'a Machine,
    probe: &str,
    disk: &str,
    claim: &str,
    file: &str,
) -> Result<Job<'a>> {
    machine.start(&format!("{probe} hold {disk} {claim} > {file} 2>&1"))
}

/// What all arrays must do: proof, exclusion, take-over after a power cut, no way back.
fn taken_over(lab: &mut Lab, disks: [String; 2], what: &str) -> Result<()> {
    let probe = probe(lab)?;
    let [on_a, on_b] = disks;
    let (a, b) = (lab.machine("a"), lab.machine("b"));
    println!("{what}: a sees\n{}", a.sh(&format!("{probe} scan"))?);
    let mut first = At::start(a, &probe, 1)?;
    let mut second = At::start(b, &probe, 2)?;
    let spec = DiskSpec::parse(&on_a)?;
    for wanted in [Exclusion::Auto, Exclusion::Reserve] {
        let proven = prove(&spec, wanted, &mut first, &mut second)?;
        let found = if wanted == Exclusion::Auto { Exclusion::Persistent } else { wanted };
        ensure!(proven.exclusion == found, "{what}: {:?}", proven.exclusion);
        println!("{what}: {} excludes by {}", proven.id, proven.exclusion);
    }
    let held = hold(a, &probe, &on_a, "1 5 persistent unknown 600", "/root/a")?;
    println!("{what}: a {}", said(&held, a, "/root/a", "held after")?);
    let refused = b.sh(&format!("{probe} hold {on_b} 2 3 persistent unknown 5"))?;
    ensure!(refused.contains("held by node 1 (instance 5"), "{what}: {refused}");
    let write = b.sh(&format!("{probe} act {on_b} write"))?;
    ensure!(write.contains("Conflict"), "{what}: b wrote: {write}");
    let read = b.sh(&format!("{probe} act {on_b} read"))?;
    ensure!(read.contains("Good"), "{what}: {read}");
    second_path(a, &on_a)?;
    let write = b.sh(&format!("{probe} act {on_b} write"))?;
    ensure!(write.contains("Conflict"), "{what}: b wrote: {write}");
    drop(held);
    lab.machine_mut("a").power_cut()?;
    let b = lab.machine("b");
    let held = hold(b, &probe, &on_b, "2 3 persistent former 600", "/root/b")?;
    println!("{what}: b {}", said(&held, b, "/root/b", "held after")?);
    let keys = b.sh(&format!("{probe} act {on_b} keys"))?;
    ensure!(keys.matches("0x").count() == 1, "{what}: more than one is registered: {keys}");
    Ok(())
}

/// A path that comes while the disk is held is registered, and then may write.
fn second_path(machine: &Machine, first: &str) -> Result<()> {
    let second = machine.sh(&format!(
        "iscsiadm -m session -r $(iscsiadm -m session | head -n 1 | tr -dc '[]0-9' | \
         sed 's/.*\\[\\([0-9]*\\)\\].*/\\1/') --op new >&2; udevadm settle; \
         for n in $(seq 100); do \
           for d in /dev/sd?; do [ $d = {first} ] || exec echo $d; done; sleep 0.1; \
         done; exit 1"
    ))?;
    let second = second.trim();
    machine.sh(&format!(
        "for n in $(seq 300); do \
           dd if=/dev/zero of={second} bs=512 count=1 seek=9 oflag=direct conv=nocreat && exit 0; \
           sleep 0.1; \
         done; exit 1"
    ))?;
    println!("the path {second} came and was registered");
    Ok(())
}

#[test]
fn a_disk_of_the_kernel_is_proven_held_and_taken_over_on_tgt() -> Result<()> {
    let mut lab = Lab::new(&LabOptions::default())?;
    lab.boot()?;
    let a = lab.target.login(lab.machine("a"), false)?.remove(0);
    let b = lab.target.login(lab.machine("b"), false)?.remove(0);
    taken_over(&mut lab, [a, b.clone()], "tgt")?;
    // The path of the holder is cut: typed, in time, and the disk is lost only after the arbiter's patience.
    let probe = probe(&lab)?;
    let node = lab.machine("b");
    lab.switch.cable("b", Wire::Storage, false)?;
    let act = node.run_for(&format!("{probe} act {b} test 3"), TIMEOUT)?;
    println!("without a path: {}{}", act.stdout, act.stderr);
    let all = format!("{}{}", act.stdout, act.stderr);
    // In words, whether it is the command or the opening that failed (the kernel may have given the
    // device up by then).
    let words = ["path", "Timeout", "Aborted", "No such device"];
    ensure!(words.iter().any(|w| all.contains(w)), "{all}");
    let begun = std::time::Instant::now();
    while !node.read("/root/b")?.contains("lost after") {
        let limit = wolfpack_diskarb::arbiter::TIMEOUT + TIMEOUT;
        ensure!(begun.elapsed() < limit, "a disk without a path is never given up");
        std::thread::sleep(Duration::from_millis(200));
    }
    println!("{}", node.read("/root/b")?);
    lab.switch.cable("b", Wire::Storage, true)?;
    Ok(())
}

#[test]
fn a_disk_of_the_kernel_is_proven_held_and_taken_over_on_lio() -> Result<()> {
    let mut lab = Lab::new(&LabOptions { luns: Vec::new(), ..Default::default() })?;
    let lio = Lio::add(&mut lab, &[64 << 20])?;
    lab.boot()?;
    lio.export(&lab)?;
    let a = lio.login(lab.machine("a"), false)?.remove(0);
    let b = lio.login(lab.machine("b"), false)?.remove(0);
    block_layer(&lab, &a, &b)?;
    taken_over(&mut lab, [a, b], "LIO")
}

/// The array's memory alone keeps others out while the owner cannot reach it.
#[test]
fn keys_outlast_a_power_cut_of_the_array() -> Result<()> {
    let mut lab = Lab::new(&LabOptions { luns: Vec::new(), ..Default::default() })?;
    let lio = Lio::add(&mut lab, &[64 << 20])?;
    lab.boot()?;
    lio.export(&lab)?;
    let on_a = lio.login(lab.machine("a"), false)?.remove(0);
    let on_b = lio.login(lab.machine("b"), false)?.remove(0);
    let probe = probe(&lab)?;
    let held = hold(lab.machine("a"), &probe, &on_a, "1 5 persistent unknown 600", "/root/a")?;
    said(&held, lab.machine("a"), "/root/a", "held after")?;
    let act = |lab: &Lab, what: &str| lab.machine("b").sh(&format!("{probe} act {on_b} {what}"));
    let before = act(&lab, "keys")?;
    lab.switch.cable("a", Wire::Storage, false)?;
    drop(held);
    lab.machine_mut(lio::NAME).power_cut()?;
    lab.boot()?;
    lio.export(&lab)?;
    let after = wait_for("the array to answer", || match act(&lab, "keys") {
        Ok(keys) if keys.starts_with('{') => Ok(keys),
        Ok(other) => Err(other),
        Err(e) => Err(format!("{e:#}")),
    })?;
    let keys = |said: &str| said.split(" after ").next().unwrap_or_default().to_owned();
    let (before, after) = (keys(&before), keys(&after));
    println!("registered before: {before}, and after the power cut: {after}");
    ensure!(before.contains("0x") && before == after, "{before} became {after}");
    let write = act(&lab, "write")?;
    ensure!(write.contains("Conflict"), "b wrote: {write}");
    Ok(())
}

/// The block layer's own calls: the order of PREEMPT's keys on this kernel is found, and works.
fn block_layer(lab: &Lab, on_a: &str, on_b: &str) -> Result<()> {
    let probe = probe(lab)?;
    let (a, b) = (lab.machine("a"), lab.machine("b"));
    b.sh(&format!("sg_persist --out --register-ignore --param-sark=0xb {on_b}"))?;
    let done = a.sh(&format!("{probe} block {on_a}"))?;
    println!("linux/pr.h:\n{done}");
    ensure!(done.matches("Good").count() == 5, "{done}");
    Ok(())
}

/// A disk that QEMU shares answers GOOD to every RESERVE and knows no persistent reservations.
#[test]
fn a_disk_that_a_hypervisor_shares_keeps_nobody_out_and_is_refused() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let image = dir.path().join("shared");
    std::fs::File::create(&image)?.set_len(64 << 20)?;
    let image = image.to_str().context("a path in words")?;
    let qemu = [
        "-device",
        "virtio-scsi-pci,id=shared",
        "-drive",
        &format!("file={image},if=none,id=shared0,format=raw,cache=none,file.locking=off"),
        "-device",
        "scsi-hd,drive=shared0,bus=shared.0,share-rw=on,serial=s1,wwn=0x5000c50012345678",
    ];
    let machine = MachineOptions {
        qemu: qemu.iter().map(|&w| w.to_owned()).collect(),
        ..MachineOptions::default()
    };
    let mut lab = Lab::new(&LabOptions { luns: Vec::new(), machine, ..Default::default() })?;
    lab.boot()?;
    let probe = probe(&lab)?;
    let (a, b) = (lab.machine("a"), lab.machine("b"));
    a.run("modprobe sg; udevadm settle")?;
    println!("a sees\n{}", a.sh(&format!("{probe} scan"))?);
    let disk = "naa.5000c50012345678";
    let mut first = At::start(a, &probe, 1)?;
    let mut second = At::start(b, &probe, 2)?;
    let spec = DiskSpec::parse(disk)?;
    let refused = prove(&spec, Exclusion::Auto, &mut first, &mut second);
    let Err(why @ ProofError::Nothing { .. }) = refused else {
        anyhow::bail!("a disk that excludes nobody was accepted: {refused:?}")
    };
    println!("{why}");
    ensure!(why.to_string().contains("was carried out"), "{why}");
    // Two machines, each with a disk of its own that says the same of itself.
    for machine in [a, b] {
        machine.sh("modprobe scsi_debug dev_size_mb=8 && udevadm settle")?;
    }
    let seen = a.sh(&format!("{probe} scan"))?;
    let id = seen.split_whitespace().find(|w| w.starts_with("naa.3"));
    let disk = DiskSpec::parse(id.with_context(|| seen.clone())?)?;
    let refused = prove(&disk, Exclusion::Auto, &mut first, &mut second);
    println!("{refused:?}");
    ensure!(refused.is_err(), "two disks passed for one: {refused:?}");
    Ok(())
}
