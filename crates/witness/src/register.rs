//! One register as its nodes use it: a new session replaces the previous one, and requests execute
//! one at a time. Each cluster therefore has at most one write in flight on the disk, however many
//! it requests, and cannot starve other clusters.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use wolfpack_host::lock;
use wolfpack_netdrv::join::{TokenName, TokenSecret, token_name};
use wolfpack_types::NodeId;

use crate::DISK_FULL;
use crate::memory::{Availability, Loss};
use crate::store::{Store, Trouble};
use crate::wire::{Answer, Open, Request, test_result};

/// Sessions at once: more than the sixteen nodes that a witness has room for need.
const SESSIONS_MAX: usize = 64;

/// A session, while it is the newest of its node and purpose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    node: NodeId,
    purpose: u8,
    connection: u64,
}

/// A session was opened.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) ticket: Ticket,
    pub(crate) answer: Answer,
    /// The connection of the former one of its node and purpose: nothing that comes over it is carried out.
    pub(crate) replaced: Option<u64>,
}

/// What was done since the start, for `status`.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Work {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) failures: u64,
    /// Time that writes took until they were durable.
    pub(crate) writing: Duration,
    pub(crate) last: Option<Instant>,
}

struct Inner {
    store: Store,
    /// Connections by node and purpose.
    sessions: BTreeMap<(NodeId, u8), u64>,
    work: Work,
    removed: bool,
    /// The disk lacked room at the last check.
    full: bool,
}

/// One register.
pub(crate) struct Register {
    pub(crate) name: String,
    pub(crate) secret: TokenSecret,
    pub(crate) token: TokenName,
    inner: Mutex<Inner>,
}

impl fmt::Debug for Register {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Register({}, ..)", self.name)
    }
}

/// How a register is, for people.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) name: String,
    /// What is wrong; none: it is used, or could be.
    pub(crate) trouble: Option<String>,
    pub(crate) claimed: bool,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) size: u64,
    pub(crate) used: u64,
    /// Bytes that the disk lacks for its size.
    pub(crate) lacking: u64,
    pub(crate) work: Work,
}

/// A random number for a term.
pub(crate) fn random() -> u64 {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).expect("the kernel has had entropy since boot");
    u64::from_le_bytes(bytes)
}

fn in_words(trouble: Trouble) -> String {
    match trouble {
        Trouble::Failed(why) => why,
        Trouble::NoSpace => DISK_FULL.to_owned(),
        Trouble::Outside => "there are no such blocks".to_owned(),
    }
}

/// What it means that the disk lacks so many bytes, and what to do.
pub(crate) fn lack_in_words(lacking: u64) -> String {
    let mib = lacking.div_ceil(1 << 20);
    format!("{DISK_FULL}, so the next failover may fail: free {mib} MiB")
}

fn answer_of(trouble: Trouble) -> Answer {
    match trouble {
        Trouble::Outside => Answer::Outside,
        Trouble::NoSpace => Answer::NoSpace,
        Trouble::Failed(why) => Answer::Failed(why),
    }
}

impl Register {
    pub(crate) fn new(name: String, store: Store) -> Self {
        let secret = store.secret.clone();
        let mut inner = Inner {
            store,
            sessions: BTreeMap::new(),
            work: Work::default(),
            removed: false,
            full: false,
        };
        inner.keep_room(&name);
        Self { name, token: token_name(&secret), secret, inner: Mutex::new(inner) }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    /// What is wrong with it, and what to do.
    fn why_not(&self, standing: &Availability) -> Option<String> {
        let name = &self.name;
        let again = format!(
            "run 'wolfpack-witness remove {name}' and 'wolfpack-witness invite {name}' there, then 'wolfpack quorum \
             set --witness' with the new line"
        );
        Some(match standing {
            Availability::Served => return None,
            Availability::Waits(nodes) => {
                let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
                format!(
                    "its machine was restarted, and it waits for node {} (its ID in 'wolfpack node list'), which used it \
                     last. If that node is lost for good and the machine was not restored from a backup, run \
                     'wolfpack-witness trust {name} --yes' there",
                    nodes.join(" and node ")
                )
            }
            Availability::Lost(Loss::SetBack) => {
                format!("it was set back to an older state and is not used any more: {again}")
            }
            Availability::Lost(Loss::Copied) => {
                format!("it is a copy from another machine or a backup and is not used: {again}")
            }
        })
    }

    /// Opens a session, which ends the former one of this node and purpose: a request of that is either done
    /// by now, or never will be.
    pub(crate) fn open(&self, open: &Open, connection: u64) -> Result<Opened, Answer> {
        let mut inner = self.lock();
        let Inner { store, sessions, removed, .. } = &mut *inner;
        let refused = |why: &str| Err(Answer::Refused(why.to_owned()));
        if *removed {
            return refused("it was removed");
        }
        if store.cluster.is_some_and(|cluster| cluster != open.cluster) {
            return refused(
                "another cluster uses this line: 'wolfpack-witness invite' prints one for each cluster",
            );
        }
        let key = (open.node, open.purpose);
        if sessions.len() >= SESSIONS_MAX && !sessions.contains_key(&key) {
            return refused("the cluster has too many sessions");
        }
        let before = store.memory.clone();
        let standing = store.memory.greet(open.node, open.mark, random());
        if store.memory.changed_since(&before) {
            store.commit().map_err(answer_of)?;
        }
        if let Some(why) = self.why_not(&standing) {
            return Err(Answer::Refused(why));
        }
        let answer = Answer::Opened { mark: store.memory.mark(), blocks: store.blocks };
        let ticket = Ticket { node: open.node, purpose: open.purpose, connection };
        Ok(Opened { ticket, answer, replaced: sessions.insert(key, connection) })
    }

    /// Carries out a request. None: the session was replaced, or the register is gone.
    pub(crate) fn perform(&self, open: &Open, ticket: Ticket, request: Request) -> Option<Answer> {
        let mut inner = self.lock();
        let newest = inner.sessions.get(&(ticket.node, ticket.purpose));
        // Of two clusters that have opened a register at the same time, the one that writes first has it.
        let theirs = inner.store.cluster.is_none_or(|cluster| cluster == open.cluster);
        if inner.removed || newest != Some(&ticket.connection) || !theirs {
            return None;
        }
        // It may have been found lost since this session was opened.
        if let Some(why) = self.why_not(&inner.store.memory.standing()) {
            return Some(Answer::Failed(why));
        }
        let result = match request {
            Request::Open(_) => return None,
            Request::Test => {
                inner.store.check().map(|()| test_result(inner.keep_room(&self.name) > 0))
            }
            Request::Read(span) => {
                inner.work.reads += 1;
                inner.store.read(span)
            }
            Request::Write { then: Some(span), .. } if !inner.store.has(span) => {
                Err(Trouble::Outside)
            }
            Request::Write { first, data, then } => {
                let written = inner.write(open, first, &data);
                written.and_then(|()| then.map_or_else(|| Ok(Vec::new()), |s| inner.store.read(s)))
            }
        };
        let mark = inner.store.memory.mark();
        Some(match result {
            Ok(data) => Answer::Done { mark, data },
            Err(trouble) => {
                inner.work.failures += 1;
                answer_of(trouble)
            }
        })
    }

    /// A session has ended.
    pub(crate) fn close(&self, ticket: Ticket) {
        let mut inner = self.lock();
        let key = (ticket.node, ticket.purpose);
        if inner.sessions.get(&key) == Some(&ticket.connection) {
            inner.sessions.remove(&key);
        }
    }

    /// An administrator says that nothing is missing.
    ///
    /// # Errors
    /// It is known that something is, or the disk fails.
    pub(crate) fn trust(&self) -> Result<(), String> {
        let mut inner = self.lock();
        let store = &mut inner.store;
        store.memory.trust(random());
        match store.memory.standing() {
            Availability::Served => store.commit().map_err(in_words),
            standing => Err(self.why_not(&standing).unwrap_or_default()),
        }
    }

    /// Its sessions end: these connections.
    pub(crate) fn remove(&self) -> Vec<u64> {
        let mut inner = self.lock();
        inner.removed = true;
        std::mem::take(&mut inner.sessions).into_values().collect()
    }

    /// The nodes that the witness connects to.
    pub(crate) fn calls(&self) -> Vec<String> {
        let inner = self.lock();
        if inner.removed { Vec::new() } else { inner.store.calls.clone() }
    }

    /// It connects to these nodes from now on.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn set_calls(&self, calls: Vec<String>) -> Result<(), String> {
        let store = &mut self.lock().store;
        store.calls = calls;
        store.commit().map_err(in_words)
    }

    pub(crate) fn report(&self) -> Report {
        let mut inner = self.lock();
        let lacking = inner.keep_room(&self.name);
        let mut nodes: Vec<NodeId> = inner.sessions.keys().map(|(node, _)| *node).collect();
        nodes.dedup();
        let trouble = match inner.store.check() {
            Err(Trouble::Failed(why)) => Some(why),
            _ => self.why_not(&inner.store.memory.standing()),
        };
        Report {
            name: self.name.clone(),
            trouble,
            claimed: inner.store.cluster.is_some(),
            nodes,
            size: inner.store.blocks * crate::BLOCK as u64,
            used: inner.store.used(),
            lacking,
            work: inner.work,
        }
    }
}

impl Inner {
    /// As [`Store::keep_room`]; a change is logged.
    fn keep_room(&mut self, name: &str) -> u64 {
        let lacking = self.store.keep_room();
        match (std::mem::replace(&mut self.full, lacking > 0), self.full) {
            (false, true) => tracing::warn!("{name}: {}", lack_in_words(lacking)),
            (true, false) => tracing::info!("{name}: the disk has room for it again"),
            _ => {}
        }
        lacking
    }

    fn write(&mut self, open: &Open, first: u64, data: &[u8]) -> Result<(), Trouble> {
        let begun = Instant::now();
        let store = &mut self.store;
        let before = (store.cluster, store.memory.clone());
        store.cluster = Some(open.cluster);
        store.memory.wrote(open.node);
        if let Err(trouble) = store.write(first, data) {
            // It did not come about: the next head must not count it.
            (store.cluster, store.memory) = before;
            return Err(trouble);
        }
        self.work.writes += 1;
        self.work.writing += begun.elapsed();
        self.work.last = Some(Instant::now());
        Ok(())
    }
}
