//! The functional level, as the tree stores it.

use wolfpack_types::facts::FUNCTIONAL_LEVEL;
use wolfpack_types::stored::predates_oldest_level;
use wolfpack_types::tree::{Transaction, TreeOp};
use wolfpack_types::update::Update;
use wolfpack_types::version;

use crate::Database;

impl Database {
    pub fn functional_level(&self) -> u16 {
        version::level(self.get(FUNCTIONAL_LEVEL, ()))
    }

    /// A release before 0.4.0 could still open it, and would misread what this one writes.
    pub fn predates_oldest_level(&self) -> bool {
        self.cluster.is_some() && predates_oldest_level(self.get(FUNCTIONAL_LEVEL, ()))
    }

    /// Of two that ask at the same time, one is refused.
    pub fn raise_level(&self, level: u16) -> Update {
        let preconditions = vec![self.unchanged(FUNCTIONAL_LEVEL, ())];
        Update::Tree(Transaction {
            preconditions,
            ops: vec![FUNCTIONAL_LEVEL.set((), level.into())],
        })
    }
}

/// Whether an operation would change the level: a wrong one has all nodes refuse each other for ever.
pub fn changes_level(op: &TreeOp) -> bool {
    let (key, level) = FUNCTIONAL_LEVEL.place(());
    op.key() == key
        && match op {
            TreeOp::CreateKey { .. } => false,
            TreeOp::DeleteKey { .. } => true,
            TreeOp::SetValue { name, .. } | TreeOp::DeleteValue { name, .. } => *name == level,
        }
}

/// The update that gives a new cluster its level.
pub fn first(level: u16) -> Update {
    FUNCTIONAL_LEVEL.update((), level.into())
}
