//! The checks of a resource that is online: when they are due, and what follows from a failed one.

use std::os::fd::BorrowedFd;

use wolfpack_host::boottime;
use wolfpack_resource::kind::{Authority, Fault, Progress};
use wolfpack_types::Instant;
use wolfpack_types::monitor::{EntryPoint, MonitorEvent};

use super::periods::after;
use super::{CHECK_AGAIN, HANGS, State, Worker};
use crate::monitor::Note;
use crate::monitor::actor::Actor;
use crate::monitor::pool::CallSite;
use crate::monitor::reactor::TICK;
use crate::monitor::texts::clean;

impl Worker {
    /// When it wants to be looked at again.
    pub(in crate::monitor) fn next_deadline(&self) -> Instant {
        match self.state {
            State::On { looks_at, is_at, house_at } => looks_at.min(is_at).min(house_at),
            State::Coming { again, .. } | State::Going { again, .. } => again,
            State::Off | State::Failed => Instant::FAR,
        }
    }

    /// What is watched for it.
    pub(in crate::monitor) fn watched(&self) -> Option<BorrowedFd<'_>> {
        match self.state {
            State::Off | State::Failed => None,
            _ => self.kind.as_ref()?.watch(),
        }
    }

    /// Whether a look that nothing but the time has brought about leaves what is watched as it is: the
    /// kernel's one message is still to come.
    pub(in crate::monitor) fn watched_on(&self) -> bool {
        let steady = matches!(self.state, State::On { .. });
        steady && self.kind.as_ref().is_some_and(|kind| !kind.watch_changes())
    }

    /// Its time has come, or its watched descriptor is readable (`stirred`).
    pub(in crate::monitor) fn look(
        &mut self,
        stirred: bool,
        actor: &Actor,
        site: &mut CallSite<'_>,
    ) {
        match self.state {
            State::Coming { call, mode, .. } => match self.proceed(site, EntryPoint::Online) {
                Ok(Progress::Pending { again }) => {
                    self.state = State::Coming { call, mode, again: boottime() + again };
                }
                Ok(Progress::Done) => self.end_online(call, Ok(()), site),
                Err(fault) => self.end_online(call, Err(fault), site),
            },
            State::Going { call, .. } => match self.proceed(site, EntryPoint::Offline) {
                Ok(Progress::Pending { again }) => {
                    self.state = State::Going { call, again: boottime() + again };
                }
                Ok(Progress::Done) => self.end_offline(call, Ok(()), site),
                Err(fault) => self.end_offline(call, Err(fault), site),
            },
            State::On { .. } => self.watch(stirred, site),
            State::Off | State::Failed => {}
        }
        self.report_concerns();
        self.take_deferred(actor, site);
    }

    /// Runs the checks that are due. A check that a terminate overtakes is killed, which says
    /// nothing about the resource; the terminate's job follows and answers.
    fn watch(&mut self, stirred: bool, site: &mut CallSite<'_>) {
        let State::On { mut looks_at, mut is_at, mut house_at } = self.state else { return };
        let now = boottime();
        // It may have been woken a little early, beside others: twice would be once too often.
        let soon = now + TICK;
        let policy = self.spec.policy;
        // A new main process may be in a new control group.
        let may_have_changed = stirred && !self.watched_on() || soon >= is_at;
        let mut health = Ok(());
        if stirred || soon >= looks_at {
            looks_at = after(now, policy.looks_alive_ms);
            // A resource that does not look alive is asked thoroughly at once; that decides.
            if let Err(looks) = self.call(site, EntryPoint::LooksAlive, |kind| kind.looks_alive()) {
                if self.authority.cancelled() {
                    return;
                }
                tracing::warn!(resource = self.spec.name, "does not look alive: {looks}");
                // One that hangs would only hang once more.
                let hangs = boottime().since(now) >= HANGS;
                let checked = if hangs {
                    Err(looks.clone())
                } else {
                    self.call(site, EntryPoint::IsAlive, |kind| kind.is_alive())
                };
                health = checked.map_err(|fault| {
                    if fault == looks { fault } else { Fault(format!("{looks}; {fault}")) }
                });
                is_at = after(now, policy.is_alive_ms);
            }
        }
        if health.is_ok() && soon >= is_at {
            is_at = after(now, policy.is_alive_ms);
            health = self.call(site, EntryPoint::IsAlive, |kind| kind.is_alive());
        }
        if health.is_ok()
            && let Some(load) = self.load(now)
        {
            let _ = self.shared.notes.send(Note::Load { resource: self.spec.id, load });
        }
        if now >= house_at {
            house_at = self.kind.as_mut().and_then(|k| k.housekeeping(now)).unwrap_or(Instant::FAR);
        } else if stirred {
            house_at = now;
        }
        if self.is_interrupted() {
            looks_at = boottime() + CHECK_AGAIN;
        }
        self.state = State::On { looks_at, is_at, house_at };
        match health {
            Ok(()) if may_have_changed || self.holdable != self.fingerprint() => {
                self.record_hold(true)
            }
            Err(_) if self.shared.context.interrupted(now) => {
                let is_at = boottime() + CHECK_AGAIN;
                self.state = State::On { looks_at, is_at, house_at };
            }
            Err(fault) if !self.authority.cancelled() => self.fail(&fault),
            Ok(()) | Err(_) => {}
        }
    }

    fn is_interrupted(&self) -> bool {
        self.kind.as_ref().is_some_and(|kind| kind.is_interrupted())
    }

    pub(super) fn fail(&mut self, fault: &Fault) {
        self.state = State::Failed;
        if self.is_interrupted() {
            return self.report(MonitorEvent::Stopped {
                resource: self.spec.id,
                why: clean(&self.spec, &fault.0),
            });
        }
        let resource = self.spec.id;
        let why = self.explain(fault);
        tracing::error!(resource = self.spec.name, "failed: {why}");
        let _ = self.shared.notes.send(Note::Failed { resource, why });
    }
}
