//! Quorum status, as numbers and text: the voters, which of them are present, and which further
//! failures the cluster can survive.

use std::collections::BTreeSet;

use wolfpack_admin::api::QuorumStatus;
use wolfpack_types::NodeId;

use super::Facts;

/// The quorum as this node sees it.
pub(crate) fn status(facts: &Facts<'_>) -> QuorumStatus {
    let table = facts.view.map_or(facts.votes, |v| &v.votes);
    let members = facts.members();
    // A node that is cut off still has its last view.
    let present =
        |&node: &NodeId| facts.living_view().is_some() || super::explain::alive(facts, node);
    let have = table.sum(members.iter().copied().filter(present), witness_counts(facts));
    let votes = table.nodes.iter().map(|(&n, &v)| (facts.name(n), v)).collect();
    QuorumStatus {
        kind: Some(facts.quorum),
        witness: facts.witness.map(Into::into),
        exclusion: facts.witness.map(|_| facts.exclusion.name().into()),
        votes,
        witness_votes: table.witness,
        have,
        total: table.total(),
        witness_fails: facts.witness.is_some() && !facts.witness_ok,
        witness_slow: facts.witness_slow,
        // The service knows these two, and fills them in.
        witness_full: false,
        witness_on: None,
        without_witness: facts.without_witness.iter().map(|&n| facts.name(n)).collect(),
        witness_sealed: facts.witness.map(|_| facts.witness_sealed),
        has_quorum: facts.living_view().is_some(),
        critical: super::explain::critical(facts),
        pair: facts.pair.cloned(),
        explanation: explain(facts, &members),
    }
}

/// Whether the vote of the witness is there: it is mostly asked for only when nodes fail.
fn witness_counts(facts: &Facts<'_>) -> bool {
    let serves = !facts.members().is_subset(facts.new_at_witness);
    let answers = facts.witness.is_some() && facts.witness_ok && serves;
    facts.living_view().is_some_and(|view| view.witness_in || answers && view.votes.witness > 0)
}

fn explain(facts: &Facts<'_>, members: &BTreeSet<NodeId>) -> String {
    let table = facts.view.map_or(facts.votes, |v| &v.votes);
    let total = table.total();
    let need = total / 2 + 1;
    let voters = table.nodes.values().filter(|&&v| v > 0).count();
    let mut text = format!(
        "There {} {total} {}: {}{}. More than half is {need}. ",
        if total == 1 { "is" } else { "are" },
        if total == 1 { "vote" } else { "votes" },
        match voters {
            0 => "none of the nodes".into(),
            1 => "one node".into(),
            n => format!("{n} nodes"),
        },
        if table.witness > 0 { " and the witness disk" } else { "" },
    );
    if facts.living_view().is_none() {
        let waits = facts.waiting_for.unwrap_or("enough votes");
        text += &format!("This node has no quorum and runs nothing; it is waiting for {waits}.");
        return text;
    }
    let witness = witness_counts(facts);
    let have = table.sum(members.iter().copied(), witness);
    let names: Vec<_> = members.iter().map(|&n| format!("'{}'", facts.name(n))).collect();
    text += &format!(
        "Present {} {}{}, with {have}. ",
        if names.len() + usize::from(witness) == 1 { "is" } else { "are" },
        names.join(", "),
        if witness { " and the witness disk" } else { "" },
    );
    if facts.witness.is_some() && !facts.witness_ok {
        text += "The witness does not answer. ";
    }
    text += &losses(facts, members);
    for sentence in
        super::explain::unready(facts).into_iter().chain(super::explain::new_at_witness(facts))
    {
        text += &format!(" {sentence}");
    }
    text
}

/// What may be lost next, one at a time.
fn losses(facts: &Facts<'_>, members: &BTreeSet<NodeId>) -> String {
    if let Some(pair) = facts.pair
        && members.len() == 2
    {
        return format!("Without a witness, {pair}.");
    }
    let table = facts.view.map_or(facts.votes, |v| &v.votes);
    let has_witness = table.witness > 0 && facts.witness_ok;
    let without = |gone: NodeId| members.iter().copied().filter(move |&n| n != gone);
    let (may, may_not): (Vec<NodeId>, Vec<NodeId>) = members.iter().partition(|&&n| {
        let witness = has_witness && facts.reach_witness(without(n));
        members.len() > 1 && table.exceeds_half(without(n), witness)
    });
    let mut parts = Vec::new();
    if may_not.is_empty() {
        parts.push("Any one node may fail".to_owned());
    } else {
        if !may.is_empty() {
            parts.push(format!("{} may fail", listed(facts, &may)));
        }
        parts.push(format!(
            "with the loss of {} the quorum is lost",
            listed(facts, &may_not).replace(" and ", " or ")
        ));
    }
    if has_witness {
        let holds = table.exceeds_half(members.iter().copied(), false);
        parts.push(if holds {
            "the witness disk may fail instead, but not in addition".to_owned()
        } else {
            "with the loss of the witness disk the quorum is lost".to_owned()
        });
    }
    let mut text = parts.join("; ");
    if let Some(first) = text.get(..1).map(str::to_uppercase) {
        text.replace_range(..1, &first);
    }
    text.push('.');
    text
}

fn listed(facts: &Facts<'_>, nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|&n| format!("'{}'", facts.name(n))).collect();
    names.join(" and ")
}
