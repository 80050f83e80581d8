//! What holding disks costs and how fast they are taken, at a tgtd of its own on loopback through
//! userspace iSCSI. (Gate and mount need a kernel with disks: the virtual machines.)
//!
//! `cargo xtask bench disk` runs it. It is no part of xtask, which must be built before the library of
//! userspace iSCSI is installed.

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use serde::Serialize;
use wolfpack_diskarb::arbiter::{Arbiter, Claim, Event, Flow, Holder, Input, Output};
use wolfpack_diskarb::data::DataDisk;
use wolfpack_diskarb::device::{Naming, Purpose, open};
use wolfpack_types::register::Exclusion;
use wolfpack_types::{ClusterId, Guid, Incarnation, NodeId, NodeInc, Times};

const TARGET: &str = "iqn.2026-11.org.wolfpack.bench:t";
const CLUSTER: ClusterId = ClusterId(Guid(0xbe9c));
const DISKS: u32 = 32;
const IDLE: Duration = Duration::from_secs(10);

#[derive(Parser, Debug)]
struct Options {
    /// Runs of each take-over and challenge.
    #[arg(long, default_value_t = 20)]
    n: usize,
    /// Print the figures for machines.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Row {
    exclusion: &'static str,
    /// Of one idle disk: commands to it in a second.
    commands_per_second: f64,
    /// From the claim to held, the former owner being gone and its mark still at the disk.
    take_over_ms: f64,
    /// A challenge of a dead holder won, of a living one lost.
    challenge_dead_ms: f64,
    challenge_living_ms: f64,
    /// All of them held, claimed at once.
    parallel_1_ms: f64,
    parallel_8_ms: f64,
    parallel_32_ms: f64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(options.n > 0, "at least one run is needed");
    let target = Target::start()?;
    let mut rows = Vec::new();
    for exclusion in [Exclusion::Persistent, Exclusion::Reserve] {
        eprintln!("{exclusion} ...");
        rows.push(measure(&target, exclusion, options.n)?);
    }
    if options.json {
        println!("{}", serde_json::to_string_pretty(&rows)?);
        return Ok(());
    }
    println!("{}", table(&rows));
    Ok(())
}

/// A figure of a row, and its name.
type Figure = (&'static str, fn(&Row) -> f64);

fn table(rows: &[Row]) -> String {
    let mut out = format!("standard times, medians; tgtd on loopback, userspace iSCSI\n{:34}", "");
    for row in rows {
        let _ = write!(out, "{:>12}", row.exclusion);
    }
    let figures: [Figure; 7] = [
        ("idle defence, commands/s per disk", |r| r.commands_per_second),
        ("take-over (ms)", |r| r.take_over_ms),
        ("challenge of a dead holder (ms)", |r| r.challenge_dead_ms),
        ("challenge of a living holder (ms)", |r| r.challenge_living_ms),
        ("1 disk taken over (ms)", |r| r.parallel_1_ms),
        ("8 disks at once (ms)", |r| r.parallel_8_ms),
        ("32 disks at once (ms)", |r| r.parallel_32_ms),
    ];
    for (what, figure) in figures {
        let _ = write!(out, "\n{what:34}");
        for row in rows {
            let _ = write!(out, "{:>12.1}", figure(row));
        }
    }
    out
}

/// Each owner is an instance of its own, so that every take-over meets the mark of another.
fn claim(exclusion: Exclusion, node: u8, holder: Holder) -> Result<(Naming, Claim)> {
    let node = NodeId::new(node)?;
    let naming = Naming { cluster: CLUSTER, node, purpose: Purpose::Data };
    let instance = NodeInc::new(node, Incarnation(1));
    let times = Times::STANDARD;
    Ok((naming, Claim { cluster: CLUSTER, instance, exclusion, holder, times }))
}

fn take(disk: &str, exclusion: Exclusion, node: u8, holder: Holder) -> Result<DataDisk> {
    take_under(disk, exclusion, node, holder, &Arc::new(AtomicBool::new(true)))
}

/// Takes it under a lease that can be ended: a former owner does not defend.
fn take_under(
    disk: &str,
    exclusion: Exclusion,
    node: u8,
    holder: Holder,
    lease: &Arc<AtomicBool>,
) -> Result<DataDisk> {
    let (naming, claim) = claim(exclusion, node, holder)?;
    let lease = Arc::clone(lease);
    let authority = Arc::new(move || lease.load(Ordering::Acquire));
    Ok(DataDisk::claim(disk, &naming, claim, authority, drop)?)
}

fn measure(target: &Target, exclusion: Exclusion, n: usize) -> Result<Row> {
    let disk = target.disk(1);
    let mut overs = Vec::new();
    let mut lease = Arc::new(AtomicBool::new(true));
    let mut held = take_under(&disk, exclusion, 1, Holder::Unknown, &lease)?;
    for i in 0..n {
        // 1 and 2 by turns.
        let node = if i % 2 == 0 { 2 } else { 1 };
        lease.store(false, Ordering::Release);
        lease = Arc::new(AtomicBool::new(true));
        let begun = Instant::now();
        let next = take_under(&disk, exclusion, node, Holder::Former, &lease)?;
        overs.push(begun.elapsed());
        drop(std::mem::replace(&mut held, next));
    }
    let living = challenge_of_the_living(&disk, &held, exclusion, n)?;
    drop(held);
    let mut dead = Vec::new();
    for _ in 0..n.div_ceil(4) {
        dead.push(challenge_of_the_dead(&disk, exclusion)?);
    }
    Ok(Row {
        exclusion: exclusion.name(),
        commands_per_second: idle(&disk, exclusion)?,
        take_over_ms: median(overs),
        challenge_dead_ms: median(dead),
        challenge_living_ms: median(living),
        parallel_1_ms: parallel(target, exclusion, 1, n)?,
        parallel_8_ms: parallel(target, exclusion, 8, n)?,
        parallel_32_ms: parallel(target, exclusion, DISKS, n.div_ceil(4))?,
    })
}

fn challenge_of_the_living(
    disk: &str,
    holder: &DataDisk,
    exclusion: Exclusion,
    n: usize,
) -> Result<Vec<Duration>> {
    let mut all = Vec::new();
    for _ in 0..n.div_ceil(4) {
        ensure!(holder.still_held(), "the holder was lost unchallenged: is this machine busy?");
        let begun = Instant::now();
        ensure!(take(disk, exclusion, 3, Holder::Unknown).is_err(), "a living holder has lost");
        all.push(begun.elapsed());
    }
    Ok(all)
}

/// A holder that does nothing more: its arbiter is not driven, its session stays.
fn challenge_of_the_dead(disk: &str, exclusion: Exclusion) -> Result<Duration> {
    let mut dead = Driven::take(disk, exclusion, 4)?;
    let begun = Instant::now();
    let held = take(disk, exclusion, 5, Holder::Unknown)?;
    let decided = begun.elapsed();
    held.release();
    dead.drive(Input::Release)?;
    Ok(decided)
}

/// Commands in a second of idle defence.
fn idle(disk: &str, exclusion: Exclusion) -> Result<f64> {
    let mut held = Driven::take(disk, exclusion, 6)?;
    let begun = Instant::now();
    let before = held.commands;
    while begun.elapsed() < IDLE {
        std::thread::sleep(Duration::from_millis(5));
        held.drive(Input::Deadline)?;
    }
    let per_second = f64::from(held.commands - before) / begun.elapsed().as_secs_f64();
    held.drive(Input::Release)?;
    Ok(per_second)
}

/// From the first claim to the last held, the disks having been others' before.
fn parallel(target: &Target, exclusion: Exclusion, disks: u32, n: usize) -> Result<f64> {
    let node = AtomicU8::new(10);
    let mut all = Vec::new();
    let mut held: Vec<DataDisk> = Vec::new();
    let mut lease = Arc::new(AtomicBool::new(true));
    for _ in 0..=n {
        lease.store(false, Ordering::Release);
        lease = Arc::new(AtomicBool::new(true));
        let me = node.fetch_add(1, Ordering::Relaxed) % 40 + 10;
        let go = AtomicBool::new(false);
        let next = std::thread::scope(|scope| {
            let claims: Vec<_> = (1..=disks)
                .map(|lun| {
                    let disk = target.disk(lun);
                    let go = &go;
                    let lease = &lease;
                    scope.spawn(move || {
                        while !go.load(Ordering::Acquire) {
                            std::thread::yield_now();
                        }
                        take_under(&disk, exclusion, me, Holder::Former, lease)
                    })
                })
                .collect();
            let begun = Instant::now();
            go.store(true, Ordering::Release);
            let next: Result<Vec<DataDisk>> = claims
                .into_iter()
                .map(|c| c.join().unwrap_or_else(|_| bail!("a claim panicked")))
                .collect();
            all.push(begun.elapsed());
            next
        })?;
        held = next;
    }
    drop(held);
    // The first met nobody.
    all.remove(0);
    Ok(median(all))
}

fn median(mut all: Vec<Duration>) -> f64 {
    all.sort();
    all.get(all.len() / 2).map_or(f64::NAN, |d| d.as_secs_f64() * 1000.0)
}

/// An arbiter with its device in hand, to count commands and to be left alone.
struct Driven {
    device: wolfpack_diskarb::device::Device,
    arbiter: Arbiter,
    epoch: Instant,
    commands: u32,
    held: bool,
}

impl Driven {
    fn take(disk: &str, exclusion: Exclusion, node: u8) -> Result<Self> {
        let (naming, claim) = claim(exclusion, node, Holder::Former)?;
        let device = open(disk, &naming)?;
        let arbiter = Arbiter::new(wolfpack_types::Instant::ZERO, claim);
        let mut driven = Self { device, arbiter, epoch: Instant::now(), commands: 0, held: false };
        while !driven.held {
            driven.drive(Input::Deadline)?;
        }
        Ok(driven)
    }

    fn drive(&mut self, input: Input) -> Result<()> {
        let now = |epoch: Instant| wolfpack_types::Instant::ZERO + epoch.elapsed();
        self.arbiter.handle(now(self.epoch), true, input);
        while let Some(output) = self.arbiter.poll_output() {
            match output {
                Output::Disk { id, op } => {
                    self.commands += 1;
                    let outcome = self.device.execute(&op, Duration::from_secs(5));
                    self.arbiter.handle(now(self.epoch), true, Input::Done { id, outcome });
                }
                // Nothing is written beside it.
                Output::Gate(Flow::Hold) => {
                    self.arbiter.handle(now(self.epoch), true, Input::Quiet(Ok(())));
                }
                Output::Gate(Flow::GoOn) => {}
                Output::Event(Event::Held) => self.held = true,
                Output::Event(Event::Failed(why)) => bail!("{why}"),
                Output::Event(_) => {}
            }
        }
        Ok(())
    }
}

/// A tgtd on loopback; ended with this process.
struct Target {
    tgtd: Child,
    dir: PathBuf,
    port: u16,
}

impl Target {
    fn start() -> Result<Self> {
        let dir = std::env::temp_dir().join(format!("wpbench-{}", std::process::id()));
        std::fs::create_dir(&dir).with_context(|| dir.display().to_string())?;
        let tgtd = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "tgtd", "-f", "-C", "0", "-t", "1"])
            .args(["--iscsi", "portal=127.0.0.1:0"])
            .env("TGT_IPC_SOCKET", dir.join("s"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("starting tgtd (Debian package tgt; as root)")?;
        let mut target = Self { tgtd, dir, port: 0 };
        let new = ["--mode", "target", "--op", "new", "--tid", "1", "--targetname", TARGET];
        let begun = Instant::now();
        while let Err(e) = target.admin(&new) {
            ensure!(begun.elapsed() < Duration::from_secs(20), "tgtd does not answer: {e:#}");
            std::thread::sleep(Duration::from_millis(10));
        }
        target.admin(&["--mode", "target", "--op", "bind", "--tid", "1", "-I", "ALL"])?;
        let portal = target.admin(&["--mode", "portal", "--op", "show"])?;
        let port = portal.split("127.0.0.1:").nth(1).and_then(|rest| rest.split(',').next());
        target.port = port.and_then(|p| p.trim().parse().ok()).context("no portal")?;
        for lun in 1..=DISKS {
            let image = target.dir.join(format!("u{lun}"));
            std::fs::File::create(&image)?.set_len(1 << 20)?;
            let lun = lun.to_string();
            let image = image.display().to_string();
            let new = ["--mode", "logicalunit", "--op", "new", "--tid", "1", "--lun"];
            target.admin(&[&new[..], &[&lun, "-b", &image]].concat())?;
        }
        Ok(target)
    }

    fn admin(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new("tgtadm");
        command.args(["-C", "0", "--lld", "iscsi"]).args(args);
        let out = command.env("TGT_IPC_SOCKET", self.dir.join("s")).output()?;
        let said = String::from_utf8_lossy(&out.stdout).into_owned();
        ensure!(out.status.success(), "tgtadm: {}", String::from_utf8_lossy(&out.stderr));
        Ok(said)
    }

    fn disk(&self, lun: u32) -> String {
        format!("iscsi://127.0.0.1:{}/{TARGET}/{lun}", self.port)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        // It may have ended already, which is as good.
        let _ = self.tgtd.kill();
        let _ = self.tgtd.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
