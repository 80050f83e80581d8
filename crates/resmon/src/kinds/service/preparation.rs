//! Runs a unit's command before a planned move, beside its checks.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use wolfpack_resource::kind::Fault;
use wolfpack_supervision::action::{Action, Keep};

const WAIT: Duration = Duration::from_millis(100);

/// Dropping it ends the command.
pub(super) struct Preparation {
    outcome: Receiver<Result<(), Fault>>,
    _wanted: Arc<()>,
}

impl Preparation {
    pub(super) fn start(action: Action) -> Result<Self, Fault> {
        let (tell, outcome) = channel();
        let wanted = Arc::new(());
        let asker = Arc::downgrade(&wanted);
        let go_on = move || asker.upgrade().map(drop).ok_or_else(|| "the unit stops".into());
        let run = move || {
            tell.send(action.run(None, Keep::End, &go_on).and_then(|mut outcome| {
                outcome.secrets.add_arguments(&action.arguments);
                if outcome.status == Some(0) { Ok(()) } else { Err(Fault(outcome.line())) }
            }))
        };
        std::thread::Builder::new().name("prepare".into()).spawn(run).map_err(|e| Fault::of(&e))?;
        Ok(Self { outcome, _wanted: wanted })
    }

    /// Waits a moment. None while the command runs.
    pub(super) fn outcome(&self) -> Option<Result<(), Fault>> {
        match self.outcome.recv_timeout(WAIT) {
            Err(RecvTimeoutError::Timeout) => None,
            said => Some(said.unwrap_or(Ok(()))),
        }
    }
}
