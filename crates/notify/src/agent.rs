//! The notifier's loop: it reads the status, composes messages if that is this node's job, and delivers
//! those that are.
//!
//! A job stays with its node while that can do it. Otherwise the first member with a notifier takes it.

mod line;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::Duration;

use wolfpack_admin::api::ClusterStatus;
use wolfpack_admin::programs::NOTIFIER;
use wolfpack_client::ClientError;
use wolfpack_host::{beat, boottime};
use wolfpack_insight::problems::Code;
use wolfpack_insight::{Service, clock, readiness, source};
use wolfpack_types::Instant;
use wolfpack_types::event::{EventFilter, EventId, EventQuery};

use self::line::Line;
use crate::composer::{Composer, incidents};
use crate::ledger::Ledger;
use crate::own_file;
use crate::stored::Stored;

const LOOK: Duration = Duration::from_secs(1);
/// Without receivers; also the longest pause.
const IDLE: Duration = Duration::from_secs(3);
/// For an answer of the service.
const TIMEOUT: Duration = Duration::from_secs(12);
/// Without a round for so long, this notifier counts as silent.
const SILENCE: Duration = Duration::from_secs(20);

/// This node among the others.
#[derive(Debug, Default)]
struct Place {
    cluster: String,
    node: String,
    /// The members with a notifier; none without quorum.
    able: Vec<String>,
}

impl Place {
    fn of(s: &ClusterStatus) -> Self {
        let members = s.view.iter().filter(|_| s.quorum.has_quorum).flat_map(|view| &view.members);
        let able = members
            .filter(|node| s.notifications.as_ref().is_none_or(|n| !n.silent.contains(node)));
        Self {
            cluster: s.name.clone().unwrap_or_default(),
            node: s.node.clone(),
            able: able.cloned().collect(),
        }
    }

    /// Whether the job that `holder` had last is this node's.
    fn has_job(&self, holder: &str) -> bool {
        self.able.iter().find(|node| *node == holder).or_else(|| self.able.first())
            == Some(&self.node)
    }

    fn successor(&self) -> &String {
        let mut later = self.able.iter().skip_while(|node| **node != self.node).skip(1);
        later.next().or_else(|| self.able.first()).unwrap_or(&self.node)
    }
}

#[derive(Debug)]
struct Agent {
    service: Service,
    /// All three as they were read last, because the service may be what fails.
    stored: Stored,
    place: Place,
    status: ClusterStatus,
    problems: Composer,
    /// The newest event when incidents were last looked for, and since when some wait to be reported.
    looked: Option<EventId>,
    waiting: Option<Instant>,
    /// What this node reports for itself, which no database can keep.
    own: Ledger,
    own_problems: Composer,
    lines: BTreeMap<String, Line>,
}

pub(crate) fn run(socket: &Path, state: Option<&Path>) -> ! {
    let own = state.map(own_file::read).unwrap_or_default();
    let mut agent = Agent::new(Service::new(socket, TIMEOUT), own);
    let mut said = None;
    let mut kept = agent.own.last;
    loop {
        let began = boottime();
        if agent.stored.unreadable.is_none() {
            beat::promise(&socket.with_file_name(NOTIFIER.beat_file), SILENCE);
        }
        let newest = agent.own.last;
        let trouble = agent.round().err().map(|e| e.to_string());
        if let Some(why) = trouble.as_ref()
            && trouble != said
        {
            eprintln!("{why}; it is tried again");
        }
        said = trouble;
        // One round late, when the message is under way: the disk may hang.
        if let Some(file) = state
            && kept != newest
        {
            own_file::write(file, &agent.own);
            kept = newest;
        }
        // A large cluster is asked less often.
        let mut pause = (boottime().since(began) * 20).clamp(LOOK, IDLE);
        // A pager gets each message by itself, in two rounds.
        if agent.lines.values().any(Line::is_sending) {
            pause /= 5;
        }
        thread::sleep(if agent.stored.receivers.is_empty() { IDLE } else { pause });
    }
}

impl Agent {
    fn new(service: Service, own: Ledger) -> Self {
        Self {
            service,
            stored: Stored::default(),
            place: Place::default(),
            status: ClusterStatus::default(),
            problems: Composer::default(),
            looked: None,
            waiting: None,
            own,
            own_problems: Composer::default(),
            lines: BTreeMap::new(),
        }
    }

    fn round(&mut self) -> Result<(), ClientError> {
        let was_idle = self.stored.is_idle();
        // The status comes first. Until its node has joined, a database may be behind, and list
        // messages that were sent since.
        let read = if was_idle { Ok(()) } else { self.read_status() };
        let read = read.and_then(|()| Stored::read(&self.service)).map(|new| self.stored = new);
        self.lines.retain(|name, _| self.stored.receivers.iter().any(|r| r.name == *name));
        if self.stored.is_idle() {
            return read;
        }
        if was_idle {
            return self.round();
        }
        match read {
            Ok(()) => self.place = Place::of(&self.status),
            Err(_) => self.place.able.clear(),
        }
        let mut outcome = Ok(());
        for receiver in &self.stored.receivers {
            let line =
                self.lines.entry(receiver.name.clone()).or_insert_with(|| Line::new(self.own.last));
            line.deliver_own(&self.place, receiver, &self.own);
            if !self.place.able.is_empty() {
                let tested = line.test(&self.service, &self.place, receiver);
                let delivered =
                    line.deliver(&self.service, &self.place, receiver, self.stored.ledger.as_ref());
                outcome = outcome.and(tested).and(delivered);
            }
        }
        self.compose_own(read.is_ok());
        read.and_then(|()| self.compose()).and(outcome)
    }

    fn read_status(&mut self) -> Result<(), ClientError> {
        self.service.summary().map(|status| self.status = status)
    }

    fn compose_own(&mut self, answers: bool) {
        let s = &self.status;
        let problem = match answers {
            true if s.quorum.has_quorum => {
                self.stored.unreadable.as_ref().map(readiness::unreadable)
            }
            true => readiness::problems(s).into_iter().rev().max_by_key(|p| p.severity),
            false => Some(Code::NoService.warning(
                &[&s.node],
                format!("the cluster service of node '{}' does not answer", s.node),
                "see 'systemctl status wolfpackd' there, and 'wolfpack status' on another node",
            )),
        };
        self.own_problems.look_alone(
            (boottime(), clock::now_us()),
            &mut self.own,
            s,
            problem.as_ref(),
        );
        self.own.prune(0);
    }

    fn compose(&mut self) -> Result<(), ClientError> {
        self.stored.unreadable.clone().map_or(Ok(()), Err)?;
        let status = &self.status;
        let now = (boottime(), clock::now_us());
        let mut ledger = self.stored.ledger.clone().unwrap_or_default();
        if !self.place.has_job(&ledger.composer) {
            self.problems = Composer::default();
            (self.looked, self.waiting) = (None, None);
            return Ok(());
        }
        let problems = readiness::problems(status);
        if self.stored.receivers.is_empty() {
            let ended = self.problems.look(now, &mut Ledger::default(), status, &problems);
            return self.stored.end_acknowledgements(&self.service, &ended);
        }
        let deliveries = self.stored.receivers.iter().filter_map(|r| r.delivery.as_ref());
        let delivered =
            if self.stored.ledger.is_some() { deliveries.map(|d| d.delivered).min() } else { None };
        if delivered.is_none() {
            // The first receiver gets the problems that are open, and no old incidents.
            ledger = Ledger { last: ledger.last, ..Ledger::default() };
            incidents::skip(&mut ledger, &source::story(&self.service)?);
        }
        ledger.composer.clone_from(&self.place.node);
        let newest = self.newest_event()?;
        let mut waiting = self.waiting;
        if waiting.is_some() || newest != self.looked {
            waiting = incidents::report(
                now,
                waiting,
                &mut ledger,
                &source::story(&self.service)?,
                status,
            );
        }
        let ended = self.problems.look(now, &mut ledger, status, &problems);
        ledger.prune(delivered.unwrap_or(0));
        self.stored.write(&self.service, &ledger)?;
        (self.looked, self.waiting) = (newest, waiting);
        self.stored.end_acknowledgements(&self.service, &ended)
    }

    /// The whole story is read only when this has changed.
    fn newest_event(&self) -> Result<Option<EventId>, ClientError> {
        let kinds =
            ["group-owner", "group-moving", "group-state", "resource-state"].map(Into::into).into();
        let filter = EventFilter { kinds, ..EventFilter::default() };
        let query = EventQuery { all_nodes: true, filter, last: Some(1), ..EventQuery::default() };
        Ok(self.service.events(query)?.last().transpose()?.map(|event| event.id))
    }
}
