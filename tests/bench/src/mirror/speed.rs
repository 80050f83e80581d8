//! Writes to a file on the mirror, and to one on a DRBD resource that `drbdadm` has set up beside it. They take short
//! turns, so that both meet the same moods of the host.

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::cluster::PATIENCE;
use wolfpack_vmlab::mirror::MOUNT;
use wolfpack_vmlab::{Cluster, Machine};

use crate::net::lab::median;

const BARE: &str = "/mnt";
/// Writes in one turn: of 1 MiB, and of 4 KiB.
const LARGE: u8 = 6;
const SMALL: u8 = 16;

/// `owner` has the mirror mounted; its writer is ended.
pub(super) fn table(cluster: &Cluster, owner: &str, pairs: u16) -> Result<String> {
    cluster.long(owner, "resource offline lines --wait")?;
    cluster.nodes().try_for_each(|node| node.sh("drbdadm up r0").map(drop))?;
    let owner = cluster.lab.machine(owner);
    owner.sh("until drbdadm dstate r0 | grep -x UpToDate/UpToDate; do sleep 1; done")?;
    owner.sh(&format!("drbdadm primary r0 && mount /dev/drbd0 {BARE}"))?;
    let mut table = format!(
        "| medians of {pairs} | Wolfpack | bare DRBD | time against bare DRBD: median of the pairs (95 % confidence) |\n|---|---|---|---|\n"
    );
    let (own, bare, more) = compare(owner, &format!("bs=1M count={LARGE} oflag=direct"), pairs)?;
    table += &format!(
        "| writes of 1 MiB | {:.1} MiB/s | {:.1} MiB/s | {more} |\n",
        f64::from(LARGE) / own,
        f64::from(LARGE) / bare
    );
    let (own, bare, more) =
        compare(owner, &format!("bs=4k count={SMALL} oflag=direct,dsync"), pairs)?;
    table += &format!(
        "| a durable write of 4 KiB | {:.2} ms | {:.2} ms | {more} |\n",
        own * 1000.0 / f64::from(SMALL),
        bare * 1000.0 / f64::from(SMALL)
    );
    Ok(table)
}

/// Seconds on the mirror and on bare DRBD, and by how much the first is more.
fn compare(machine: &Machine, how: &str, pairs: u16) -> Result<(f64, f64, String)> {
    let pair = |first, second| -> Result<(f64, f64)> {
        let write = |to| format!("LC_ALL=C dd if=/dev/zero of={to}/speed conv=notrunc {how} 2>&1");
        let said =
            machine.run_for(&format!("{} && {}", write(first), write(second)), PATIENCE)?.ok()?;
        let seconds: Vec<f64> = said.lines().filter_map(seconds).collect();
        ensure!(seconds.len() == 2, "dd said {said}");
        Ok((seconds[0], seconds[1]))
    };
    pair(MOUNT, BARE).context("the first run, which makes the files")?;
    let turn = |n| {
        if n % 2 == 0 {
            pair(MOUNT, BARE)
        } else {
            pair(BARE, MOUNT).map(|(bare, own)| (own, bare))
        }
    };
    let all = (0..pairs).map(turn).collect::<Result<Vec<_>>>()?;
    let mut more: Vec<f64> = all.iter().map(|(own, bare)| (own / bare - 1.0) * 100.0).collect();
    more.sort_by(f64::total_cmp);
    // The number of pairs below the true median is binomial, whatever their scatter: n/2, give or take √n.
    let outside = more.len() / 2 - more.len().isqrt() - 1;
    let (low, high) = (more[outside], more[more.len() - 1 - outside]);
    let more = format!("{:+.1} % ({low:+.1} to {high:+.1})", median(more));
    let (own, bare) = all.into_iter().unzip();
    Ok((median(own), median(bare), more))
}

/// Of dd's last line.
fn seconds(line: &str) -> Option<f64> {
    line.split_once("copied, ")?.1.split_once(" s")?.0.parse().ok()
}
