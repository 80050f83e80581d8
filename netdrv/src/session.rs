//! Sessions: peer authentication and replay protection.
//!
//! Two instances agree on session keys by exchanging hello datagrams. Every other datagram is
//! sealed under those keys and carries a counter.
//!
//! ```text
//!   A                                               B
//!   | hello{inc, salt, offer a, echo -, answer!} -->|
//!   |<- hello{inc, salt, offer b, echo a, answer!} -|  A: offer echoed, so B is live. Session.
//!   | hello{inc, salt, offer a, echo b, agreed} --->|  B: likewise. Session, confirmed.
//!   |<============ heartbeats, messages ===========>|  A: confirmed: no more hellos
//! ```
//! An offer is an ephemeral key, generated for each session. A recorded hello therefore never has
//! the right echo, and a recorded datagram never has the right key. Until the echo is right, only
//! an authentication code is computed, so unknown senders and replays cost almost no time and no
//! memory. Hellos are repeated with every heartbeat until both sides have the session. Two
//! instances replace their session periodically (rekeying), and send under the old one until both
//! have the new one.
//!
//! A session with *another* instance replaces the current one only after one of its datagrams has
//! been authenticated. This node's own keys suffice to forge a hello, but a session datagram
//! requires the peer's. A genuine new instance has no other session to send under, so this rule
//! costs one heartbeat.
//!
//! Pure: the caller supplies the seed and the time.

mod peer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::time::Duration;

use wolfpack_types::security::{Cipher, PublicKey};
use wolfpack_types::{ClusterId, Instant, NetworkId, NodeId, NodeInc};

use crate::handshake::{Agreement, Entropy, Hello, Salt, Secrets, Side, agree, hello_key};
use crate::key::{Generation, Key, derive, hex};
use crate::packet::{
    ClusterTag, Datagram, Header, Kind, Protection, cluster_tag, seal as seal_packet, sign,
};
use crate::replay::ReplayWindow;
use crate::seal::MacKey;
use crate::{ClusterKey, DropReason, NodeKey, Security, all_terminated};

use peer::{GRACE, Offer, Peer, Session};

/// Agreements with one instance, at most one in this time: a man in the middle that feeds back recorded
/// hellos makes both sides rekey, and no faster.
const AGREE_PAUSE: Duration = Duration::from_secs(1);

/// What a hello led to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Greeted {
    /// A session with this instance has begun; one with an earlier instance has ended.
    pub(crate) established: Option<NodeInc>,
    /// To be sent back on the same path at once.
    pub(crate) answer: Option<Answer>,
}

/// A datagram of a session that was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Opened<'a> {
    /// Who said it.
    pub(crate) instance: NodeInc,
    /// With this datagram that instance takes the place of another.
    pub(crate) begins: bool,
    pub(crate) body: &'a [u8],
}

/// An answer to a hello, to be made by [`Sessions::seal_answer`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Answer {
    offer: PublicKey,
    generation: Generation,
    echo: PublicKey,
    wants_answer: bool,
    agreed: bool,
}

/// The keys of hellos between two nodes, by generation of the cluster key.
fn hello_keys(
    key: &ClusterKey,
    me: NodeId,
    peer: NodeId,
    shared: &Key,
) -> Vec<(Generation, MacKey)> {
    key.generations().map(|(name, key)| (name, hello_key(key, me, peer, shared))).collect()
}

/// The sessions of this instance with all its peers.
#[derive(Debug)]
#[cfg_attr(feature = "fuzz", derive(Clone))]
pub(crate) struct Sessions {
    me: NodeInc,
    salt: Salt,
    cluster: ClusterId,
    tag: ClusterTag,
    /// What of each generation of the cluster key goes into sessions; that in use first.
    psks: Vec<(Generation, Key)>,
    /// For peers that come later.
    key: ClusterKey,
    fixed: NodeKey,
    cipher: Cipher,
    entropy: Entropy,
    peers: BTreeMap<NodeId, Peer>,
    /// Lines for the key log, if one is kept.
    key_log: Option<VecDeque<String>>,
}

impl Sessions {
    pub(crate) fn new(
        me: NodeInc,
        key: &ClusterKey,
        security: &Security,
        seed: Key,
        paths: &BTreeMap<NodeId, BTreeSet<NetworkId>>,
        now: Instant,
    ) -> Self {
        let mut entropy = Entropy::new(seed);
        let mut salt = [0; 16];
        salt.copy_from_slice(&entropy.draw()[..16]);
        let fixed = security.node_key.clone().unwrap_or_else(|| NodeKey::derived(key, me.node));
        let peer = |(&node, networks): (&NodeId, &BTreeSet<NetworkId>)| {
            let named = security.peer_keys.get(&node).copied();
            let theirs = named.unwrap_or_else(|| NodeKey::derived(key, node).public());
            // A key that agrees with nobody is refused by the driver's check of its configuration.
            let shared = fixed.agree(&theirs).unwrap_or_else(|| entropy.draw());
            (node, Peer::new(theirs, shared, networks, now))
        };
        let peers = paths.iter().map(peer).collect();
        let mut new = Self {
            me,
            salt,
            cluster: key.cluster_id(),
            tag: cluster_tag(key.cluster_id()),
            psks: Vec::new(),
            key: key.clone(),
            fixed,
            cipher: security.cipher,
            entropy,
            peers,
            key_log: security.key_log.is_some().then(VecDeque::new),
        };
        new.take_keys(key);
        new
    }

    fn take_keys(&mut self, key: &ClusterKey) {
        let psk = |key| derive(key, &[b"wolfpack psk"]);
        self.psks = key.generations().map(|(name, key)| (name, psk(key))).collect();
        for (&node, peer) in &mut self.peers {
            peer.hello = hello_keys(key, self.me.node, node, &peer.shared);
            peer.guard = all_terminated::pair_keys(key, (node, self.me.node), &peer.shared);
        }
        self.key = key.clone();
    }

    /// Other generations of the cluster key: what goes on goes on, and sessions are replaced by such
    /// of the generation in use.
    pub(crate) fn set_keys(&mut self, key: &ClusterKey) {
        self.take_keys(key);
        for peer in self.peers.values_mut() {
            // One that was agreed stays: the peer may speak under it already.
            peer.offer = None;
            peer.renew = true;
        }
    }

    /// A peer is new, or another machine: nothing that was agreed with a former one holds.
    pub(crate) fn meet(
        &mut self,
        now: Instant,
        node: NodeId,
        networks: &BTreeSet<NetworkId>,
        fixed: PublicKey,
    ) {
        let shared = self.fixed.agree(&fixed).unwrap_or_else(|| self.entropy.draw());
        let mut peer = Peer::new(fixed, shared, networks, now);
        peer.hello = hello_keys(&self.key, self.me.node, node, &peer.shared);
        peer.guard = all_terminated::pair_keys(&self.key, (node, self.me.node), &peer.shared);
        self.peers.insert(node, peer);
    }

    /// Random bytes of this moment, for the keys that are made from now on.
    pub(crate) fn stir(&mut self, fresh: Key) {
        self.entropy.stir(fresh);
    }

    /// This machine stood still, and may have been set back in memory: what it had agreed and offered may
    /// have been used since, and be known to whoever recorded it. The instances go on under new keys.
    pub(crate) fn resumed(&mut self) {
        for peer in self.peers.values_mut() {
            (peer.next, peer.passed, peer.rival) = (None, None, None);
            (peer.former, peer.offer) = (None, None);
            peer.renew = true;
            if let Some(current) = &mut peer.current {
                current.over = true;
            }
        }
    }

    /// Whose end the guard of a peer proves, that speaks to this node alone.
    pub(crate) fn open_all_terminated(&self, datagram: &Datagram<'_>) -> Option<NodeInc> {
        all_terminated::open(datagram, &self.peers.get(&datagram.header.from)?.guard)
    }

    /// Whether a peer is to be refused for good, whatever keys it has; its session ends.
    pub(crate) fn expel(&mut self, node: NodeId, expelled: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.expelled = expelled;
            if expelled {
                let instance = peer.current.as_ref().map(|current| current.instance.inc);
                peer.floor = peer.floor.max(instance);
                peer.forget();
            }
        }
    }

    /// Refuses this instance of a peer, and those before it, for good; later ones may come. Whether a
    /// session ended with it.
    pub(crate) fn expel_instance(&mut self, who: NodeInc) -> bool {
        let Some(peer) = self.peers.get_mut(&who.node) else { return false };
        peer.floor = peer.floor.max(Some(who.inc));
        let over = peer.current.as_ref().is_some_and(|current| current.instance.inc <= who.inc);
        if over {
            peer.forget();
        }
        over
    }

    pub(crate) const fn tag(&self) -> ClusterTag {
        self.tag
    }

    /// The instance that there is a session with.
    pub(crate) fn instance(&self, node: NodeId) -> Option<NodeInc> {
        Some(self.peers.get(&node)?.current.as_ref()?.instance)
    }

    /// Whether hellos are to be sent to this peer now.
    pub(crate) fn greets(&mut self, now: Instant, node: NodeId) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        peer.age(now);
        peer.greets_from().is_some_and(|from| now >= from)
    }

    /// From when on hellos are to be sent to some peer; in the past, if now.
    pub(crate) fn greets_from(&self) -> Option<Instant> {
        self.peers.values().filter_map(Peer::greets_from).min()
    }

    /// The key of hellos in use with a peer.
    #[cfg(feature = "fuzz")]
    pub(crate) fn hello_key(&self, node: NodeId) -> Option<(Generation, &MacKey)> {
        self.peers.get(&node)?.hello.first().map(|(name, key)| (*name, key))
    }

    /// The next line for the key log.
    pub(crate) fn poll_key_log(&mut self) -> Option<String> {
        self.key_log.as_mut()?.pop_front()
    }

    /// A hello that nobody asked for: repeated until both sides have a session.
    pub(crate) fn seal_hello(&mut self, out: &mut Vec<u8>, network: NetworkId, to: NodeId) -> bool {
        let generation = self.psks[0].0;
        let Some(peer) = self.peers.get_mut(&to) else { return false };
        let mut answer = match peer.unconfirmed() {
            Some(session) => session.answer(),
            None => {
                let offer = offered(&mut peer.offer, &mut self.entropy, generation);
                let generation = offer.generation;
                let offer = offer.key.public();
                let echo = PublicKey([0; 32]);
                Answer { offer, generation, echo, wants_answer: true, agreed: false }
            }
        };
        answer.wants_answer = true;
        self.seal_answer(out, network, to, answer)
    }

    /// The answer to a hello; false if there is nothing to be said.
    pub(crate) fn seal_answer(
        &self,
        out: &mut Vec<u8>,
        network: NetworkId,
        to: NodeId,
        answer: Answer,
    ) -> bool {
        let Answer { offer, generation, echo, wants_answer, agreed } = answer;
        let keys = self.peers.get(&to).map_or(&[][..], |peer| &peer.hello);
        let Some((_, key)) = keys.iter().find(|(name, _)| *name == generation) else {
            return false;
        };
        let hello = Hello {
            inc: self.me.inc,
            salt: self.salt,
            offer,
            echo: (echo.0 != [0; 32]).then_some(echo),
            cipher: self.cipher,
            wants_answer,
            agreed,
        };
        let header = Header {
            kind: Kind::Hello,
            from: self.me.node,
            to: Some(to),
            network: network.0,
            protection: Protection::Mac,
            session: generation,
            tag: self.tag,
            counter: 0,
        };
        sign(out, &header, &hello.encode(), key);
        true
    }

    /// Completes a datagram of the session with `to`, begun by [`crate::packet::begin`]; false
    /// without one.
    pub(crate) fn seal(
        &mut self,
        out: &mut Vec<u8>,
        kind: Kind,
        network: NetworkId,
        to: NodeId,
    ) -> bool {
        let peer = self.peers.get_mut(&to);
        let session = peer.and_then(|peer| peer.current.as_mut()).filter(|session| !session.over);
        let Some(session) = session else { return false };
        let counter = session.counters.entry(network).or_insert(0);
        *counter += 1;
        session.sent += 1;
        let header = Header {
            kind,
            from: self.me.node,
            to: Some(to),
            network: network.0,
            protection: Protection::Sealed(session.send.cipher()),
            session: session.tag,
            tag: self.tag,
            counter: *counter,
        };
        seal_packet(out, &header, &session.send);
        true
    }

    /// A hello that came in on `network` from a peer. The caller has compared tag and receiver.
    pub(crate) fn greet(
        &mut self,
        now: Instant,
        network: NetworkId,
        datagram: &Datagram<'_>,
    ) -> Result<Greeted, DropReason> {
        let from = datagram.header.from;
        let peer = self.peers.get_mut(&from).ok_or(DropReason::UnknownSender)?;
        if peer.expelled {
            return Err(DropReason::Expelled(from));
        }
        let theirs = datagram.header.session;
        let key = peer.hello.iter().find(|(name, _)| *name == theirs);
        let (_, key) = key.ok_or(DropReason::WrongKey(from))?;
        if !datagram.signed_by(key) {
            return Err(DropReason::Forged(from));
        }
        let hello = Hello::decode(datagram.body).map_err(|_| DropReason::Malformed(from))?;
        if peer.floor.is_some_and(|floor| hello.inc <= floor) {
            return Err(DropReason::OldInstance(from));
        }
        // One that has not spoken yet has no more to show than this hello.
        if let Some(current) = peer.current.as_ref().filter(|current| current.used.is_some()) {
            if hello.inc < current.instance.inc {
                return Err(DropReason::OldInstance(from));
            }
            if hello.inc == current.instance.inc && hello.salt != current.salt {
                return Err(DropReason::Clone { node: from, inc: hello.inc });
            }
        }
        let generation = self.psks[0].0;
        let same_instance = peer.current.as_ref().is_some_and(|current| current.salt == hello.salt);
        let mut may_answer = || {
            let allowances = peer.answers.get_mut(&network);
            hello.wants_answer
                && allowances.is_some_and(|a| a[usize::from(same_instance)].take(now))
        };
        let known = [&peer.current, &peer.next, &peer.rival].into_iter().flatten();
        let same = |s: &&Session| hello.echo == Some(s.mine) && s.theirs == hello.offer;
        let known = known.filter(|session| !session.over).find(same);
        if let Some(session) = known {
            let mine = session.mine;
            let answer = session.answer();
            let answer = may_answer().then_some(answer);
            if hello.agreed {
                peer.confirm(&mine, &hello.offer);
            }
            return Ok(Greeted { established: None, answer });
        }
        // My present offer in it: its sender has heard this instance of mine just now.
        let offered_back = peer.offer.as_ref().is_some_and(|o| hello.echo == Some(o.key.public()));
        if !offered_back {
            // Late, or recorded: the session of this offer is in use on both sides.
            let used = |session: &Session| {
                session.used.is_some() && !session.over && session.theirs == hello.offer
            };
            if peer.current.as_ref().is_some_and(used) {
                return Ok(Greeted { established: None, answer: None });
            }
            let answer = may_answer().then(|| {
                let offer = offered(&mut peer.offer, &mut self.entropy, generation);
                Answer {
                    offer: offer.key.public(),
                    generation: offer.generation,
                    echo: hello.offer,
                    wants_answer: true,
                    agreed: false,
                }
            });
            return Ok(Greeted { established: None, answer });
        }
        let recent = |s: &Session| s.salt == hello.salt && now < s.born + AGREE_PAUSE;
        if [&peer.current, &peer.next, &peer.rival].into_iter().flatten().any(recent) {
            return Ok(Greeted { established: None, answer: None });
        }
        let instance = NodeInc::new(from, hello.inc);
        let mut session =
            self.agree(now, instance, theirs, &hello).ok_or(DropReason::Malformed(from))?;
        session.confirmed = hello.agreed;
        // Not rationed: an offer is given back once.
        let answer = hello.wants_answer.then_some(session.answer());
        let Some(peer) = self.peers.get_mut(&from) else { return Err(DropReason::UnknownSender) };
        if peer.current.is_none() {
            // Somebody has to speak first.
            (peer.current, peer.renew) = (Some(session), false);
            return Ok(Greeted { established: Some(instance), answer });
        }
        if same_instance {
            let mine = session.mine;
            (peer.passed, peer.renew) = (peer.next.replace(session), false);
            if hello.agreed {
                peer.confirm(&mine, &hello.offer);
            }
        } else {
            peer.rival = Some(session);
        }
        Ok(Greeted { established: None, answer })
    }

    /// Makes the session of my present offer, which is used up by it, and a hello.
    fn agree(
        &mut self,
        now: Instant,
        instance: NodeInc,
        generation: Generation,
        hello: &Hello,
    ) -> Option<Session> {
        let peer = self.peers.get_mut(&instance.node)?;
        let offer = peer.offer.take()?;
        let psk = |name| self.psks.iter().find(|(n, _)| *n == name).map(|(_, key)| key);
        let secrets = Secrets {
            offer: &offer.key,
            fixed: &self.fixed,
            fixed_shared: &peer.shared,
            my_generation: psk(offer.generation)?,
            their_generation: psk(generation)?,
        };
        let mine = Side {
            instance: self.me,
            salt: self.salt,
            offer: offer.key.public(),
            fixed: self.fixed.public(),
            generation: offer.generation,
            cipher: self.cipher,
        };
        let theirs = Side {
            instance,
            salt: hello.salt,
            offer: hello.offer,
            fixed: peer.fixed,
            generation,
            cipher: hello.cipher,
        };
        let Agreement { tag, send, receive, keys } = agree(self.cluster, &mine, &theirs, &secrets)?;
        if let Some(log) = &mut self.key_log {
            log.push_back(key_log_line(tag, self.me.node, instance.node, &keys));
        }
        Some(Session {
            instance,
            salt: hello.salt,
            mine: mine.offer,
            theirs: hello.offer,
            generation: mine.generation,
            tag,
            send,
            receive,
            born: now,
            confirmed: false,
            over: false,
            used: None,
            sent: 0,
            counters: BTreeMap::new(),
            windows: BTreeMap::new(),
        })
    }

    /// Checks a datagram of a session that came in on `network`: whose instance sent it, and what it
    /// says. Says so once for each datagram. The caller has compared tag and receiver. `space` is
    /// for the readable body; its former content is lost.
    pub(crate) fn open<'s>(
        &mut self,
        now: Instant,
        network: NetworkId,
        datagram: &Datagram<'_>,
        space: &'s mut Vec<u8>,
    ) -> Result<Opened<'s>, DropReason> {
        let header = &datagram.header;
        let from = header.from;
        let peer = self.peers.get_mut(&from).ok_or(DropReason::UnknownSender)?;
        if peer.expelled {
            return Err(DropReason::Expelled(from));
        }
        let current = peer.current.as_mut().ok_or(DropReason::NoSession)?;
        if current.used.is_some_and(|used| now >= used + GRACE) {
            peer.former = None;
            peer.passed.take_if(|_| peer.next.is_none());
        }
        let others = [&mut peer.next, &mut peer.rival, &mut peer.former, &mut peer.passed];
        let others = others.into_iter().flatten();
        let session = std::iter::once(current).chain(others).find(|s| s.tag == header.session);
        let session = session.filter(|session| session.holds(now));
        let session = session.ok_or(DropReason::OtherSession(from))?;
        let window = session.windows.entry(network).or_insert_with(ReplayWindow::new);
        // Looked at first, because it is cheaper than opening.
        if !window.is_new(header.counter) {
            return Err(DropReason::Replayed(from));
        }
        let body = datagram.open(&session.receive, space).ok_or(DropReason::Forged(from))?;
        window.admit(header.counter);
        let instance = session.instance;
        let mine = session.mine;
        let theirs = session.theirs;
        let first = session.used.is_none();
        session.used.get_or_insert(now);
        let rival = peer.rival.take_if(|rival| first && rival.is(&mine, &theirs));
        let begins = rival.is_some();
        if begins {
            (peer.current, peer.next, peer.passed, peer.former) = (rival, None, None, None);
        } else if first {
            // Who speaks first is the one; a later instance may still come.
            peer.rival.take_if(|rival| rival.instance.inc <= instance.inc);
        }
        peer.confirm(&mine, &theirs);
        Ok(Opened { instance, begins, body })
    }
}

/// The present offer to a peer, made when it is needed.
fn offered<'a>(
    offer: &'a mut Option<Offer>,
    entropy: &mut Entropy,
    generation: Generation,
) -> &'a Offer {
    offer.get_or_insert_with(|| Offer { key: NodeKey::from_bytes(*entropy.draw()), generation })
}

/// `SESSION name lower-node higher-node key-of-lower key-of-higher`, in hexadecimal but for the
/// nodes.
fn key_log_line(tag: u32, a: NodeId, b: NodeId, keys: &[Key; 2]) -> String {
    let mut line = String::with_capacity(160);
    let low = a.min(b).get();
    let high = a.max(b).get();
    let [first, second] = keys.each_ref().map(|key| hex::encode(key.as_slice()));
    let _ = write!(line, "SESSION {tag:08x} {low} {high} {} {}", *first, *second);
    line
}

#[cfg(test)]
mod tests;
