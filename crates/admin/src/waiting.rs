//! What a node without a quorum says that it waits for. `status` has only a sentence for that, whose
//! wording is released.

/// What a node waits for, and the remedy that a witness machine has named. Version 1 of that
/// protocol has only a sentence for a refusal.
#[must_use]
pub fn witness_remedy(waiting_for: &str) -> Option<(&str, &str)> {
    let parts = waiting_for.split_once("; the last attempt failed: ");
    parts.filter(|(_, why)| why.contains("run 'wolfpack-witness "))
}

/// Why an attempt has failed at a witness that other nodes use: one without reservations, and one with them.
pub const WITNESS_IN_USE: [&str; 2] = [
    "nodes that this node cannot reach have gone on with it",
    "another initiator holds and defends its reservation",
];

/// Whether the witness shows that other nodes run, so that a forced quorum would be a split brain.
#[must_use]
pub fn do_others_run(waiting_for: &str) -> bool {
    WITNESS_IN_USE.iter().any(|evidence| waiting_for.contains(evidence))
}

/// The command in such a remedy by which a witness machine trusts its data again.
#[must_use]
pub fn witness_trust_command(waiting_for: &str) -> Option<&str> {
    let (_, why) = witness_remedy(waiting_for)?;
    why.split('\'').find(|part| part.starts_with("wolfpack-witness trust"))
}
