//! The rule by which the service stands in for a guard that hangs (H17).
//!
//! A thread of the service drives it, and so does the simulator. It does not depend on the core,
//! which may be busy or over when the lease ends.

use std::time::Duration;

use crate::Instant;

/// How often the guard's answer is looked for. Each wait counts from the look before it, so a pause
/// of the whole machine uses up only one, and the guard still gets its turn.
const LOOKS: u32 = 2;

/// What the service reads in the shared section.
#[derive(Clone, Copy, Debug)]
pub struct Sight {
    pub lease_end: Instant,
    /// When the guard last read the lease.
    pub guard_beat: Instant,
    /// The guard holds the resources, or ends them.
    pub is_silencing: bool,
    /// From the end of this lease until everything must be silent.
    pub margin: Duration,
}

/// What the service is to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Duty {
    /// Nothing, until there is a lease again.
    Rest,
    /// Look again at this time, or when the lease has become shorter.
    Wait(Instant),
    /// Wake the guard, and look again at this time.
    Ask(Instant),
    /// Freeze all resources, and kill the guard.
    Enforce,
}

/// Watches that the guard acts on each end of the lease. The guard has the first half of the margin,
/// and the service the second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Deputy {
    #[default]
    Resting,
    Leased,
    Asked {
        at: Instant,
        looks: u32,
        next: Instant,
    },
}

impl Deputy {
    /// May be called at any time, and must be called when the last [`Duty`] says so.
    pub fn look(&mut self, now: Instant, sight: Sight) -> Duty {
        // No other node has been given a group while a lease holds (P10.11).
        if now < sight.lease_end {
            *self = Self::Leased;
            return Duty::Wait(sight.lease_end);
        }
        let later = now + sight.margin / 2 / LOOKS;
        match *self {
            Self::Resting => Duty::Rest,
            Self::Leased => {
                *self = Self::Asked { at: now, looks: 1, next: later };
                Duty::Ask(later)
            }
            Self::Asked { at, .. } if sight.is_silencing || sight.guard_beat >= at => {
                *self = Self::Resting;
                Duty::Rest
            }
            Self::Asked { next, .. } if now < next => Duty::Wait(next),
            Self::Asked { looks: LOOKS, .. } => Duty::Enforce,
            Self::Asked { at, looks, .. } => {
                *self = Self::Asked { at, looks: looks + 1, next: later };
                Duty::Wait(later)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUNG: Sight = Sight {
        lease_end: Instant(700),
        guard_beat: Instant(600),
        is_silencing: false,
        margin: Duration::from_nanos(200),
    };

    fn asked() -> Deputy {
        let mut deputy = Deputy::default();
        assert_eq!(deputy.look(Instant(0), HUNG), Duty::Wait(Instant(700)));
        assert_eq!(deputy.look(Instant(700), HUNG), Duty::Ask(Instant(750)));
        deputy
    }

    #[test]
    fn a_silent_guard_has_half_of_the_margin() {
        let mut deputy = asked();
        assert_eq!(deputy.look(Instant(710), HUNG), Duty::Wait(Instant(750)));
        assert_eq!(deputy.look(Instant(750), HUNG), Duty::Wait(Instant(800)));
        assert_eq!(deputy.look(Instant(800), HUNG), Duty::Enforce);
    }

    #[test]
    fn a_guard_that_holds_or_has_read_the_lease_is_left_alone() {
        for sight in
            [Sight { is_silencing: true, ..HUNG }, Sight { guard_beat: Instant(700), ..HUNG }]
        {
            let mut deputy = asked();
            assert_eq!(deputy.look(Instant(750), sight), Duty::Rest);
            assert_eq!(deputy.look(Instant(9000), HUNG), Duty::Rest);
        }
    }

    #[test]
    fn a_lease_that_returns_ends_the_question() {
        let renewed = Sight { lease_end: Instant(1400), ..HUNG };
        let mut deputy = asked();
        assert_eq!(deputy.look(Instant(760), renewed), Duty::Wait(Instant(1400)));
        assert_eq!(deputy.look(Instant(1400), renewed), Duty::Ask(Instant(1450)));
    }

    #[test]
    fn a_pause_of_the_machine_leaves_the_guard_its_turn() {
        assert_eq!(asked().look(Instant(9000), HUNG), Duty::Wait(Instant(9050)));
    }

    #[test]
    fn a_node_that_never_had_a_lease_runs_nothing() {
        assert_eq!(Deputy::default().look(Instant(9000), HUNG), Duty::Rest);
    }
}
