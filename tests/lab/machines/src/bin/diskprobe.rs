//! The disk driver by hand, inside a machine: what a scenario has done at a real `/dev/sdX`, and what
//! the driver makes of it. Prints one line of JSON or words per answer; decides nothing.
//!
//! ```text
//! diskprobe scan
//! diskprobe act DISK test|read|write|reserve|release|reset|keys [SECONDS]
//! diskprobe serve NODE DIRECTORY                          the steps of a proof, by files
//! diskprobe block DISK                            linux/pr.h: register, reserve, preempt, clear
//! diskprobe hold DISK NODE LIFE persistent|reserve former|unknown SECONDS
//! ```

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use wolfpack_diskarb::arbiter::{Claim, Holder};
use wolfpack_diskarb::data::{DataDisk, DataEvent};
use wolfpack_diskarb::device::{Naming, Purpose, open, open_block};
use wolfpack_diskarb::find::Sysfs;
use wolfpack_diskarb::pr::parse_keys;
use wolfpack_diskarb::proof::{Bench, Side};
use wolfpack_types::disk::{DiskOp, DiskOutcome, PrIn, PrOut};
use wolfpack_types::proof::ProofStep;
use wolfpack_types::register::Exclusion;
use wolfpack_types::{ClusterId, Guid, Incarnation, NodeId, NodeInc, Times};

/// The scenarios' cluster.
const CLUSTER: ClusterId = ClusterId(Guid(0xd15c));

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match &words[..] {
        ["scan"] => scan(),
        ["act", disk, what] => act(disk, what, 5),
        ["act", disk, what, seconds] => act(disk, what, seconds.parse()?),
        ["block", disk] => block(disk),
        ["serve", node, dir] => serve(node.parse()?, Path::new(dir)),
        ["hold", disk, node, instance, exclusion, holder, seconds] => {
            let instance =
                NodeInc::new(NodeId::new(node.parse()?)?, Incarnation(instance.parse()?));
            let exclusion = Exclusion::parse(exclusion).context("no such exclusion")?;
            let former = *holder == "former";
            let holder = if former { Holder::Former } else { Holder::Unknown };
            let claim =
                Claim { cluster: CLUSTER, instance, exclusion, holder, times: Times::STANDARD };
            hold(disk, claim, Duration::from_secs(seconds.parse()?))
        }
        _ => bail!("not understood: {words:?}"),
    }
}

fn naming(node: u8, purpose: Purpose) -> Result<Naming> {
    Ok(Naming { cluster: CLUSTER, node: NodeId::new(node)?, purpose })
}

fn scan() -> Result<()> {
    for found in Sysfs::default().disks()? {
        let id = found.id.map_or_else(|| "none".to_owned(), |id| id.to_string());
        println!("{} {id} {} {:?}", found.name, found.bytes, found.reach);
    }
    Ok(())
}

fn act(disk: &str, what: &str, seconds: u64) -> Result<()> {
    let mut device = open(disk, &naming(1, Purpose::Admin)?)?;
    let op = match what {
        "test" => DiskOp::Test,
        "read" => DiskOp::Read { lba: 0, blocks: 1 },
        "write" => DiskOp::Write { lba: 0, data: vec![7; device.capacity().block_size as usize] },
        "reserve" => DiskOp::Reserve,
        "release" => DiskOp::Release,
        "reset" => DiskOp::LunReset,
        "keys" => DiskOp::PrIn(PrIn::Keys),
        other => bail!("no act '{other}'"),
    };
    let begun = Instant::now();
    let outcome = device.execute(&op, Duration::from_secs(seconds));
    let shown = match (&op, outcome) {
        (DiskOp::PrIn(_), DiskOutcome::Good(data)) => format!("{:?}", parse_keys(&data)?.keys),
        (_, DiskOutcome::Good(_)) => "Good".to_owned(),
        (_, other) => format!("{other:?}"),
    };
    println!("{shown} after {} ms", begun.elapsed().as_millis());
    Ok(())
}

/// Reservations by the block layer's calls, with a victim registered by another nexus under 0xb: what
/// each ended with.
fn block(disk: &str) -> Result<()> {
    let mut device = open_block(disk)?;
    let own = 0xa;
    for change in [
        PrOut::RegisterIgnore { new: own, aptpl: false },
        PrOut::Reserve { key: own },
        PrOut::Preempt { key: own, victim: 0xb, abort: false },
        PrOut::Clear { key: own },
    ] {
        let op = DiskOp::Pr(change);
        let mut outcome = device.execute(&op, Duration::from_secs(10));
        for _ in 0..8 {
            if !matches!(outcome, DiskOutcome::UnitAttention { .. }) {
                break;
            }
            outcome = device.execute(&op, Duration::from_secs(10));
        }
        println!("{}: {outcome:?}", op.name());
    }
    let write = DiskOp::Write { lba: 0, data: vec![3; device.capacity().block_size as usize] };
    println!("WRITE: {:?}", device.execute(&write, Duration::from_secs(10)));
    Ok(())
}

/// Carries out the steps of a proof that come as files `1.in`, `2.in` ... and answers in `1.out`, ...
fn serve(node: u8, dir: &Path) -> Result<()> {
    let mut bench = Bench::new("machine", naming(node, Purpose::Admin)?, 1);
    std::fs::create_dir_all(dir)?;
    for number in 1.. {
        let path = dir.join(format!("{number}.in"));
        let step: ProofStep = loop {
            // Half a file is no step yet.
            let read = std::fs::read(&path).ok();
            if let Some(step) = read.and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
                break step;
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        let answer = serde_json::to_vec(&bench.ask(step))?;
        let half = dir.join("half");
        std::fs::write(&half, answer)?;
        std::fs::rename(&half, dir.join(format!("{number}.out")))?;
    }
    Ok(())
}

fn hold(disk: &str, claim: Claim, span: Duration) -> Result<()> {
    let begun = Instant::now();
    let lost = Arc::new(AtomicBool::new(false));
    let said = Arc::clone(&lost);
    let naming = Naming { cluster: CLUSTER, node: claim.instance.node, purpose: Purpose::Data };
    let taken = DataDisk::claim(disk, &naming, claim, Arc::new(|| true), move |event| {
        let DataEvent::Lost { why } = event;
        println!("lost after {} ms: {why}", begun.elapsed().as_millis());
        said.store(true, Ordering::Release);
    });
    let held = match taken {
        Ok(held) => held,
        Err(e) => {
            println!("failed after {} ms: {e}", begun.elapsed().as_millis());
            return Ok(());
        }
    };
    println!("held after {} ms", begun.elapsed().as_millis());
    while begun.elapsed() < span && !lost.load(Ordering::Acquire) {
        std::thread::sleep(Duration::from_millis(20));
    }
    if !lost.load(Ordering::Acquire) {
        println!("still held after {} ms", begun.elapsed().as_millis());
    }
    held.release();
    Ok(())
}
