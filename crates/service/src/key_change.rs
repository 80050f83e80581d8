//! `wolfpack key rotate`: leads all members through the steps of a cluster key rotation, and
//! executes the steps that another node's service requests.
//!
//! netdrv defines the steps ([`ClusterKey::ways_to`]). A step is acknowledged once the key file is
//! written and the keys are in use; only then is the next step sent.
//!
//! Keys are sent only to members of this node's view, and accepted only from members. The core's
//! only role is to say who the members are.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply};
use wolfpack_core::Core;
use wolfpack_netdrv::ClusterKey;
use wolfpack_types::peer::PeerMessage;
use wolfpack_types::security::{KeyMessage, SecretKey};
use wolfpack_types::{ClusterId, NodeId};

use crate::effects::{Effects, entropy, refusal};
use crate::jobs::{Done, no_thread, read_key};

/// For a step on all nodes, whose disks may be busy.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Who has asked this node for a step is the only one that may for so long.
const FOLLOWED: Duration = Duration::from_secs(15);

/// What the core knows of the cluster at present.
#[derive(Debug)]
pub(crate) struct Circle {
    /// The others in the view.
    members: BTreeSet<NodeId>,
    /// Nodes of the cluster that are not in it; this one too, while it has none.
    absent: BTreeSet<NodeId>,
}

impl Circle {
    pub(crate) fn of(core: &Core) -> Self {
        Self { members: core.other_members(), absent: core.absent_nodes() }
    }
}

/// What has come in.
#[derive(Debug)]
pub(crate) enum News {
    /// A change is asked for, and this node's key file was read.
    Begin { id: u64, without: BTreeSet<NodeId>, present: Result<ClusterKey, ErrorReply> },
    /// From another node's service.
    Heard { from: NodeId, message: KeyMessage },
    /// This node's own file has the keys of a step, or not.
    Written { asked_by: NodeId, call: u64, key: Result<ClusterKey, String> },
}

/// The change that this node leads.
#[derive(Debug)]
struct Change {
    id: u64,
    without: BTreeSet<NodeId>,
    /// What all are still to take, that under way first.
    steps: VecDeque<ClusterKey>,
    call: u64,
    waiting: BTreeSet<NodeId>,
    until: Instant,
}

/// Changes of the cluster key, as this service takes part in them.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    news: VecDeque<News>,
    change: Option<Change>,
    follows: Option<(NodeId, Instant)>,
}

impl Keys {
    pub(crate) fn tell(&mut self, news: News) {
        self.news.push_back(news);
    }

    /// Whether [`Effects::change_keys`] has something to do.
    pub(crate) fn busy(&self) -> bool {
        !self.news.is_empty() || self.change.is_some()
    }
}

impl Effects {
    /// A new cluster key is asked for.
    pub(crate) fn rotate_key(&mut self, id: u64, without: &[String]) -> Result<(), ErrorReply> {
        let without = self.nodes_named(without)?;
        let path = self.config.key_file.clone();
        let cluster = self.cluster;
        let done = self.jobs.clone();
        let work = move || {
            let present = read_key(&path, cluster);
            // The service may have ended meanwhile.
            let _ = done.send(Done::Keys(News::Begin { id, without, present }));
        };
        let started = thread::Builder::new().name("wolfpack-key".into()).spawn(work);
        started.map(drop).map_err(|e| no_thread(&e))
    }

    /// Does what follows from the news, and from the time.
    pub(crate) fn change_keys(&mut self, circle: &Circle) {
        while let Some(news) = self.keys.news.pop_front() {
            match news {
                News::Begin { id, without, present } => {
                    match present.and_then(|key| self.begin_change(circle, id, without, &key)) {
                        Ok(()) => self.next_step(circle),
                        Err(e) => self.reply(id, Reply::Error(e)),
                    }
                }
                News::Heard { from, message: KeyMessage::Take { call, used, also } } => {
                    if let Err(why) = self.follow(circle, from, call, (used, also)) {
                        self.tell_taken(from, call, Err(why));
                    }
                }
                News::Heard { from, message: KeyMessage::Taken { call, result } } => {
                    self.taken(circle, from, call, result);
                }
                News::Written { asked_by, call, key } => {
                    let result = key.map(|key| self.use_key(key));
                    if asked_by == self.config.me {
                        self.taken(circle, asked_by, call, result);
                    } else {
                        self.tell_taken(asked_by, call, result);
                    }
                }
            }
        }
        let late = self.keys.change.as_ref().filter(|change| Instant::now() >= change.until);
        if let Some(&node) = late.and_then(|change| change.waiting.first()) {
            self.stop_change(node, "it does not answer");
        }
    }

    fn begin_change(
        &mut self,
        circle: &Circle,
        id: u64,
        without: BTreeSet<NodeId>,
        present: &ClusterKey,
    ) -> Result<(), ErrorReply> {
        if self.keys.change.is_some() {
            let what = "the cluster key is already being changed";
            return Err(refusal(ErrorKind::Busy, what, "wait until that has finished"));
        }
        if circle.absent.contains(&self.config.me) {
            let what = "this node is not a member of the cluster at present";
            return Err(refusal(ErrorKind::NoQuorum, what, "run the command on a member"));
        }
        self.all_there(circle, &without)?;
        let mut new = SecretKey([0; 32]);
        getrandom::fill(&mut new.0).map_err(|e| {
            refusal(
                ErrorKind::Internal,
                format!("the kernel gives no random bytes: {e}"),
                "try again",
            )
        })?;
        tracing::info!("the cluster key is being changed on all members");
        // Answers to a change that this service has forgotten are none to this one.
        let call = u64::try_from(entropy() >> 64).unwrap_or(0);
        self.keys.change = Some(Change {
            id,
            without,
            steps: present.ways_to(&new).into(),
            call,
            waiting: BTreeSet::new(),
            until: Instant::now() + STEP_TIMEOUT,
        });
        Ok(())
    }

    /// Who is away would be locked out.
    fn all_there(&self, circle: &Circle, without: &BTreeSet<NodeId>) -> Result<(), ErrorReply> {
        let away: Vec<&str> =
            circle.absent.difference(without).map(|&node| self.config.name_of(node)).collect();
        if away.is_empty() {
            return Ok(());
        }
        let names = away.join(",");
        Err(refusal(
            ErrorKind::Invalid,
            format!(
                "not all nodes are up ({names}), and they could not return without the new key"
            ),
            &format!(
                "start them, or evict them ('wolfpack node remove'), or use '--without {names}' and \
                 copy the key file to them before they start"
            ),
        ))
    }

    /// Has all members take the next step, or says that it is done.
    fn next_step(&mut self, circle: &Circle) {
        let Some(change) = &self.keys.change else { return };
        let Some(step) = change.steps.front().cloned() else {
            let id = change.id;
            self.keys.change = None;
            tracing::info!("the cluster key was changed");
            return self.reply(id, Reply::Done { seq: 0 });
        };
        // A node may have joined meanwhile, with the key file of a step before.
        if let Err(e) = self.all_there(circle, &change.without) {
            let id = change.id;
            self.keys.change = None;
            let what = format!("the change of the cluster key is incomplete: {}", e.what);
            let advice = "run 'wolfpack key rotate' again when these nodes are members";
            return self.reply(id, Reply::Error(refusal(ErrorKind::Busy, what, advice)));
        }
        let call = change.call.wrapping_add(1);
        for &node in &circle.members {
            let message = KeyMessage::Take { call, used: step.used(), also: step.also() };
            self.send(node, &PeerMessage::Key(Box::new(message)));
        }
        let me = self.config.me;
        if let Some(change) = &mut self.keys.change {
            change.call = call;
            change.until = Instant::now() + STEP_TIMEOUT;
            change.waiting = circle.members.iter().copied().chain([me]).collect();
        }
        if let Err(why) = self.write_key(me, call, (step.used(), step.also())) {
            self.stop_change(me, &why);
        }
    }

    /// Another member asks this node for a step.
    fn follow(
        &mut self,
        circle: &Circle,
        from: NodeId,
        call: u64,
        keys: (SecretKey, Option<SecretKey>),
    ) -> Result<(), String> {
        if !circle.members.contains(&from) {
            return Err("it is not a member together with this node".into());
        }
        let now = Instant::now();
        let other = self.keys.follows.filter(|&(node, until)| node != from && now < until);
        if self.keys.change.is_some() || other.is_some() {
            return Err("the key is also being changed from another node; try again".into());
        }
        self.keys.follows = Some((from, now + FOLLOWED));
        self.write_key(from, call, keys)
    }

    /// Has a thread write this node's key file.
    fn write_key(
        &self,
        asked_by: NodeId,
        call: u64,
        keys: (SecretKey, Option<SecretKey>),
    ) -> Result<(), String> {
        let path = self.config.key_file.clone();
        let cluster = self.cluster;
        let done = self.jobs.clone();
        let work = move || {
            let key = write(&path, cluster, &keys);
            // The service may have ended meanwhile.
            let _ = done.send(Done::Keys(News::Written { asked_by, call, key }));
        };
        let started = thread::Builder::new().name("wolfpack-key".into()).spawn(work);
        started.map(drop).map_err(|e| format!("it cannot start a thread: {e}"))
    }

    fn use_key(&mut self, key: ClusterKey) {
        self.witness.set_key(key.clone());
        self.driver.set_keys(key);
        if let Err(e) = self.guard.reload_key() {
            // It reads the file when the next service attaches; what it says only shortens waits.
            tracing::warn!("cannot notify the guard of the new cluster key: {e}");
        }
    }

    fn tell_taken(&self, to: NodeId, call: u64, result: Result<(), String>) {
        self.send(to, &PeerMessage::Key(Box::new(KeyMessage::Taken { call, result })));
    }

    fn taken(&mut self, circle: &Circle, from: NodeId, call: u64, result: Result<(), String>) {
        let Some(change) = self.keys.change.as_mut().filter(|change| change.call == call) else {
            return;
        };
        if let Err(why) = result {
            return self.stop_change(from, &why);
        }
        if change.waiting.remove(&from) && change.waiting.is_empty() {
            change.steps.pop_front();
            self.next_step(circle);
        }
    }

    fn stop_change(&mut self, node: NodeId, why: &str) {
        let Some(change) = self.keys.change.take() else { return };
        let name = self.config.name_of(node);
        let what = format!(
            "the change of the cluster key is incomplete; it stopped at node '{name}': {why}"
        );
        tracing::error!("{what}");
        let advice = "the nodes can still communicate; correct the problem, then run 'wolfpack key rotate' \
             again on any member";
        self.reply(change.id, Reply::Error(refusal(ErrorKind::Internal, what, advice)));
    }
}

/// Writes the key file of this node, if it belongs to the same change or the same cluster at all.
fn write(
    path: &Path,
    cluster: ClusterId,
    (used, also): &(SecretKey, Option<SecretKey>),
) -> Result<ClusterKey, String> {
    let present = read_key(path, cluster).map_err(|e| e.what)?;
    let key = present.changed(used.0, also.as_ref().map(|key| key.0));
    let shown = path.display();
    if !present.understands(&key) {
        return Err(format!(
            "{shown} on that node has another key, which would cut it off; copy the file from this \
             node, then run 'wolfpack key reload' there"
        ));
    }
    if present != key {
        key.replace(path).map_err(|e| format!("{shown} cannot be written on that node: {e}"))?;
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_takes_the_steps_of_a_change_and_no_strange_keys() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let first = ClusterKey::from_bytes([1; 32]);
        let cluster = first.cluster_id();
        first.replace(&path).unwrap();
        for step in first.ways_to(&SecretKey([2; 32])) {
            for _ in 0..2 {
                let taken = write(&path, cluster, &(step.used(), step.also())).unwrap();
                assert!(taken == step && ClusterKey::load(&path).unwrap() == step);
            }
        }
        let strange = (SecretKey([9; 32]), None);
        assert!(write(&path, cluster, &strange).unwrap_err().contains("another key"));
        let other = ClusterKey::from_bytes([7; 32]).cluster_id();
        let why = write(&path, other, &(SecretKey([2; 32]), None)).unwrap_err();
        assert!(why.contains("belongs to another cluster"), "{why}");
    }
}
