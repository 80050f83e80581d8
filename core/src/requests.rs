//! Request dispatch: every request to the core enters here and is answered by the manager
//! responsible for its verb. The verb table ([`wolfpack_admin::verbs`]) lists what each verb
//! requires and does. The service has already checked the caller's rights.

use std::collections::BTreeSet;

use wolfpack_admin::api::{ErrorKind, ErrorReply, Reply, Request, refused};
use wolfpack_admin::call::Call;
use wolfpack_types::codec::encoded_bytes;
use wolfpack_types::monitor::CONTROL_OUTPUT;
use wolfpack_types::tree::is_clusters_own;
use wolfpack_types::update::{Refusal, UPDATE_BYTES_MAX, Update};
use wolfpack_types::{Instant, NodeId, Rule};

use crate::{Core, Output, control_codes};

/// What is answered at once; none where the answer comes later.
type Answer = Option<Reply>;

impl Core {
    /// A request. `entropy` makes new identities and random placement.
    pub(crate) fn on_call(&mut self, now: Instant, id: u64, entropy: u128, call: &Call) {
        self.asked(call);
        let answer = if call.request.changes() {
            self.on_change(now, id, entropy, call)
        } else {
            self.on_question(now, id, &call.request)
        };
        if let Some(reply) = answer {
            self.output(Output::Reply { id, reply });
        }
    }

    fn on_question(&mut self, now: Instant, id: u64, request: &Request) -> Answer {
        match request {
            Request::NetworkStatus { .. } | Request::NetworkInterfaceStatus => {
                self.on_network_question(id, request);
                None
            }
            Request::TreeWatch { key, recursive } => {
                self.watch(id, key, *recursive);
                None
            }
            Request::ResourceOutput { resource, .. } => {
                self.pass_code(id, resource, CONTROL_OUTPUT, "").err().map(|why| refuse(&why))
            }
            Request::TreeGet { key, .. } | Request::TreeList { key, .. }
                if !is_clusters_own(key) && self.config.rules.holds(Rule::ReadBarrier) =>
            {
                self.on_read(now, id, request)
            }
            _ => Some(self.status_reply(now, request).unwrap_or_else(|| not_here(request))),
        }
    }

    /// A read that sees every update which was answered before it, or is refused (P8).
    fn on_read(&mut self, now: Instant, id: u64, request: &Request) -> Answer {
        let is_stranded = self.membership.no_quorum.is_noted() && !self.has_lease(now);
        if self.membership.installed.is_none() || is_stranded {
            let why = self.waiting_for(now).unwrap_or_default();
            return Some(refuse(&Refusal::NoQuorum(format!("waiting for {why}"))));
        }
        self.read_after_barrier(now, id, request);
        None
    }

    fn on_change(&mut self, now: Instant, id: u64, entropy: u128, call: &Call) -> Answer {
        let request = &call.request;
        let trial = call.is_trial();
        // What ends here saves the last of its files.
        let saves = matches!(request, Request::TreeApply { .. });
        // An evicted node that still waits to hand over may have the only database that is left.
        let rescues = matches!(request, Request::QuorumForce { .. }) && !self.is_told_to_stop();
        if self.exiting || self.leave.is_some() && !saves && !rescues {
            let what = "the cluster service of this node is stopping";
            return Some(refusal(ErrorKind::Busy, what, "use another node"));
        }
        match request {
            Request::QuorumForce { dead } if trial => {
                return Some(judged(self.may_force(now, dead, false).map(drop)));
            }
            Request::QuorumForce { dead } => {
                self.force_quorum(now, id, dead, false);
                return None;
            }
            Request::ResourceControl { resource, code, input } if !trial => {
                let input = input.expose();
                let passed = control_codes::check(*code, input)
                    .and_then(|()| self.pass_code(id, resource, *code, input));
                return passed.err().map(|why| refuse(&why));
            }
            Request::NodeDiscard if trial => return Some(judged(self.may_discard(now))),
            Request::NodeDiscard => {
                self.discard(now, id);
                return None;
            }
            _ => {}
        }
        // One of two nodes may wait for long, and the request must not take effect after a take-over.
        let is_stranded = self.membership.no_quorum.is_noted() && self.database.is_pair();
        if self.membership.installed.is_none() || is_stranded && !self.has_lease(now) {
            // The own database may be behind: what the request means is not known here.
            let why = self.waiting_for(now).unwrap_or_default();
            return Some(refuse(&Refusal::NoQuorum(format!("waiting for {why}"))));
        }
        let update = match self.update_for(request, entropy) {
            Ok(update) => update,
            Err(reply) => return Some(*reply),
        };
        if trial {
            // The changes of a text were tried one on top of the other; it may be carried out in parts.
            let tried = matches!(request, Request::ConfigApply { .. });
            let possible = if tried { Ok(()) } else { self.possible(now, &update) };
            return Some(judged(possible.map_err(|refusal| refused(&refusal))));
        }
        if let Err(refusal) = self.survivable(now, &update) {
            return Some(refuse(&refusal));
        }
        self.membership.pair.note_change(|| call.event().map(|_| request.in_words()));
        self.submit(now, update, Some(id));
        None
    }

    /// The update that does what is asked for.
    fn update_for(&mut self, request: &Request, entropy: u128) -> Result<Update, Box<Reply>> {
        let placed = self.networks.interfaces.with_network(&self.config, &self.database, request);
        let request = placed.as_ref().unwrap_or(request);
        self.partner_must_know(request).map_err(|why| refuse(&why))?;
        let up = self.members_that_stay();
        if *request == Request::ClusterUpgrade {
            return self.raised().map_err(|why| refuse(&Refusal::Invalid(why)).into());
        }
        let update = self.control.translate(&mut self.database, &up, request, entropy)?;
        update.ok_or_else(|| not_here(request).into())
    }

    /// Empty without a view.
    #[must_use]
    pub fn members_that_stay(&self) -> BTreeSet<NodeId> {
        let members = self.membership.installed.iter().flat_map(|v| v.members.keys().copied());
        members.filter(|n| !self.membership.leaving.contains(n)).collect()
    }

    /// Whether the locker would take an update, as far as this node's copy of the database says. (Only the real
    /// one counts the room at the witness.)
    fn possible(&mut self, now: Instant, update: &Update) -> Result<(), Refusal> {
        let bytes = encoded_bytes(update);
        if bytes > UPDATE_BYTES_MAX {
            return Err(Refusal::Invalid(format!(
                "the update has {bytes} bytes, and {UPDATE_BYTES_MAX} go at once: divide it"
            )));
        }
        self.survivable(now, update)?;
        self.database.check(update)
    }
}

fn refusal(kind: ErrorKind, what: impl Into<String>, advice: &str) -> Reply {
    Reply::Error(ErrorReply::new(kind, what, advice))
}

fn refuse(refusal: &Refusal) -> Reply {
    Reply::Error(refused(refusal))
}

/// The answer to a trial.
fn judged(possible: Result<(), ErrorReply>) -> Reply {
    possible.map_or_else(Reply::Error, |()| Reply::Done { seq: 0 })
}

/// A request that another part of the service serves; the core has no answer of its own to it.
fn not_here(request: &Request) -> Reply {
    let what = format!("the cluster core does not serve '{}'", request.in_words());
    refusal(ErrorKind::Invalid, what, "")
}
