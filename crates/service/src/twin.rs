//! Keeps a copy of this machine out of the cluster while the original runs (P7).
//!
//! The first instance of a boot holds a roll call before it speaks to guard, peers or witness, so a
//! copy leaves no trace there. A running instance answers, and reports the caller in the tree.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io, thread};

use crossbeam_channel::{Receiver, bounded};
use wolfpack_host::boottime;
use wolfpack_netdrv::roll_call::{Heard, RollCall, Word};
use wolfpack_types::config::Config;
use wolfpack_types::facts::TWIN;
use wolfpack_types::{Incarnation, NodeId};

use crate::api::ApiCall;
use crate::lease::Lease;
use crate::missing_disks::keep;
use crate::post::Post;
use crate::signals::Leave;
use crate::systemd;

/// The calls after a boot, and the wait for an answer to each. An original that is silent for so long
/// is about to be taken for lost anyway.
const CALLS: u32 = 4;
const ANSWER: Duration = Duration::from_millis(100);
/// Between the calls of a machine that stays out, or has no lease.
const PERIOD: Duration = Duration::from_secs(1);
/// A twin that is silent for so long is no longer reported.
const GONE: Duration = Duration::from_secs(10);

/// A boot of this machine in which no other machine has answered for the node.
#[derive(Debug)]
pub(crate) struct Boot {
    /// Its first instance.
    pub(crate) first: Incarnation,
    /// Has the kernel's boot id and `first`. Containers share the id, but not the run directory.
    note: PathBuf,
    roll: Option<RollCall>,
}

impl Boot {
    /// Holds the roll call, unless this boot has passed one. None: another machine has answered, and
    /// this one has stayed out until it was asked to leave.
    pub(crate) fn enter(config: &Config, me: Incarnation, leave: &Receiver<Leave>) -> Option<Self> {
        let mut roll = RollCall::open(config)
            .inspect_err(|e| tracing::warn!("a copy of this machine would not be noticed: {e}"))
            .ok();
        let note = config.run_dir.join("boot");
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let noted = fs::read_to_string(&note).unwrap_or_default();
        if let Some(first) = noted.strip_prefix(&id).and_then(|rest| rest.parse().ok()) {
            return Some(Self { first: Incarnation(first), note, roll });
        }
        if let Some(roll) = &mut roll
            && let Some(original) = (0..CALLS).find_map(|_| call(roll))
        {
            stay_out(roll, &config.name, original, leave);
            return None;
        }
        if let Err(e) = fs::write(&note, format!("{id}{}", me.0)) {
            tracing::warn!(
                "cannot write {}, so a restart will count as a boot: {e}",
                note.display()
            );
        }
        Some(Self { first: me, note, roll })
    }

    /// Answers and reports twins from now on, in two threads: a busy core must delay no answer.
    ///
    /// # Errors
    /// There can be no thread.
    pub(crate) fn answer(self, me: NodeId, lease: Lease, calls: Post<ApiCall>) -> io::Result<()> {
        let Some(mut roll) = self.roll else { return Ok(()) };
        let (found, twins) = bounded(1);
        let answer = move || {
            loop {
                // A copy that was connected after its roll call may have taken this machine's place.
                let displaced = !lease.holds(boottime()) && roll.say(Word::Call);
                let until = boottime() + PERIOD;
                while let Some(heard) = roll.hear(until) {
                    if heard.word == Word::Call {
                        roll.say(Word::Answer);
                    } else if heard.live && displaced {
                        // The next instance then asks first. The note may be gone already.
                        let _ = fs::remove_file(&self.note);
                    }
                    if heard.live {
                        // One that waits says the same.
                        let _ = found.try_send(heard);
                    }
                }
            }
        };
        let report = move || -> Option<()> {
            let mut twin = None;
            loop {
                // A twin has an address on each network: keeping the first one spares updates.
                twin = twins.recv_timeout(GONE).ok().map(|heard| twin.unwrap_or(heard));
                keep(&calls, me, TWIN, twin.into_iter().map(mac).collect())?;
            }
        };
        thread::Builder::new().name("roll-call".into()).spawn(answer)?;
        thread::Builder::new().name("twin".into()).spawn(report).map(drop)
    }
}

fn call(roll: &mut RollCall) -> Option<Heard> {
    let until = roll.say(Word::Call).then(|| boottime() + ANSWER)?;
    std::iter::from_fn(|| roll.hear(until)).find(|heard| heard.live && heard.word == Word::Answer)
}

/// Keeps calling, so that the original keeps reporting. A silence does not end this: the original may
/// only be rebooting.
fn stay_out(roll: &mut RollCall, name: &str, original: Heard, leave: &Receiver<Leave>) {
    let why = format!(
        "node '{name}' already runs on the machine with the MAC address {}, so this one is probably \
         a copy, and stays out of the cluster. To use it instead, switch the other off and restart \
         wolfpackd here",
        mac(original)
    );
    tracing::error!("{why}");
    while leave.try_recv().is_err() {
        systemd::idles(&why);
        roll.say(Word::Call);
        let until = boottime() + PERIOD;
        while roll.hear(until).is_some() {}
    }
}

fn mac(heard: Heard) -> String {
    heard.mac.map(|byte| format!("{byte:02x}")).join(":")
}
