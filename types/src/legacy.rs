//! Earlier releases put some facts only into sentences. This is the one place that reads those: on
//! arrival from such a node, service or log. Their wording is released, so it cannot change.

#[cfg(test)]
mod tests;

use crate::api::{ClusterStatus, ErrorKind, ErrorReply, Reason, Reply, ResourceStatus};
use crate::condition::{Concern, ConcernKind, Condition, IGNORED, NOT_ENDED};
use crate::event::{Event, EventKind};
use crate::interfaces::NetworkFault;
use crate::lack::{Lack, Lacking};
use crate::objects::{ResourceState, UNTIL_RESTART};
use crate::peer::PeerMessage;
use crate::update::{Refusal, Update};

/// The concern of a unit that a person or a tool has stopped. Functional level 4 has no kind for it.
pub const STOPPED_ON_REQUEST: &str = "it was stopped from outside the cluster, and stays stopped";
const RESTART: &str = "; it is restarted after ";
/// A refusal that lasts says by one of these what must happen before.
const LASTING: [&str; 4] = [" first", "; fix that", "' is evicted", " only while "];

/// Gives a message the form that nodes below functional level 4 can read.
pub fn lower(message: &mut PeerMessage) {
    if let PeerMessage::RequestDone { result: Err(refusal), .. } = message
        && let Refusal::State(what) = refusal
    {
        *refusal = Refusal::Busy(std::mem::take(what));
    }
    if let PeerMessage::Request { update, .. } | PeerMessage::Volatile { update, .. } = message
        && let Update::ResourceState { resource, by, state, ref why, ref condition } = *update
    {
        *update = Update::StateInWords { resource, by, state, why: join(why, condition) };
    }
}

/// Undoes [`lower`]. `is_low`: the cluster is below functional level 4.
pub fn raise(message: &mut PeerMessage, is_low: bool) {
    if let PeerMessage::RequestDone { result: Err(refusal), .. } = message
        && let Refusal::Busy(what) = refusal
        && is_low
        && lasts(what)
    {
        *refusal = Refusal::State(std::mem::take(what));
    }
    if let PeerMessage::Request { update, .. } | PeerMessage::Volatile { update, .. } = message
        && let Update::StateInWords { resource, by, state, ref why } = *update
    {
        let (why, condition) = split(state, why);
        *update = Update::ResourceState { resource, by, state, why: why.into(), condition };
    }
}

fn join(why: &str, condition: &Condition) -> String {
    // An application may have printed the phrase.
    let words = condition.in_words(why).replace(RESTART, &RESTART.replace(';', ","));
    match condition.restart_ms {
        Some(ms) => format!("{words}{RESTART}{ms} ms"),
        None => words,
    }
}

fn split(state: ResourceState, words: &str) -> (&str, Condition) {
    let restart = words.rsplit_once(RESTART).and_then(|(why, after)| {
        let (number, unit) = after.split_once(' ')?;
        let factor = [("s", 1000), ("ms", 1)].into_iter().find(|(name, _)| *name == unit)?.1;
        Some((why, number.parse::<u64>().ok()?.saturating_mul(factor)))
    });
    let plain = Condition::default();
    match state {
        ResourceState::Failed if let Some(why) = words.strip_prefix(NOT_ENDED) => {
            (why, Condition { not_ended: true, ..plain })
        }
        ResourceState::Failed if let Some((why, ms)) = restart => {
            (why, Condition { restart_ms: Some(ms), ..plain })
        }
        ResourceState::Online if let Some(why) = words.strip_prefix(IGNORED) => {
            (why, Condition { ignored: true, ..plain })
        }
        ResourceState::Online => ("", Condition { concerns: concerns(words), ..plain }),
        _ => (words, plain),
    }
}

/// Those in the reason of a resource that runs.
#[must_use]
pub fn concerns(words: &str) -> Vec<Concern> {
    let end = words.find(UNTIL_RESTART).map_or(0, |at| at + UNTIL_RESTART.len());
    let (outdated, rest) = (&words[..end], words[end..].trim_start_matches("; "));
    let kind = match () {
        () if rest.starts_with("its check ") => ConcernKind::Check,
        () if rest.contains("replaced or deleted") => ConcernKind::Program,
        () if rest.starts_with("the file system at ") => ConcernKind::Space,
        () if rest == crate::disks::DISK_IS_SILENT => ConcernKind::CutOff,
        () => ConcernKind::Other,
    };
    let text = |part: &str| (!part.is_empty()).then(|| part.to_owned());
    [ConcernKind::Properties.of(text(outdated)), kind.of(text(rest))].concat()
}

#[must_use]
pub fn is_requested_stop(concern: &Concern) -> bool {
    concern.what == STOPPED_ON_REQUEST
}

fn lasts(what: &str) -> bool {
    LASTING.iter().any(|words| what.contains(words))
}

/// Adds the values that a reply of an earlier release lacks.
pub fn complete(reply: &mut Reply) {
    match reply {
        Reply::Cluster(status) => complete_status(status),
        Reply::Resources { resources } => resources.iter_mut().for_each(complete_resource),
        Reply::Event(stamped) => complete_event(&mut stamped.event),
        Reply::Error(refusal) => complete_refusal(refusal),
        Reply::Mistakes { mistakes } => {
            mistakes.iter_mut().for_each(|mistake| complete_refusal(&mut mistake.error))
        }
        _ => {}
    }
}

fn complete_refusal(refusal: &mut ErrorReply) {
    let what = &refusal.what;
    refusal.reason = refusal.reason.or_else(|| match refusal.kind {
        ErrorKind::Busy if what.starts_with("nothing was changed: ") => Some(Reason::Changed),
        ErrorKind::Busy if lasts(what) => Some(Reason::State),
        ErrorKind::Busy | ErrorKind::NoQuorum => Some(Reason::Later),
        ErrorKind::Invalid => what.contains(" has the right '").then_some(Reason::Forbidden),
        _ => None,
    });
}

fn complete_event(Event { kind, text, .. }: &mut Event) {
    match kind {
        EventKind::GroupOwner { first, because, .. } if because.is_empty() => {
            *because = text.split_once(" because ").unwrap_or_default().1.into();
            *first = because == "it was created there";
        }
        EventKind::ResourceState { name, entered: entered @ None, .. } => {
            *entered = Some(text.starts_with(&format!("resource '{name}' is ")));
        }
        _ => {}
    }
}

fn complete_resource(resource: &mut ResourceStatus) {
    if resource.state == ResourceState::Online && resource.concerns.is_empty() {
        resource.concerns = concerns(&resource.why);
    }
}

fn complete_status(status: &mut ClusterStatus) {
    status.resources.iter_mut().for_each(complete_resource);
    if status.lacks.is_empty() {
        status.lacks =
            status.unready.iter().filter_map(|line| lack(line, &status.resources)).collect();
    }
}

fn lack(line: &str, resources: &[ResourceStatus]) -> Option<Lack> {
    let quoted = |text: &str, index: usize| text.split('\'').nth(2 * index + 1).map(str::to_owned);
    if let Some(rest) = line.strip_prefix("address ") {
        let (resource, network, node) = (quoted(rest, 0)?, quoted(rest, 1)?, quoted(rest, 2)?);
        let group = resources.iter().find(|r| r.name == resource)?.group.clone();
        let address = rest.split_once(' ')?.0.into();
        let why = rest.split_once(&format!("on node '{node}' "))?.1.into();
        return Some(Lack { node, group, of: Lacking::Subnet { resource, address, network, why } });
    }
    let (cause, effect) = line.rsplit_once(": group ")?;
    let name = quoted(cause, cause.matches('\'').count().saturating_sub(1) / 2).unwrap_or_default();
    let faults = [NetworkFault::NoCarrier, NetworkFault::Isolated, NetworkFault::Unanswered];
    let fault = faults.into_iter().find(|fault| cause.ends_with(&fault.lacks(&name)));
    let of = match (cause.split_once("' does not have "), fault) {
        (_, Some(fault)) => {
            Lacking::Network { network: name, fault, runs: !effect.ends_with(" there") }
        }
        (Some((_, thing)), _) if thing.starts_with("disk '") => Lacking::Disk { disk: name },
        (Some((_, thing)), _) => Lacking::Equipment { thing: thing.into() },
        (None, _) => Lacking::Start { resource: name },
    };
    Some(Lack { node: quoted(cause, 0)?, group: quoted(effect, 0)?, of })
}

/// Whether a group has failed for this resource. Its row keeps only the sentence.
#[must_use]
pub fn blames(failed: &str, resource: &str) -> bool {
    failed.starts_with(&format!("resource '{resource}' failed "))
}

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
