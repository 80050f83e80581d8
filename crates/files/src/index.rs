//! The stored manifest: a log of deltas, which is rewritten when it has grown (docs/format.md).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use anyhow::{Context, Result};
use serde::Serialize;
use wolfpack_host::replace_file;

use crate::first_format;
use crate::manifest::{Delta, Entry, Head, Manifest, Name};
use crate::nofollow::if_present;
use crate::scope::Scope;

pub(crate) const FORMAT: u16 = 2;
/// The log is rewritten when it is so much longer than three times its longest record.
const SLACK_BYTES: u64 = 1 << 20;

/// The group's thread changes it, and the server's threads read it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedManifest(Arc<RwLock<Manifest>>);

impl SharedManifest {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Manifest> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, delta: Delta) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).apply(delta);
    }
}

#[derive(Debug)]
pub(crate) struct Index {
    pub(crate) manifest: SharedManifest,
    path: PathBuf,
    bytes: u64,
    longest_bytes: u64,
}

/// Appends its length, its checksum and itself.
fn append_record(to: &mut Vec<u8>, delta: &impl Serialize) -> Result<()> {
    let start = to.len();
    to.extend([0; 8]);
    postcard::to_extend(delta, &mut *to)?;
    let (header, body) = to[start..].split_at_mut(8);
    header[..4].copy_from_slice(&u32::try_from(body.len())?.to_le_bytes());
    header[4..].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    Ok(())
}

/// With the bytes that follow it.
fn take_record(bytes: &[u8]) -> Option<(Delta, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
        return None;
    }
    Some((postcard::from_bytes(body).ok()?, rest))
}

impl Index {
    pub(crate) fn open(path: PathBuf, scope: &Scope) -> Result<Self> {
        let stored = if_present(fs::read(&path)).with_context(|| path.display().to_string())?;
        let mut index =
            Self { manifest: SharedManifest::default(), path, bytes: 0, longest_bytes: 0 };
        let Some(stored) = stored else { return index.rewrite().map(|()| index) };
        match postcard::take_from_bytes::<u16>(&stored) {
            Ok((FORMAT, mut rest)) => {
                while let Some((delta, next)) = take_record(rest) {
                    index.longest_bytes = index.longest_bytes.max((rest.len() - next.len()) as u64);
                    index.manifest.apply(delta);
                    rest = next;
                }
                if rest.is_empty() && index.longest_bytes > 0 {
                    index.bytes = stored.len() as u64;
                    return Ok(index);
                }
            }
            Ok((first_format::FORMAT, rest)) => {
                if let Ok(manifest) = postcard::from_bytes::<first_format::Manifest>(rest) {
                    index.manifest.apply(manifest.into());
                }
            }
            _ => {}
        }
        // What the records lack counts as an owner's work, and so is never overwritten.
        let mut head = Head { is_owner: true, ..index.manifest.read().head.clone() };
        if head.scope.roots.is_empty() {
            head.scope = scope.clone();
        }
        index.manifest.apply(Delta { head, entries: Vec::new() });
        index.rewrite().map(|()| index)
    }

    /// A dot is durable before another node sees it.
    pub(crate) fn commit(&mut self, delta: Delta) -> Result<()> {
        let mut record = Vec::new();
        append_record(&mut record, &delta)?;
        let append = || {
            let file = File::options().write(true).open(&self.path)?;
            file.write_all_at(&record, self.bytes)?;
            file.sync_data()
        };
        append().with_context(|| format!("cannot write {}", self.path.display()))?;
        self.bytes += record.len() as u64;
        self.longest_bytes = self.longest_bytes.max(record.len() as u64);
        drop(record);
        self.manifest.apply(delta);
        if self.bytes > 3 * self.longest_bytes + SLACK_BYTES { self.rewrite() } else { Ok(()) }
    }

    fn rewrite(&mut self) -> Result<()> {
        let manifest = self.manifest.read();
        let entries: Vec<(&Name, Option<&Entry>)> =
            manifest.entries().iter().map(|(name, entry)| (name, Some(entry))).collect();
        let mut bytes = postcard::to_vec(&FORMAT)?;
        append_record(&mut bytes, &(&manifest.head, entries))?;
        replace_file(&self.path, &bytes, 0o600)
            .with_context(|| format!("cannot write {}", self.path.display()))?;
        self.bytes = bytes.len() as u64;
        self.longest_bytes = self.bytes;
        Ok(())
    }
}
