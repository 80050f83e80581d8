//! `quorum explain`: describes the vote arithmetic, which further failures the cluster can survive,
//! and which nodes it is waiting for. One sentence per line.

use std::collections::BTreeSet;

use wolfpack_types::pair::OwnerLoss;
use wolfpack_types::{NodeId, VoteTable};

use super::Facts;

/// So many pairs of losses are named.
const PAIRS_SHOWN: usize = 8;

/// What may be lost: a member, or the witness.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Voter {
    Node(NodeId),
    Witness,
}

/// The explanation.
pub(crate) fn lines(facts: &Facts<'_>) -> Vec<String> {
    let table = facts.view.map_or(facts.votes, |v| &v.votes);
    let dynamic = if facts.dynamic { ", with dynamic votes" } else { "" };
    let mut lines = vec![
        format!("The quorum type is '{}'{dynamic}.", facts.quorum),
        format!("Votes: {}. More than half is needed: {}.", listed(facts, table), half(table)),
    ];
    if facts.dynamic && table.witness == 0 && facts.witness.is_some() {
        lines.push(
            "The witness has no vote now: the number of node votes is odd, or the witness has \
             failed."
                .into(),
        );
    }
    lines.extend(facts.pair.map(|pair| format!("Without a witness, {pair}.")));
    match facts.living_view() {
        Some(_) => present(facts, table, &mut lines),
        None => absent(facts, table, &mut lines),
    }
    lines.extend(facts.witness.map(|place| seal(facts, place)));
    lines
}

/// Who can read and change the witness.
fn seal(facts: &Facts<'_>, place: &str) -> String {
    if facts.witness_sealed {
        return "The witness is sealed: only nodes of this cluster can read and change it.".into();
    }
    format!(
        "The witness is not sealed: any machine that can write to {place} can change this cluster. To seal it, \
         choose another disk or share: 'wolfpack quorum set --witness PLACE'."
    )
}

fn half(table: &VoteTable) -> u32 {
    table.total() / 2 + 1
}

fn listed(facts: &Facts<'_>, table: &VoteTable) -> String {
    let nodes = table.nodes.iter().map(|(&n, v)| format!("'{}' {v}", facts.name(n)));
    let witness = facts.witness.map(|_| format!("the witness {}", table.witness));
    let all: Vec<String> = nodes.chain(witness).collect();
    format!("{}, {} in all", all.join(", "), table.total())
}

fn name(facts: &Facts<'_>, voter: Voter) -> String {
    match voter {
        Voter::Node(n) => format!("'{}'", facts.name(n)),
        Voter::Witness => "the witness".into(),
    }
}

/// Whether the quorum stands without these.
fn stands(facts: &Facts<'_>, table: &VoteTable, lost: &[Voter]) -> bool {
    let mut rest = facts.members();
    rest.retain(|&n| !lost.contains(&Voter::Node(n)));
    let witness = facts.reach_witness(rest.iter().copied()) && !lost.contains(&Voter::Witness);
    let takes_over = facts.pair.is_some_and(|pair| pair.applies != OwnerLoss::Wait);
    takes_over && !rest.is_empty() || table.exceeds_half(rest, witness)
}

pub(super) fn survives(facts: &Facts<'_>, nodes: &[NodeId]) -> bool {
    let lost =
        Vec::from_iter(facts.members().into_iter().filter(|n| nodes.contains(n)).map(Voter::Node));
    lost.is_empty() || facts.living_view().is_none_or(|view| stands(facts, &view.votes, &lost))
}

/// Who is there and has a vote.
fn voters(facts: &Facts<'_>, table: &VoteTable) -> Vec<Voter> {
    let mut voters: Vec<Voter> = facts.members().into_iter().map(Voter::Node).collect();
    if facts.witness_ok && table.witness > 0 {
        voters.push(Voter::Witness);
    }
    voters
}

/// Those whose loss alone would end the quorum, as the API names them.
pub(super) fn critical(facts: &Facts<'_>) -> Vec<String> {
    let Some(view) = facts.living_view() else { return Vec::new() };
    let fatal = voters(facts, &view.votes).into_iter();
    let fatal = fatal.filter(|&voter| !stands(facts, &view.votes, &[voter]));
    fatal
        .map(|voter| match voter {
            Voter::Node(n) => facts.name(n),
            Voter::Witness => "(witness)".into(),
        })
        .collect()
}

/// Whose way to the witness is broken, and what follows from that: what only the next failure would show.
pub(super) fn unready(facts: &Facts<'_>) -> Option<String> {
    let view = facts.living_view()?;
    let cut: Vec<NodeId> = facts.without_witness.iter().copied().collect();
    let listed = |nodes: &[NodeId], and: &str| {
        let names: Vec<String> = nodes.iter().map(|&n| name(facts, Voter::Node(n))).collect();
        names.join(and)
    };
    let (noun, verb) = if cut.len() == 1 { ("Node", "does") } else { ("Nodes", "do") };
    let whole = Facts { without_witness: &BTreeSet::new(), ..*facts };
    let needed = |&n: &NodeId| {
        let lost = [Voter::Node(n)];
        !stands(facts, &view.votes, &lost) && stands(&whole, &view.votes, &lost)
    };
    let needed: Vec<NodeId> = facts.members().into_iter().filter(needed).collect();
    let then = if needed.is_empty() {
        String::new()
    } else {
        format!(": if {} fails, everything stops", listed(&needed, " or "))
    };
    let cut = (!cut.is_empty()).then(|| listed(&cut, " and "))?;
    Some(format!("{noun} {cut} {verb} not reach the witness{then}."))
}

/// Who cannot use the witness's vote yet.
pub(super) fn new_at_witness(facts: &Facts<'_>) -> Option<String> {
    let names: Vec<String> =
        facts.new_at_witness.iter().map(|&n| name(facts, Voter::Node(n))).collect();
    (!names.is_empty()).then(|| {
        format!(
            "The witness does not count for {} yet: a node gets its vote register_lease_ms after it \
             has connected.",
            names.join(" and ")
        )
    })
}

fn present(facts: &Facts<'_>, table: &VoteTable, lines: &mut Vec<String>) {
    let members = facts.members();
    let have = table.sum(members.iter().copied(), facts.witness_ok);
    let names: Vec<String> = members.iter().map(|&n| name(facts, Voter::Node(n))).collect();
    let witness = match (facts.witness, facts.witness_ok) {
        (None, _) => "",
        (Some(_), true) => " and the witness",
        (Some(_), false) => "; the witness does not answer",
    };
    lines.push(format!("Present: {}{witness}, with {have} votes.", names.join(", ")));
    lines.extend(unready(facts));
    lines.extend(new_at_witness(facts));
    let voters = voters(facts, table);
    for &voter in &voters {
        let holds = stands(facts, table, &[voter]);
        let then = if holds { "the quorum holds" } else { "the quorum is lost" };
        lines.push(format!("Without {}: {then}.", name(facts, voter)));
    }
    let mut fatal = Vec::new();
    let mut pairs = 0_usize;
    for (i, &a) in voters.iter().enumerate() {
        for &b in voters.iter().skip(i + 1) {
            let alone = stands(facts, table, &[a]) && stands(facts, table, &[b]);
            pairs += usize::from(alone);
            if alone && !stands(facts, table, &[a, b]) {
                fatal.push(format!("{} with {}", name(facts, a), name(facts, b)));
            }
        }
    }
    if pairs == 0 {
        return;
    }
    lines.push(if fatal.is_empty() {
        "Any two of those that may fail alone may also fail together.".into()
    } else if fatal.len() == pairs {
        "No two of them may fail together.".into()
    } else {
        let more = fatal.len().saturating_sub(PAIRS_SHOWN);
        let shown = fatal.iter().take(PAIRS_SHOWN).cloned().collect::<Vec<_>>().join("; ");
        let more = if more > 0 { format!("; and {more} more pairs") } else { String::new() };
        format!("These may not fail together: {shown}{more}.")
    });
    if facts.dynamic {
        lines.push(
            "More may fail one after the other: lost nodes lose their votes when their leases have \
             expired."
                .into(),
        );
    }
}

fn absent(facts: &Facts<'_>, table: &VoteTable, lines: &mut Vec<String>) {
    let waits = facts.waiting_for.unwrap_or("enough votes");
    lines.push(format!("This node has no quorum and runs nothing; it is waiting for {waits}."));
    let heard: BTreeSet<NodeId> =
        facts.heard.keys().copied().chain([facts.me.node]).filter(|&n| alive(facts, n)).collect();
    let witness = facts.reach_witness([facts.me.node]);
    let have = table.sum(heard.iter().copied(), witness);
    lines.push(format!("Votes of this node and the nodes that it can reach: {have}."));
    if facts.witness.is_some() && !witness && have + u32::from(table.witness) >= half(table) {
        lines.push("It cannot use the witness, whose return is enough.".into());
    }
    let missing: Vec<NodeId> =
        table.nodes.keys().copied().filter(|n| !heard.contains(n) && table.of(*n) > 0).collect();
    let enough: Vec<String> = missing
        .iter()
        .filter(|&&n| have + table.of(n) >= half(table))
        .map(|&n| name(facts, Voter::Node(n)))
        .collect();
    let all: Vec<String> = missing.iter().map(|&n| name(facts, Voter::Node(n))).collect();
    if have >= half(table) || all.is_empty() {
        lines.push("It keeps trying.".into());
        return;
    }
    lines.push(if enough.is_empty() {
        format!("Several of these must come back: {}.", all.join(", "))
    } else {
        format!("The return of one of these is enough: {}.", enough.join(", "))
    });
    if wolfpack_admin::waiting::do_others_run(waits) {
        lines.push("The witness shows that other nodes have gone on without this one.".into());
        return;
    }
    let dead: Vec<String> = missing.iter().map(|&n| facts.name(n)).collect();
    lines.push(format!(
        "If you are certain that all of them are switched off, 'wolfpack quorum force --dead {}' \
         continues without them. If one of them is running, two nodes may run the same groups, and \
         changes made there are lost.",
        dead.join(" ")
    ));
}

pub(super) fn alive(facts: &Facts<'_>, node: NodeId) -> bool {
    use wolfpack_types::heartbeat::Reach;
    node == facts.me.node || matches!(facts.reach.get(&node), Some(Reach::Up | Reach::Suspected))
}
