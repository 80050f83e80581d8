//! Checkpoint storage in the tree: splits the content into pieces that fit into transactions, and
//! reassembles them.

use std::collections::VecDeque;

use wolfpack_types::ResourceId;
use wolfpack_types::checkpoints::{self, RUN_BY};
use wolfpack_types::tree::{Bytes, Precondition, Transaction, TreeOp, TreeValue};

use super::CheckpointId;

/// The largest file that is kept: settings and small state. Data belongs on a disk of the group.
pub(crate) const BYTES_MAX: usize = 8 << 20;
/// Bytes of one value.
const PIECE: usize = 128 << 10;
/// Pieces of one transaction.
const PIECES: usize = 3;

/// Why a checkpoint cannot be kept, or read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error(
        "'{path}' has {bytes} bytes, but a checkpoint can have at most {BYTES_MAX}: move the file \
         to a disk of the group"
    )]
    TooLarge { path: String, bytes: usize },
    #[error("the copy of '{path}' in the cluster is damaged: {why}")]
    Damaged { path: String, why: String },
    #[error("the copies in the cluster cannot be read: {0}")]
    Unread(String),
}

/// The copy of a file in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Saved {
    /// Counts the copies; the next one is guarded by it.
    pub generation: u64,
    pub content: Vec<u8>,
}

impl Saved {
    /// There was a file when it was copied.
    pub(super) const fn exists(&self) -> bool {
        !self.content.is_empty()
    }
}

/// The key of a checkpoint in the tree.
#[must_use]
pub(crate) fn key((resource, number): CheckpointId) -> String {
    format!("{}/{number}", checkpoints::key(resource))
}

/// The values of a resource's key that say who may save, and who has run it last: the same, but for one
/// who has taken hold and not come so far as to start it.
const HOLDER: &str = "Holder";
/// Asks the tree for the value of a key; none: there is no such value.
pub(crate) type Ask<'a> = &'a mut dyn FnMut(&str, &str) -> Result<Option<TreeValue>, String>;

fn held(resource: ResourceId, holder: Option<&str>) -> Precondition {
    let key = checkpoints::key(resource);
    let name = HOLDER.into();
    match holder {
        Some(holder) => {
            Precondition::ValueEquals { key, name, value: TreeValue::Sz(holder.into()) }
        }
        None => Precondition::ValueAbsent { key, name },
    }
}

/// Who holds the copies of a resource, and as whose it has run last.
///
/// # Errors
/// The tree cannot be read.
pub(crate) fn holders(
    ask: Ask<'_>,
    resource: ResourceId,
) -> Result<(Option<String>, Option<String>), String> {
    let key = checkpoints::key(resource);
    let mut text = |name| -> Result<Option<String>, String> {
        let value = ask(&key, name)?;
        Ok(if let Some(TreeValue::Sz(text)) = value { Some(text) } else { None })
    };
    Ok((text(HOLDER)?, text(RUN_BY)?))
}

/// Takes hold of the copies from whoever has held them. `holder` must never have been one before.
#[must_use]
pub(crate) fn hold(resource: ResourceId, former: Option<&str>, holder: &str) -> Transaction {
    let key = checkpoints::key(resource);
    let value = TreeValue::Sz(holder.into());
    Transaction {
        preconditions: vec![held(resource, former)],
        ops: vec![TreeOp::SetValue { key, name: HOLDER.into(), value }],
    }
}

/// The files are in place, and the resource may run: from now on the holder's are the newest.
#[must_use]
pub(crate) fn run(resource: ResourceId, holder: &str) -> Transaction {
    let key = checkpoints::key(resource);
    let value = TreeValue::Sz(holder.into());
    Transaction {
        preconditions: vec![held(resource, Some(holder))],
        ops: vec![TreeOp::SetValue { key, name: RUN_BY.into(), value }],
    }
}

/// Which checkpoint each path is: those that the tree has (`known`) keep their numbers. Beside them
/// the numbers that are no path's any more.
#[must_use]
pub(crate) fn assign(paths: &[String], known: &[(u32, String)]) -> (Vec<(u32, String)>, Vec<u32>) {
    let of = |path: &String| known.iter().find(|(_, p)| p == path).map(|(number, _)| *number);
    let mut next = known.iter().map(|(number, _)| *number).max().unwrap_or(0);
    let mut number = |path: &String| {
        of(path).unwrap_or_else(|| {
            next += 1;
            next
        })
    };
    let assigned = paths.iter().map(|path| (number(path), path.clone())).collect();
    let gone = known.iter().filter(|(_, path)| !paths.contains(path)).map(|(number, _)| *number);
    (assigned, gone.collect())
}

/// Takes a checkpoint out of the cluster that the resource has no more.
#[must_use]
pub(crate) fn forget(id: CheckpointId, holder: &str) -> Transaction {
    Transaction {
        preconditions: vec![held(id.0, Some(holder))],
        ops: vec![TreeOp::DeleteKey { key: key(id), subkeys: true }],
    }
}

fn piece_name(number: usize) -> String {
    format!("{number:04}")
}

/// What is to be carried out, one after the other, to replace copy `former` by `new`.
pub(super) fn transactions(
    id: CheckpointId,
    holder: &str,
    path: &str,
    former: Option<u64>,
    new: &Saved,
) -> Result<VecDeque<Transaction>, CheckpointError> {
    if new.content.len() > BYTES_MAX {
        return Err(CheckpointError::TooLarge { path: path.into(), bytes: new.content.len() });
    }
    let key = key(id);
    let own = format!("{key}/{}", new.generation);
    let guard = || {
        let key = key.clone();
        let name = "Generation".into();
        let seen = match former {
            Some(generation) => {
                Precondition::ValueEquals { key, name, value: TreeValue::Qword(generation) }
            }
            None => Precondition::ValueAbsent { key, name },
        };
        vec![held(id.0, Some(holder)), seen]
    };
    let set = |key: &str, name: &str, value| TreeOp::SetValue {
        key: key.into(),
        name: name.into(),
        value,
    };
    let pieces: Vec<&[u8]> = new.content.chunks(PIECE).collect();
    let mut all = VecDeque::new();
    for (number, some) in pieces.chunks(PIECES).enumerate() {
        let op = |(i, piece): (usize, &&[u8])| {
            let name = piece_name(number * PIECES + i);
            set(&own, &name, TreeValue::Binary(Bytes(piece.to_vec())))
        };
        let ops = some.iter().enumerate().map(op).collect();
        all.push_back(Transaction { preconditions: guard(), ops });
    }
    let mut ops = vec![
        set(&key, "Path", TreeValue::Sz(path.into())),
        set(&key, "Generation", TreeValue::Qword(new.generation)),
        set(&key, "Bytes", TreeValue::Qword(new.content.len() as u64)),
        set(&key, "Crc", TreeValue::Dword(crc32c::crc32c(&new.content))),
        TreeOp::CreateKey { key: own },
    ];
    if let Some(former) = former {
        ops.push(TreeOp::CreateKey { key: format!("{key}/{former}") });
        ops.push(TreeOp::DeleteKey { key: format!("{key}/{former}"), subkeys: true });
    }
    all.push_back(Transaction { preconditions: guard(), ops });
    Ok(all)
}

/// The copy that the cluster has; none where nothing was copied yet.
///
/// # Errors
/// Pieces are missing or wrong, or the tree cannot be read.
pub(crate) fn read(ask: Ask<'_>, id: CheckpointId) -> Result<Option<Saved>, CheckpointError> {
    let key = key(id);
    let mut value = |key: &str, name: &str| ask(key, name).map_err(CheckpointError::Unread);
    let Some(TreeValue::Qword(generation)) = value(&key, "Generation")? else { return Ok(None) };
    let path = match value(&key, "Path")? {
        Some(TreeValue::Sz(path)) => path,
        _ => key.clone(),
    };
    let damaged = |why: &str| CheckpointError::Damaged { path: path.clone(), why: why.into() };
    let (Some(TreeValue::Qword(bytes)), Some(TreeValue::Dword(crc))) =
        (value(&key, "Bytes")?, value(&key, "Crc")?)
    else {
        return Err(damaged("its size or checksum is missing"));
    };
    if bytes > BYTES_MAX as u64 {
        return Err(damaged("it is larger than any checkpoint"));
    }
    let own = format!("{key}/{generation}");
    let mut content = Vec::new();
    for number in 0.. {
        if content.len() as u64 >= bytes {
            break;
        }
        match value(&own, &piece_name(number))? {
            Some(TreeValue::Binary(Bytes(piece))) if !piece.is_empty() => content.extend(piece),
            _ => return Err(damaged(&format!("piece {number} is missing"))),
        }
    }
    if content.len() as u64 != bytes || crc32c::crc32c(&content) != crc {
        return Err(damaged("wrong checksum"));
    }
    Ok(Some(Saved { generation, content }))
}
