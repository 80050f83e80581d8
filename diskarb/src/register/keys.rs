//! The secret of a sealed register: recovers it from the nodes' key blocks, and keeps this node's
//! key block wrapped under the current cluster key.
//!
//! The key blocks are read in each new session and after each change of the cluster key. An
//! instance that already knows the secret needs none of them, and rewrites its own.

use std::ops::Range;

use wolfpack_types::NodeId;
use wolfpack_types::disk::DiskOp;
use wolfpack_types::register::RegisterFailure;

use super::Register;
use super::stages::{Outcome, Stage};
use crate::layout::WitnessKey;

/// What the key blocks say.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The secret, and the place of its wrapping key among the configured ones: the first is in use.
    secret: Option<(usize, WitnessKey)>,
    /// What the own block has under the key in use.
    kept: Option<WitnessKey>,
}

impl Register {
    /// Whether this instance knows all that it takes to read and write.
    pub(super) fn is_open(&self) -> bool {
        self.own.layout.is_some_and(|layout| layout.is_open())
    }

    /// The superblock was read: a sealed register needs its secret before anything else.
    pub(super) fn unlock(&mut self) -> Outcome<()> {
        match self.layout()?.key_area() {
            None => self.recognised = true,
            Some((_, count)) => {
                self.found = Found::default();
                self.first([Stage::Keys(0..count), Stage::Unlock]);
            }
        }
        Ok(())
    }

    /// The read of the key blocks of these nodes.
    pub(super) fn keys_op(&self, nodes: &Range<u32>) -> Outcome<Option<DiskOp>> {
        let first = u64::from(nodes.start);
        let blocks = nodes.end - nodes.start;
        let area = self.layout()?.key_area();
        Ok(area.map(|(lba, _)| DiskOp::Read { lba: lba + first, blocks }))
    }

    /// Some key blocks could not be read. One that has gone bad hides no other.
    pub(super) fn keys_unreadable(&mut self, nodes: &Range<u32>) {
        let middle = nodes.start.midpoint(nodes.end);
        if middle > nodes.start {
            self.first([Stage::Keys(nodes.start..middle), Stage::Keys(middle..nodes.end)]);
        }
    }

    /// Key blocks were read, from this one on.
    pub(super) fn keys_read(&mut self, from: u32, data: &[u8]) -> Outcome<()> {
        let layout = self.layout()?;
        for (number, block) in (from + 1..).zip(data.chunks(layout.block_size as usize)) {
            let Some(node) = u8::try_from(number).ok().and_then(|n| NodeId::new(n).ok()) else {
                break;
            };
            let Some((secret, key)) = layout.parse_key(node, &self.config.keys, block) else {
                continue;
            };
            if self.found.secret.is_none_or(|(best, _)| key < best) {
                self.found.secret = Some((key, secret));
            }
            if node == self.config.me.node && key == 0 {
                self.found.kept = Some(secret);
            }
        }
        Ok(())
    }

    /// All key blocks were read.
    pub(super) fn unlocked(&mut self) -> Outcome<()> {
        let layout = self.layout()?;
        let secret = layout.secret().or_else(|| self.found.secret.map(|(_, secret)| secret));
        let Some(secret) = secret else {
            return Err(RegisterFailure::Corrupt(
                "it is sealed, and the cluster key of this node does not open it: copy the key file from a \
                 member of the cluster, or choose another witness ('wolfpack quorum set --witness')"
                    .into(),
            ));
        };
        if !layout.is_open() {
            self.own.layout = Some(layout.with_secret(secret));
        }
        self.recognised = true;
        Ok(())
    }

    /// Keeps the secret in the own key block, unless it is there.
    pub(super) fn keep_key(&mut self) -> Outcome<()> {
        let layout = self.layout()?;
        let (Some(secret), Some(&wrapping)) = (layout.secret(), self.config.keys.first()) else {
            return Ok(());
        };
        if self.found.kept != Some(secret) {
            let op = layout.key_image(self.config.me.node, wrapping, secret);
            self.first([Stage::KeyBlock(op, secret)]);
        }
        Ok(())
    }

    /// The own key block was written.
    pub(super) const fn key_kept(&mut self, secret: WitnessKey) {
        self.found.kept = Some(secret);
    }

    /// The cluster key was changed. The former ones still open key blocks, as the last choice: the
    /// node that holds the disk may be lost before it has rewritten its own.
    pub(super) fn change_keys(&mut self, mut keys: Vec<WitnessKey>) {
        self.config.keys.retain(|former| !keys.contains(former));
        keys.append(&mut self.config.keys);
        self.config.keys = keys;
        self.found = Found::default();
        self.recognised = false;
    }
}
