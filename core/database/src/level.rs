//! The functional level, as the tree stores it.

use wolfpack_types::stored::predates_oldest_level;
use wolfpack_types::tree::{Precondition, Transaction, TreeOp, TreeValue};
use wolfpack_types::update::Update;
use wolfpack_types::version::{self, LEVEL_KEY, LEVEL_VALUE};

use crate::Database;

impl Database {
    pub fn functional_level(&self) -> u16 {
        version::level(self.content(LEVEL_KEY, LEVEL_VALUE))
    }

    /// A release before 0.4.0 could still open it, and would misread what this one writes.
    pub fn predates_oldest_level(&self) -> bool {
        self.cluster.is_some() && predates_oldest_level(self.content(LEVEL_KEY, LEVEL_VALUE))
    }

    /// Of two that ask at the same time, one is refused.
    pub fn raise_level(&self, level: u16) -> Update {
        let key = LEVEL_KEY.to_owned();
        let name = LEVEL_VALUE.to_owned();
        let unchanged = match self.content(&key, &name) {
            Some(value) => Precondition::ValueEquals { key, name, value: value.clone() },
            None => Precondition::ValueAbsent { key, name },
        };
        set(level, vec![unchanged])
    }
}

/// Whether an operation would change the level: a wrong one has all nodes refuse each other for ever.
pub fn changes_level(op: &TreeOp) -> bool {
    op.key() == LEVEL_KEY
        && match op {
            TreeOp::CreateKey { .. } => false,
            TreeOp::DeleteKey { .. } => true,
            TreeOp::SetValue { name, .. } | TreeOp::DeleteValue { name, .. } => name == LEVEL_VALUE,
        }
}

/// The update that gives a new cluster its level.
pub fn first(level: u16) -> Update {
    set(level, Vec::new())
}

fn set(level: u16, preconditions: Vec<Precondition>) -> Update {
    let key = LEVEL_KEY.to_owned();
    let name = LEVEL_VALUE.to_owned();
    let value = TreeValue::Dword(level.into());
    Update::Tree(Transaction { preconditions, ops: vec![TreeOp::SetValue { key, name, value }] })
}
