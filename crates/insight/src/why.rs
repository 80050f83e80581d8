//! Explains in plain sentences how an object reached its state, starting from the first symptom.
//!
//! Each answer is a causal chain from the event log, without the protocol stages, plus facts from
//! the database: why this node was chosen over the others, and which failures still count.

use serde::Serialize;
use wolfpack_admin::api::{
    ClusterStatus, ErrorKind, GroupStatus, NodeState, NodeStatus, Reply, Request, ResourceStatus,
};
use wolfpack_client::ClientError;
use wolfpack_types::event::{EventId, EventKind, Severity, StampedEvent};
use wolfpack_types::objects::{GroupState, Policy, ResourceState, Wanted};

use crate::source::{self, refusal};
use crate::story::{Story, matters};
use crate::verdict::{Judge, dated};
use crate::{Service, clean, clock};

/// How long before a node was found to be down its last words are looked for.
const LAST_WORDS_US: u64 = 60_000_000;

/// What is asked about.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subject {
    Group(String),
    Resource(String),
    Node(String),
    Quorum,
}

/// An answer: what is so, the steps that led there, and what else matters.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Answer {
    pub what: String,
    pub parts: Vec<Part>,
    pub notes: Vec<String>,
}

impl Answer {
    /// Adds a part without the steps that an earlier part shows.
    fn add(&mut self, mut part: Part) {
        let shown = || self.parts.iter().flat_map(|earlier| &earlier.steps);
        part.steps.retain(|step| shown().all(|earlier| earlier.id != step.id));
        if !part.steps.is_empty() {
            self.parts.push(part);
        }
    }
}

/// Steps under a heading.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Part {
    pub what: String,
    pub steps: Vec<StampedEvent>,
    /// What led to the first step is in the log of another node alone.
    #[serde(rename = "beginning_missing")]
    pub torn: bool,
}

/// What is known of a moment.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    pub story: &'a Story,
    /// None: a moment of the past, of which only the events tell.
    pub status: Option<&'a ClusterStatus>,
    /// The moment, in microseconds since 1970.
    pub at_us: u64,
}

/// Asks a service why something is as it is, or was at a time. `now_us`: see [`clock::now_us`].
///
/// # Errors
/// There is no such thing, or the service does not answer.
pub fn why(
    service: &Service,
    subject: &Subject,
    at_us: Option<u64>,
    now_us: u64,
) -> Result<Answer, ClientError> {
    let status = service.status()?;
    let story = source::story(service)?;
    let (story, known) = match at_us {
        Some(at) => (story.until(at), None),
        None => (story, Some(&status)),
    };
    // The service knows better than the log whether there is such a thing; only the log knows deleted ones.
    let exists = |question: Request, about: &dyn Fn(&StampedEvent) -> bool| {
        let logged = || story.last(about).is_some();
        match service.ask(&question) {
            Err(e) if at_us.is_none() || !logged() => Err(e),
            _ => Ok(()),
        }
    };
    match subject {
        Subject::Group(name) => {
            let question = Request::GroupStatus { group: Some(name.clone()) };
            exists(question, &|e| e.about.group.as_ref() == Some(name))?;
        }
        Subject::Resource(name) => {
            let question = Request::ResourceStatus { resource: Some(name.clone()) };
            exists(question, &|e| e.about.resource.as_ref() == Some(name))?;
        }
        Subject::Node(name) if !status.nodes.iter().any(|n| n.name == *name) => {
            let names: Vec<&str> = status.nodes.iter().map(|n| n.name.as_str()).collect();
            let what = format!("node '{name}' does not exist; existing: {}", names.join(", "));
            return Err(refusal(ErrorKind::Unknown, what, ""));
        }
        Subject::Node(_) | Subject::Quorum => {}
    }
    let scene = Scene { story: &story, status: known, at_us: at_us.unwrap_or(now_us) };
    let mut answer = scene.explain(subject);
    if *subject == Subject::Quorum
        && at_us.is_none()
        && let Reply::Explanation(told) = service.ask(&Request::QuorumExplain)?
    {
        answer.notes.extend(told.lines);
    }
    Ok(answer)
}

impl<'a> Scene<'a> {
    /// Why something is, or was, as it is.
    #[must_use]
    pub fn explain(&self, subject: &Subject) -> Answer {
        if let Some(answer) = self.unknown(subject) {
            return answer;
        }
        match subject {
            Subject::Group(name) => self.group(name),
            Subject::Resource(name) => self.resource(name),
            Subject::Node(name) => self.node(name),
            Subject::Quorum => self.quorum(),
        }
    }

    /// A node without quorum can only say how it lost that.
    fn unknown(&self, subject: &Subject) -> Option<Answer> {
        let s = self.status?;
        let (kind, name, why) = match subject {
            Subject::Group(name) => {
                ("group", name, &s.groups.iter().find(|g| g.name == *name)?.unknown)
            }
            Subject::Resource(name) => {
                ("resource", name, &s.resources.iter().find(|r| r.name == *name)?.unknown)
            }
            Subject::Node(name) => {
                ("node", name, &s.nodes.iter().find(|n| n.name == *name)?.unknown)
            }
            Subject::Quorum => return None,
        };
        let what = format!("The state of {kind} '{name}' is unknown: {}.", why.as_ref()?);
        let note =
            "Other nodes may have the quorum, and serve. Ask them before you force a quorum here.";
        Some(Answer { what, notes: vec![note.into()], ..self.quorum() })
    }

    fn ago(&self, e: &StampedEvent) -> String {
        let ago = clock::span(self.at_us.saturating_sub(e.wall_us));
        format!("since {} ({ago})", clock::at(e.wall_us, self.at_us))
    }

    /// The steps to an event that a person wants to hear, and its beginning in any case.
    fn steps(&self, what: impl Into<String>, id: EventId) -> Part {
        let chain = self.story.chain(id);
        let links = chain.links;
        let torn = chain.missing.is_some();
        let last = links.len().saturating_sub(1);
        let told = |&(i, e): &(usize, &StampedEvent)| (i == 0 && !torn) || i == last || matters(e);
        let steps = links.into_iter().enumerate().filter(told).map(|(_, e)| e.clone()).collect();
        Part { what: what.into(), steps, torn }
    }

    fn group(&self, name: &str) -> Answer {
        let about = |e: &StampedEvent| e.about.group.as_deref() == Some(name);
        let last =
            |wanted: fn(&EventKind) -> bool| self.story.last(|e| about(e) && wanted(&e.event.kind));
        let owner = last(|k| matches!(k, EventKind::GroupOwner { .. }));
        let state = last(|k| matches!(k, EventKind::GroupState { .. }));
        let group = self.status.and_then(|s| s.groups.iter().find(|g| g.name == name));
        // The log may not have heard yet what the database knows.
        let owner = owner.filter(|e| {
            group.is_none_or(|g| {
                g.owner.is_none() && g.instances.is_empty()
                    || g.owner.as_ref() == e.about.nodes.first()
            })
        });
        let state = state.filter(|e| group.is_none_or(|g| said_state(e) == g.state.to_string()));
        let (is, on) = match group {
            Some(g) => (g.state.to_string(), crate::instances::place(g)),
            None => (
                state.map_or_else(|| "in an unknown state".into(), said_state),
                owner.and_then(|e| e.about.nodes.first().cloned()),
            ),
        };
        let on = on.map_or_else(|| "on no node".into(), |node| format!("on node {node}"));
        let since = state.map_or_else(String::new, |e| format!(", {}", self.ago(e)));
        let mut answer =
            Answer { what: format!("Group '{name}' is {is} {on}{since}."), ..Answer::default() };
        // What failed since it has this owner is why it does not run.
        let well = group.is_none_or(|g| g.state == GroupState::Online);
        let failure = self.story.last(|e| {
            about(e)
                && e.event.severity > Severity::Info
                && owner.is_none_or(|o| e.wall_us >= o.wall_us)
        });
        if let Some(e) = failure
            && !well
        {
            answer.parts.push(self.steps("What failed:", e.id));
        }
        let part =
            state.map(|e| self.steps(format!("Events that led to this state ({is}):"), e.id));
        let told = |o: &&StampedEvent| {
            part.iter().flat_map(|p| &p.steps).any(|e| e.event.text == o.event.text)
        };
        if let Some(owner) = owner.filter(|o| !told(o)) {
            answer.parts.push(self.steps("Why it is on this node:", owner.id));
        }
        if let Some(part) = part {
            answer.add(part);
        }
        if let (Some(g), Some(s)) = (group, self.status) {
            answer.notes = group_notes(g, s, self.at_us);
        }
        answer
    }

    fn resource(&self, name: &str) -> Answer {
        let about = |e: &StampedEvent| e.about.resource.as_deref() == Some(name);
        let state = self.story.last(|e| {
            about(e) && matches!(e.event.kind, EventKind::ResourceState { entered: Some(true), .. })
        });
        let resource = self.status.and_then(|s| s.resources.iter().find(|r| r.name == name));
        let state = state.filter(|e| resource.is_none_or(|r| said_state(e) == r.state.to_string()));
        let is = match resource {
            Some(r) => {
                let on = r.node.as_ref().map(|node| format!(" on node {node}"));
                format!("{}{}", r.state, on.unwrap_or_default())
            }
            None => state.map_or_else(|| "in an unknown state".into(), said_state),
        };
        let since = state.map_or_else(String::new, |e| format!(", {}", self.ago(e)));
        let mut answer =
            Answer { what: format!("Resource '{name}' is {is}{since}."), ..Answer::default() };
        if let Some(state) = state {
            answer.parts.push(self.steps("Events that led to this state:", state.id));
        }
        let failure = self.story.last(|e| about(e) && e.event.severity > Severity::Info);
        if let Some(failure) = failure {
            let heading = format!("Its last failure, {}:", self.ago(failure));
            answer.add(self.steps(heading, failure.id));
        }
        if let (Some(r), Some(s)) = (resource, self.status) {
            answer.notes = resource_notes(r, s);
        }
        answer.notes.extend(self.restarts(name));
        answer
    }

    /// Restarts that still count, by the events of the owner.
    fn restarts(&self, name: &str) -> Option<String> {
        let resource = self.status.and_then(|s| s.resources.iter().find(|r| r.name == name));
        let set = |key: &str| resource.and_then(|r| r.policy.get(key)?.parse::<u64>().ok());
        let default = Policy::default();
        let period_ms = u64::from(default.restart_period_ms);
        let threshold = u64::from(default.restart_threshold);
        let period_ms = set("restart_period_ms").unwrap_or(period_ms);
        let period_us = period_ms.saturating_mul(1000);
        let threshold = set("restart_threshold").unwrap_or(threshold);
        let counts = |e: &&StampedEvent| {
            e.about.resource.as_deref() == Some(name)
                && matches!(e.event.kind, EventKind::ResourceRestart { .. })
                && e.wall_us.saturating_add(period_us) > self.at_us
        };
        let restarts: Vec<&StampedEvent> = self.story.events().iter().filter(counts).collect();
        let first = restarts.first()?;
        let expires = clock::at(first.wall_us.saturating_add(period_us), self.at_us);
        Some(format!(
            "It was restarted {} within {}; the limit before its group moves is {threshold}. The \
             oldest restart stops counting at {expires}.",
            times(restarts.len()),
            clock::span(period_us)
        ))
    }

    fn node(&self, name: &str) -> Answer {
        let state = self.story.last(|e| {
            matches!(e.event.kind, EventKind::NodeState { .. })
                && e.about.nodes.first().is_some_and(|n| n == name)
        });
        let node = self.status.and_then(|s| s.nodes.iter().find(|n| n.name == name));
        let state = state.filter(|e| {
            node.is_none_or(
                |n| matches!(e.event.kind, EventKind::NodeState { state, .. } if state == n.state),
            )
        });
        let is = node.map_or_else(
            || state.map_or_else(|| "in an unknown state".into(), said_state),
            |n| format!("{:?}", n.state).to_lowercase(),
        );
        let since = state.map_or_else(String::new, |e| format!(", {}", self.ago(e)));
        let mut answer =
            Answer { what: format!("Node '{name}' is {is}{since}."), ..Answer::default() };
        let avoided =
            node.filter(|n| n.state != NodeState::Evicted).and_then(crate::problems::avoided);
        answer.notes.extend(avoided.map(|p| format!("The {}; {}.", p.what, p.advice)));
        let joining = self.status.and_then(|s| s.joining.iter().find(|j| j.node == name));
        answer.notes.extend(joining.map(|j| format!("It waits for {}.", j.waiting_for)));
        if let Some(mismatch) = node.and_then(|n| n.mismatch) {
            answer.notes.push(format!("It {}: {}.", mismatch.what(), mismatch.advice()));
            return answer;
        }
        let Some(state) = state else { return answer };
        answer.parts.push(self.steps("Reported by other nodes:", state.id));
        if is == "down" {
            let (last, note) = self.last_words(name, state.wall_us);
            if !last.is_empty() {
                let what = "Its own last events:".into();
                let steps = last.into_iter().cloned().collect();
                answer.parts.push(Part { what, steps, torn: false });
            }
            answer.notes.push(note.into());
        }
        answer.notes.extend(node.and_then(|n| node_note(n, self.status)));
        answer
    }

    /// What a node that is down said before, and what that means.
    fn last_words(&self, name: &str, down_us: u64) -> (Vec<&'a StampedEvent>, &'static str) {
        let own = |e: &&StampedEvent| {
            e.node == name && e.wall_us <= down_us && e.wall_us + LAST_WORDS_US >= down_us
        };
        let mut words: Vec<&StampedEvent> = self.story.events().iter().filter(own).collect();
        // What a former instance said has not ended this one.
        let started =
            words.iter().rposition(|e| matches!(e.event.kind, EventKind::ServiceStarted { .. }));
        words.drain(..started.unwrap_or(0));
        let left = words.iter().any(|e| matches!(e.event.kind, EventKind::ServiceStopping { .. }));
        let trouble: Vec<&StampedEvent> = words
            .into_iter()
            .filter(|e| match e.event.kind {
                EventKind::ServiceStopping { .. } => true,
                // Said at every start of such a machine, however well it goes.
                EventKind::NotRealtime { .. } => false,
                _ => e.event.severity > Severity::Info,
            })
            .collect();
        let note = if left {
            "Its service was stopped on purpose: run 'systemctl start wolfpackd' there to start it."
        } else if trouble.is_empty() {
            "It reported no problem before. Possible causes: a power cut, a crash or freeze of the \
             machine, or the loss of all its networks. Check its console."
        } else {
            "It reported problems before contact was lost: check these first."
        };
        (trouble, note)
    }

    fn quorum(&self) -> Answer {
        let change = self.story.last(|e| {
            matches!(e.event.kind, EventKind::ViewInstalled { .. } | EventKind::QuorumLost)
        });
        let lost = |e: &StampedEvent| matches!(e.event.kind, EventKind::QuorumLost);
        let has = self.status.map_or_else(|| !change.is_none_or(lost), |s| s.quorum.has_quorum);
        let since = change.map_or_else(String::new, |e| format!(", {}", self.ago(e)));
        let is = if has { "The cluster has quorum" } else { "This node has no quorum" };
        let mut answer = Answer { what: format!("{is}{since}."), ..Answer::default() };
        if let Some(change) = change {
            answer.parts.push(self.steps("Last change:", change.id));
        }
        answer
    }
}

fn said_state(e: &StampedEvent) -> String {
    match &e.event.kind {
        EventKind::GroupState { state, .. } => clean(state),
        EventKind::ResourceState { state, .. } => state.to_string(),
        EventKind::NodeState { state, .. } => format!("{state:?}").to_lowercase(),
        _ => String::new(),
    }
}

fn times(count: usize) -> String {
    match count {
        1 => "once".into(),
        2 => "twice".into(),
        n => format!("{n} times"),
    }
}

fn group_notes(g: &GroupStatus, s: &ClusterStatus, now_us: u64) -> Vec<String> {
    let mut notes = Vec::new();
    if g.wanted == Wanted::Offline {
        let name = &g.name;
        notes.push(format!(
            "An administrator took it offline: 'wolfpack group start {name}' starts it."
        ));
    }
    if g.failed.is_some() || g.state == GroupState::Failed {
        notes.push(format!(
            "{}'wolfpack group start {}' tries now.",
            g.failed.as_ref().map_or_else(String::new, |_| format!(
                "It stays failed; {}. ",
                crate::problems::next_attempt(g)
            )),
            g.name
        ));
    }
    let troubled = g.instances.iter().filter(|i| !i.why.is_empty());
    notes.extend(troubled.map(|i| format!("On node {} it is {}: {}.", i.node, i.state, i.why)));
    for needed in s.groups.iter().filter(|other| g.needs.contains(&other.name)) {
        let place = crate::instances::place(needed).unwrap_or_default();
        notes.push(format!("It needs group '{}' on its node, which is on {place}.", needed.name));
    }
    if let Some(owner) = g.owner.as_ref()
        && !g.decision.because.is_empty()
    {
        notes.push(format!("Node {owner} was chosen because {}.", g.decision.because));
        let rejected = g.decision.rejected.iter();
        notes.extend(rejected.map(|(node, why)| format!("  Not {node}: {why}.")));
    }
    for mirror in
        s.mirrors.iter().filter(|m| m.group.as_ref() == Some(&g.name) && s.quorum.has_quorum)
    {
        notes.push(format!("Its mirrored disk '{}': {}.", mirror.name, mirror.summary));
        for problem in crate::mirrors::problems_of(mirror, now_us) {
            notes.extend([format!("  {}.", problem.what), format!("  Next: {}.", problem.advice)]);
        }
    }
    let verdict = Judge::new(s, now_us).worst(g);
    if let Some(verdict) = &verdict {
        notes.push(format!("Verdict {}: {}.", verdict.scenario, verdict.grade));
        notes.extend(
            verdict.evidence.iter().map(|evidence| format!("  {}.", dated(evidence, now_us))),
        );
    }
    let lacks = s.lacks.iter().filter(|lack| s.quorum.has_quorum && lack.group == g.name);
    let is_said = |lack: &String| verdict.iter().flat_map(|v| &v.evidence).any(|e| e.what == *lack);
    let lacks = lacks.map(ToString::to_string).filter(|lack| !is_said(lack));
    notes.extend(lacks.map(|lack| format!("At present {lack}.")));
    notes.extend(moves(g, s, now_us));
    if !g.preferred.is_empty() {
        notes.push(format!("Its preferred owners are, best first: {}.", g.preferred.join(", ")));
    }
    notes
}

/// Moves because of failures that still count, and when they stop to.
fn moves(g: &GroupStatus, s: &ClusterStatus, now_us: u64) -> Option<String> {
    let hours = g.policy.get("failover_period_hours").and_then(|h| h.parse().ok()).unwrap_or(6_u64);
    let period_ms = hours.saturating_mul(3_600_000);
    let ends = g.failovers_wall_ms.iter().map(|at| at.saturating_add(period_ms));
    let counted: Vec<u64> = ends.filter(|&end| end > now_us / 1000).collect();
    let first = counted.iter().min()?;
    let threshold = g.policy.get("failover_threshold").and_then(|n| n.parse().ok());
    let active = s.nodes.iter().filter(|n| n.state != NodeState::Evicted).count();
    let threshold = threshold.unwrap_or_else(|| active.saturating_sub(1).max(1));
    Some(format!(
        "Failures moved it {} within {hours} h; the limit before it pauses is {threshold}. \
         The oldest one stops counting at {}.",
        times(counted.len()),
        clock::at(first.saturating_mul(1000), now_us)
    ))
}

fn resource_notes(r: &ResourceStatus, s: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    if !r.why.is_empty() {
        notes.push(format!("It says: {}", r.why));
    }
    let waits = r.depends_on.iter().filter(|name| {
        s.resources.iter().any(|o| o.name == **name && o.state != ResourceState::Online)
    });
    let waits: Vec<&str> = waits.map(String::as_str).collect();
    if r.state != ResourceState::Online && !waits.is_empty() {
        notes.push(format!("It needs resources that are not online: {}.", waits.join(", ")));
    }
    notes
}

fn node_note(n: &NodeStatus, s: Option<&ClusterStatus>) -> Option<String> {
    let runs = s?
        .groups
        .iter()
        .filter(|g| g.owner.iter().chain(crate::instances::nodes(g)).any(|node| *node == n.name));
    let runs: Vec<&str> = runs.map(|g| g.name.as_str()).collect();
    match n.state {
        NodeState::Paused if !runs.is_empty() => Some(format!(
            "It still runs: {}. 'wolfpack node resume {}' ends the pause or the drain.",
            runs.join(", "),
            n.name
        )),
        NodeState::Paused => Some(format!("'wolfpack node resume {}' ends the pause.", n.name)),
        NodeState::Evicted => Some(format!("'wolfpack node add {}' lets it return.", n.name)),
        NodeState::Up if !runs.is_empty() => Some(format!("It runs: {}.", runs.join(", "))),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
