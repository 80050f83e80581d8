//! Writes to a mirror, and to a DRBD resource that `drbdadm` has set up beside it. They take short turns, so that both
//! meet the same moods of the host.

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::cluster::{GROUP, TIMEOUT};
use wolfpack_vmlab::mirror::MOUNT;
use wolfpack_vmlab::{Cluster, Machine};

use super::pacemaker::{everywhere, resource};
use crate::net::lab::median;

const BARE: &str = "/mnt";
/// Writes in one turn: of 1 MiB, and of 4 KiB.
const LARGE: u8 = 6;
const SMALL: u8 = 16;
/// Of the volumes for random writes: more than the largest activity log covers, 25 GiB.
const WIDE: &str = "32G";
const SCATTER: &str = "/share/wplab-scatter";

/// `owner` has the mirror mounted; its writer is ended.
pub(super) fn table(cluster: &Cluster, owner: &str, pairs: u16) -> Result<String> {
    cluster.long(owner, "resource offline lines --wait")?;
    cluster.nodes().try_for_each(|node| node.sh("drbdadm up r0").map(drop))?;
    let owner = cluster.lab.machine(owner);
    let dd = |how: String| {
        move |to: &str, _| format!("LC_ALL=C dd if=/dev/zero of={to}/speed conv=notrunc {how} 2>&1")
    };
    owner.sh("until drbdadm dstate r0 | grep -x UpToDate/UpToDate; do sleep 1; done")?;
    owner.sh(&format!("drbdadm primary r0 && mount /dev/drbd0 {BARE}"))?;
    let mut table = format!(
        "| medians of {pairs} | Wolfpack | bare DRBD | time against bare DRBD: median of the pairs (95 % confidence) |\n|---|---|---|---|\n"
    );
    let large = dd(format!("bs=1M count={LARGE} oflag=direct"));
    let (own, bare, more) = compare(owner, [MOUNT, BARE], &large, pairs)?;
    table += &format!(
        "| writes of 1 MiB | {:.1} MiB/s | {:.1} MiB/s | {more} |\n",
        f64::from(LARGE) / own,
        f64::from(LARGE) / bare
    );
    let each = |what: &str, (own, bare, more): (f64, f64, String)| {
        let [own, bare] = [own, bare].map(|seconds| seconds * 1000.0 / f64::from(SMALL));
        format!("| {what} | {own:.2} ms | {bare:.2} ms | {more} |\n")
    };
    let small = dd(format!("bs=4k count={SMALL} oflag=direct,dsync"));
    table += &each("a durable write of 4 KiB", compare(owner, [MOUNT, BARE], &small, pairs)?);
    let random = |to: &str, turn| format!("{SCATTER} {to} {SMALL} {turn}");
    let figures = compare(owner, wide_devices(cluster, owner)?, &random, pairs)?;
    Ok(table + &each(&format!("the same, at random over {WIDE}"), figures))
}

/// Makes a large mirror and a large DRBD resource in a thin pool. Each block that is measured has been written once,
/// so the pool has nothing left to allocate, and the activity logs are full.
fn wide_devices(cluster: &Cluster, owner: &Machine) -> Result<[&'static str; 2]> {
    let configuration = resource(cluster, 1);
    everywhere(
        cluster,
        &format!(
            "lvcreate -q -T vg0/pool -L 1500M -c 64k && lvcreate -q -T vg0/pool -n r1 -V {WIDE} && \
             echo '{configuration}' >> /etc/drbd.conf && drbdadm create-md --force r1 && drbdadm up r1"
        ),
    )?;
    owner.sh("drbdadm wait-connect r1 && drbdadm new-current-uuid --clear-bitmap r1/0")?;
    owner.sh("drbdadm primary r1")?;
    for command in [
        format!("disk mirror wide --size {WIDE} --on a:vg0/pool,b:vg0/pool --filesystem none"),
        format!("resource create wide --group {GROUP} --type physical-disk --set disk=wide"),
        "resource online wide --wait".into(),
    ] {
        cluster.long(owner.name(), &command)?;
    }
    let devices = ["/dev/wolfpack/wide", "/dev/drbd1"];
    for device in devices {
        owner.run_for(&format!("{SCATTER} {device} all"), 4 * TIMEOUT)?.ok()?;
    }
    Ok(devices)
}

/// Seconds on the mirror and on bare DRBD, and by how much the first is more. `write` gives the command for a place
/// and a turn.
fn compare(
    machine: &Machine,
    [own, bare]: [&str; 2],
    write: &dyn Fn(&str, u16) -> String,
    pairs: u16,
) -> Result<(f64, f64, String)> {
    let pair = |first, second, turn| -> Result<(f64, f64)> {
        let write = |to| write(to, turn);
        let said =
            machine.run_for(&format!("{} && {}", write(first), write(second)), TIMEOUT)?.ok()?;
        let seconds: Vec<f64> = said.lines().filter_map(seconds).collect();
        ensure!(seconds.len() == 2, "the writers said {said}");
        Ok((seconds[0], seconds[1]))
    };
    pair(own, bare, pairs).context("the first run, which makes the files")?;
    let turn = |n| {
        if n % 2 == 0 {
            pair(own, bare, n)
        } else {
            pair(bare, own, n).map(|(bare, own)| (own, bare))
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

/// A number alone, or dd's last line.
fn seconds(line: &str) -> Option<f64> {
    line.parse().ok().or_else(|| line.split_once("copied, ")?.1.split_once(" s")?.0.parse().ok())
}
