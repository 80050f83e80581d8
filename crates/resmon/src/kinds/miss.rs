//! The results of a check that has not passed. Only evidence that the application is dead fails it.

use std::time::Duration;

use wolfpack_host::boottime;
use wolfpack_kinds::health::RESULT;
use wolfpack_resource::kind::Fault;
use wolfpack_supervision::action::{Action, Outcome};
use wolfpack_types::Instant;
use wolfpack_types::condition::{Concern, ConcernKind};

/// A server that serves nobody for so long is dead, whatever keeps it busy.
const BUSY_MAX: Duration = Duration::from_mins(5);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Miss {
    /// It answers, but with an error or late.
    Unwell(String),
    /// It lives, and serves nobody at present.
    Busy(String),
    /// It could not be asked.
    Unknown(String),
    /// No answer came in time.
    Silent(String),
    Dead(String),
}

impl Miss {
    /// Runs a check. Without a miss, the exit status is still to be read.
    pub(super) fn of(
        action: &Action,
        run: impl FnOnce(&Action) -> Result<Outcome, Fault>,
    ) -> Result<Outcome, Self> {
        let began = boottime();
        let is_late = || boottime() >= began + action.timeout;
        let outcome = run(action)
            .map_err(|Fault(why)| if is_late() { Self::Silent(why) } else { Self::Unknown(why) })?;
        if let Some(said) = Self::said_in(&outcome) {
            return Err(said);
        }
        // A shell that cannot fork exits like one whose command has failed.
        match (outcome.status != Some(0)).then(|| std::thread::Builder::new().spawn(|| ())) {
            Some(Err(e)) => Err(Self::Unknown(format!("no process can be started: {e}"))),
            _ => Ok(outcome),
        }
    }

    fn said_in(outcome: &Outcome) -> Option<Self> {
        let text = String::from_utf8_lossy(&outcome.words);
        let word = text.lines().rev().find_map(|line| line.trim().strip_prefix(RESULT))?;
        let rest =
            Vec::from_iter(text.lines().filter(|line| !line.trim().starts_with(RESULT))).join("\n");
        let why = Outcome { words: rest.into_bytes(), ..outcome.clone() }.line();
        match &*word.trim().to_ascii_lowercase() {
            "unwell" => Some(Self::Unwell(why)),
            "busy" => Some(Self::Busy(why)),
            "unknown" => Some(Self::Unknown(why)),
            _ => None,
        }
    }

    pub(super) fn into_reason(self) -> String {
        let (Self::Unwell(why)
        | Self::Busy(why)
        | Self::Unknown(why)
        | Self::Silent(why)
        | Self::Dead(why)) = self;
        why
    }
}

/// What the last check of one kind has found short of death.
#[derive(Debug, Default)]
pub(super) struct Warning {
    pub(super) text: Option<String>,
    busy_since: Option<Instant>,
}

impl Warning {
    /// Fails if the application is dead.
    pub(super) fn judge(&mut self, result: Result<(), Miss>) -> Result<(), Fault> {
        self.judge_at(boottime(), result)
    }

    fn judge_at(&mut self, now: Instant, result: Result<(), Miss>) -> Result<(), Fault> {
        self.busy_since.take_if(|_| matches!(result, Ok(()) | Err(Miss::Unwell(_))));
        self.text = match result {
            Ok(()) => None,
            Err(Miss::Unwell(why)) => Some(format!("it answers, but is unwell: {why}")),
            Err(Miss::Unknown(why)) => Some(format!("its check cannot run: {why}")),
            Err(Miss::Busy(why)) if now < *self.busy_since.get_or_insert(now) + BUSY_MAX => {
                Some(format!("it is busy, and serves nobody: {why}"))
            }
            Err(Miss::Busy(why)) => {
                return Err(Fault(format!("it has been busy for {} s: {why}", BUSY_MAX.as_secs())));
            }
            Err(Miss::Silent(why) | Miss::Dead(why)) => return Err(Fault(why)),
        };
        Ok(())
    }
}

/// Those of both checks of a resource: a quick one that passes says nothing about the thorough one.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) quick: Warning,
    pub(super) thorough: Warning,
}

impl Warnings {
    /// A thorough check that has warned is repeated with each quick one, so that the warning ends with the trouble.
    pub(super) const fn needs_thorough(&self) -> bool {
        self.thorough.text.is_some() && self.quick.text.is_none()
    }

    pub(super) fn concerns(&self) -> Vec<Concern> {
        ConcernKind::Check.of(self.quick.text.clone().or_else(|| self.thorough.text.clone()))
    }
}

#[cfg(test)]
mod tests {
    use wolfpack_supervision::action::Keep;

    use super::*;

    #[test]
    fn a_check_says_its_result_whatever_its_exit_status() {
        let run = |program, script, seconds| {
            let action = Action::tool(program, &["-c", script], Duration::from_secs(seconds));
            Miss::of(&action, |action| action.run(None, Keep::End, &|| Ok(())))
                .map(|outcome| outcome.status)
        };
        assert_eq!(
            run("sh", "echo full; echo WOLFPACK_HEALTH=unwell", 60),
            Err(Miss::Unwell("full".into()))
        );
        assert_eq!(
            run("sh", "echo ' WOLFPACK_HEALTH=Unknown\r'; echo 503; exit 1", 60),
            Err(Miss::Unknown("503".into()))
        );
        assert_eq!(run("sh", "echo WOLFPACK_HEALTH=fine; exit 3", 60), Ok(Some(3)));
        assert!(matches!(run("sh", "sleep 60", 0), Err(Miss::Silent(_))));
        assert!(matches!(run("/no/sh", "", 60), Err(Miss::Unknown(_))));
    }

    #[test]
    fn only_death_and_lasting_business_fail() {
        let mut warning = Warning::default();
        let mut lives = |minute, miss: fn(String) -> Miss| {
            warning
                .judge_at(Instant::ZERO + Duration::from_mins(minute), Err(miss(String::new())))
                .is_ok()
        };
        assert!(lives(0, Miss::Unknown) && lives(60, Miss::Unknown) && lives(61, Miss::Busy));
        assert!(lives(65, Miss::Unwell) && lives(70, Miss::Busy) && lives(74, Miss::Busy));
        assert!(!lives(75, Miss::Busy) && !lives(76, Miss::Dead) && !lives(77, Miss::Silent));
    }
}
