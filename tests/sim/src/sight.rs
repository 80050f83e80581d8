//! How a core and the disk look from outside: the little of their state that the checks need.

use std::collections::{BTreeMap, BTreeSet};

use wolfpack_core::Core;
use wolfpack_diskarb::layout::{Layout, Station, WitnessKey};
use wolfpack_types::disk::DiskOp;
use wolfpack_types::membership::WITNESS_NODES_MAX;
use wolfpack_types::register::{Slot, is_sealed};
use wolfpack_types::{Ballot, ClusterId, GroupId, Instant, NodeId, NodeInc, Seq, View};

use crate::device::{BLOCK, Device, Written};

/// A core at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sight {
    pub installed: Option<Ballot>,
    /// All updates up to here are committed and in its database.
    pub applied: Seq,
    pub digest: u64,
    /// Groups that it may run now.
    pub authority: BTreeSet<GroupId>,
}

/// What a core shows after an input: its sight, and what it has done since the last.
#[derive(Debug, Default)]
pub struct Look {
    pub sight: Sight,
    /// The installed view, where it is another than before.
    pub view: Option<View>,
    /// Views that it has established, with the own time up to which leases outside may last.
    pub established: Vec<(Ballot, BTreeMap<NodeId, Instant>)>,
    /// What it has committed as the leader of a view.
    pub committed: Vec<(Ballot, Seq)>,
}

/// Looks at a core; None: it looks as before, and has done nothing that is looked at.
#[must_use]
pub fn look(core: &mut Core, now: Instant, before: &Sight) -> Option<Look> {
    let seen = core.glance(now);
    let (established, committed) = (core.take_established(), core.take_committed());
    if seen.installed == before.installed
        && seen.commit_seq == before.applied
        && seen.digest == before.digest
        && seen.authority == before.authority
        && established.is_empty()
        && committed.is_empty()
    {
        return None;
    }
    let sight = Sight {
        installed: seen.installed,
        applied: seen.commit_seq,
        digest: seen.digest,
        authority: seen.authority,
    };
    let view = (sight.installed != before.installed).then(|| core.observe(now).installed).flatten();
    Some(Look { view, sight, established, committed })
}

/// Prepared for as many nodes as there are: fewer slots to read with every renewal.
fn layout(device: &Device) -> Layout {
    let layout = Layout::new(
        ClusterId(device.id),
        u32::try_from(BLOCK).unwrap_or(0),
        device.nodes.min(WITNESS_NODES_MAX),
    );
    device.secret.map_or(layout, |secret| layout.with_secret(secret))
}

/// What all nodes make of the cluster key.
#[must_use]
pub fn wrapping_key() -> WitnessKey {
    WitnessKey::from([7; 32])
}

/// Makes the unit a witness.
pub fn prepare(device: &mut Device) {
    device.secret = is_sealed(device.id).then(|| WitnessKey::from([8; 32]));
    let layout = layout(device);
    device.write(0, &layout.superblock());
    if let Some(secret) = device.secret
        && let Ok(first) = NodeId::new(1)
        && let DiskOp::Write { lba, data } = layout.key_image(first, wrapping_key(), secret)
    {
        device.write(lba, &data);
    }
}

/// The slots that were written.
fn slots(device: &Device) -> Vec<Slot> {
    let layout = layout(device);
    let read = |lba, blocks| device.read(lba, blocks);
    let slot = |at| {
        let block = device.read(layout.slot_lba(at), 1);
        layout.inspect_slot(at, &block, read).ok().flatten()
    };
    layout.all_stations().filter_map(slot).collect()
}

/// The slot of an instance as somebody without the secret can write it: it has accepted a view above all others.
/// None if no slot has accepted one yet.
#[must_use]
pub fn forged_slot(device: &Device, who: NodeInc) -> Option<(u64, Vec<u8>)> {
    let slots = slots(device);
    let newest = slots.iter().filter(|slot| slot.view.is_some()).max_by_key(|slot| slot.bal)?;
    let highest = slots.iter().map(|slot| slot.mbal).max().unwrap_or_default();
    let ballot = Ballot::new(highest.force, highest.counter + 1000, who.node);
    let forged = Slot {
        node: who.node,
        inc: who.inc,
        wseq: 1 << 40,
        mbal: ballot,
        bal: ballot,
        view: newest.view.clone().map(|view| View { ballot, ..view }),
        ..newest.clone()
    };
    let layout = layout(device);
    let lba = layout.slot_lba(Station::of(who.node, who.inc));
    Some((lba, layout.block_without_seal(&forged)))
}

/// The slot of an instance as a copy of another one that was written.
#[must_use]
pub fn copied_slot(device: &Device, who: NodeInc) -> Option<(u64, Vec<u8>)> {
    let layout = layout(device);
    let at = Station::of(who.node, who.inc);
    let mut written = slots(device).into_iter().map(|slot| Station::of(slot.node, slot.inc));
    let other = written.rfind(|&other| other != at)?;
    Some((layout.slot_lba(at), device.read(layout.slot_lba(other), 1)))
}

/// The slots that a write has changed: what they said, and what they say.
///
/// # Errors
/// A slot that cannot be read.
pub fn slots_written(
    device: &Device,
    written: &Written,
) -> Result<Vec<(Option<Slot>, Slot)>, String> {
    let layout = layout(device);
    let mut out = Vec::new();
    let blocks = written.before.chunks(BLOCK).zip(written.after.chunks(BLOCK));
    for (lba, (before, after)) in (written.lba..).zip(blocks) {
        let Some(at) = layout.slot_at(lba) else { continue };
        let read = |lba, blocks| device.read(lba, blocks);
        let old = match layout.inspect_slot(at, before, read) {
            // What is written over was forged.
            Err(_) if device.secret.is_some() => None,
            old => old?,
        };
        if let Some(new) = layout.inspect_slot(at, after, read)? {
            out.push((old, new));
        }
    }
    Ok(out)
}
