//! The notifier's loop: it reads the status, composes messages if that is this node's job, and delivers
//! those that are.
//!
//! A job stays with its node while that can do it. Otherwise the first member with a notifier takes it.

mod line;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use wolfpack_client::ClientError;
use wolfpack_insight::problems::Problem;
use wolfpack_insight::{Service, clock, readiness};
use wolfpack_os::boottime;
use wolfpack_types::Instant;
use wolfpack_types::api::{ClusterStatus, NodeState};
use wolfpack_types::event::{EventFilter, EventId, EventQuery};
use wolfpack_types::notify::BEAT_FILE;

use self::line::Line;
use crate::incidents;
use crate::ledger::{Debounce, Ledger};
use crate::stored::Stored;

const LOOK: Duration = Duration::from_secs(1);
/// Without receivers; also the longest pause.
const IDLE: Duration = Duration::from_secs(3);
/// For an answer of the service.
const PATIENCE: Duration = Duration::from_secs(12);
/// Without a round for so long, this notifier counts as silent.
const SILENCE: Duration = Duration::from_secs(20);
/// A problem, or its end, is reported when it has lasted so long: a failover has many that pass.
const LASTS: Duration = Duration::from_secs(5);
/// The same for a node without quorum, which every start of its service is for a while.
const LASTS_ALONE: Duration = Duration::from_secs(10);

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
    /// Both as they were read last, because the service may be what fails.
    stored: Stored,
    place: Place,
    problems: Debounce,
    /// The newest event when incidents were last looked for, and since when some wait to be reported.
    looked: Option<EventId>,
    waiting: Option<Instant>,
    /// What this node reports for itself, which no database can keep.
    own: Ledger,
    own_problems: Debounce,
    lines: BTreeMap<String, Line>,
}

pub(crate) fn run(socket: &Path) -> ! {
    let mut agent = Agent {
        service: Service::new(socket, PATIENCE),
        stored: Stored::default(),
        place: Place::default(),
        problems: Debounce::new(LASTS),
        looked: None,
        waiting: None,
        own: Ledger::default(),
        own_problems: Debounce::new(LASTS_ALONE),
        lines: BTreeMap::new(),
    };
    let (beat, mut said) = (socket.with_file_name(BEAT_FILE), None);
    loop {
        let (began, new) = (boottime(), beat.with_extension("new"));
        // If this fails, `status` says that the notifier does not run.
        let _ =
            fs::write(&new, (began + SILENCE).0.to_string()).and_then(|()| fs::rename(&new, &beat));
        let trouble = agent.round().err().map(|e| e.to_string());
        if let Some(why) = trouble.as_ref().filter(|_| trouble != said) {
            eprintln!("{why}; it is tried again");
        }
        said = trouble;
        // A large cluster is asked less often.
        let pause = (boottime().since(began) * 20).clamp(LOOK, IDLE);
        thread::sleep(if agent.stored.receivers.is_empty() { IDLE } else { pause });
    }
}

impl Agent {
    fn round(&mut self) -> Result<(), ClientError> {
        let read = Stored::read(&self.service).map(|stored| self.stored = stored);
        self.lines.retain(|name, _| self.stored.receivers.iter().any(|r| r.name == *name));
        if self.stored.receivers.is_empty() {
            return read;
        }
        let status = read.and_then(|()| self.service.summary());
        match &status {
            Ok(status) => self.place = Place::of(status),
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
        self.compose_own(status.as_ref().ok());
        self.compose(&status?).and(outcome)
    }

    fn compose_own(&mut self, status: Option<&ClusterStatus>) {
        let problem = match status {
            Some(s) if s.quorum.has_quorum => None,
            Some(s) => readiness::problems(s).into_iter().rev().max_by_key(|p| p.severity),
            None => Some(Problem::warning(
                format!("the cluster service of node '{}' does not answer", self.place.node),
                "see 'systemctl status wolfpackd' there, and 'wolfpack status' on another node",
            )),
        };
        let problem = problem.map(|problem| problem.about("this node"));
        self.own_problems.look(
            (boottime(), clock::now_us()),
            &mut self.own,
            problem.as_slice(),
            &[],
        );
        self.own.prune(0);
    }

    fn compose(&mut self, status: &ClusterStatus) -> Result<(), ClientError> {
        let mut ledger = self.stored.ledger.clone().unwrap_or_default();
        if !self.place.has_job(&ledger.composer) {
            self.problems.reset();
            (self.looked, self.waiting) = (None, None);
            return Ok(());
        }
        let deliveries = self.stored.receivers.iter().filter_map(|r| r.delivery.as_ref());
        let delivered =
            deliveries.map(|d| d.delivered).min().filter(|_| self.stored.ledger.is_some());
        if delivered.is_none() {
            // The first receiver gets the problems that are open, and no old incidents.
            ledger = Ledger { last: ledger.last, ..Ledger::default() };
            incidents::skip(&mut ledger, &self.service.story()?);
        }
        ledger.composer.clone_from(&self.place.node);
        let (now, newest) = ((boottime(), clock::now_us()), self.newest_event()?);
        let mut waiting = self.waiting;
        if waiting.is_some() || newest != self.looked {
            waiting = incidents::report(now, waiting, &mut ledger, &self.service.story()?, status);
        }
        let down = status.nodes.iter().filter(|n| n.state == NodeState::Down);
        let down: Vec<&str> = down.map(|n| n.name.as_str()).collect();
        self.problems.look(now, &mut ledger, &readiness::problems(status), &down);
        ledger.prune(delivered.unwrap_or(0));
        self.stored.write(&self.service, &ledger)?;
        (self.looked, self.waiting) = (newest, waiting);
        Ok(())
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
