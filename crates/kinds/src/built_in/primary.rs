//! Primary: promotes the instance of another group on its node while it is online.

use wolfpack_types::policy::Policy;

use super::{BuiltIn, accept, described};
use crate::hold::Held;
use crate::schema::{Traits, TypeSchema, required};
use crate::sole::Sole;

/// Its name.
pub const NAME: &str = "primary";
/// Its property.
pub const OF: &str = "of";

pub(super) const TYPE: BuiltIn = BuiltIn {
    held: |_| Held::Yes,
    schema,
    check: |given| accept(NAME, given),
    equipment: |_| None,
    sole: Some(|given| {
        let of = |group| Sole::Unique { kind: NAME.into(), values: format!("{OF}={group}") };
        given.get(OF).map(of).into_iter().collect()
    }),
};

fn schema() -> TypeSchema {
    let of = required(OF, "The group on every node that has the replica or the promotable agent.");
    TypeSchema {
        traits: Traits { promotes: Some(OF.into()), ..Traits::default() },
        // A standby first applies all that it has received.
        policy: Policy { pending_timeout_ms: 3_600_000, ..Policy::default() },
        ..described(
            NAME,
            "Makes its node the primary of a group that runs on every node.",
            vec![of],
        )
    }
}
