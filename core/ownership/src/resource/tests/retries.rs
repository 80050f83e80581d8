//! Tests of further attempts: pauses, reasons that end, and failures of the surroundings.

use std::collections::BTreeMap;

use wolfpack_database::fixtures::{gid, node, rid};
use wolfpack_types::facts::LACKING;
use wolfpack_types::monitor::{MonitorEvent, Obstacle};
use wolfpack_types::objects::{Group, ResourceState, Wanted};
use wolfpack_types::policy::{Rejection, RestartAction};

use super::{Rig, want};
use crate::resource::ResourceInput;

impl Rig {
    /// `web` is online, and its resources have no restarts.
    fn fragile() -> Self {
        let mut rig = Self::online();
        for id in [1, 2, 3] {
            rig.policy(id, |r| r.policy.restart_threshold = 0);
        }
        rig
    }

    fn web(&mut self) -> &mut Group {
        self.db.groups_mut().get_mut(&gid(1)).unwrap()
    }

    /// Everything that is proposed is carried out.
    fn commit(&mut self) -> Vec<String> {
        let mut out = Vec::new();
        while !self.proposals.is_empty() {
            out.extend(self.apply_proposals());
        }
        out
    }

    /// The application fails, and its group stays.
    fn stays_failed(&mut self) {
        assert!(self.failed(3).contains(&"fail web".into()));
        self.done(3, Ok(()));
        self.commit();
    }

    /// The attempt comes after exactly this pause, which the others were told, and the start succeeds.
    fn is_retried_after(&mut self, ms: u64) {
        let told =
            self.db.resources()[&rid(3)].condition.restart_ms.map(std::time::Duration::from_millis);
        assert_eq!(told.map(wolfpack_types::millis), Some(ms));
        assert_eq!(self.pass(ms - 1), [""; 0]);
        assert_eq!(self.pass(1), ["retry web"]);
        assert_eq!(self.commit()[0], "probe+online app");
        self.done(3, Ok(()));
        self.commit();
    }

    fn lacks(&mut self, at: u8, what: &[&str]) -> Vec<String> {
        self.update(
            LACKING.update(node(at), what.iter().map(|what| format!("app {what}")).collect()),
        )
    }

    fn pause_node(&mut self, paused: bool) -> Vec<String> {
        self.db.nodes_mut().get_mut(&node(2)).unwrap().paused = paused;
        self.feed(ResourceInput::Database(&[]))
    }

    /// The start of the address fails because of its surroundings.
    fn blocked(&mut self, by: Obstacle) -> Vec<String> {
        let (call, resource) = (self.calls.remove(&rid(2)).unwrap(), rid(2));
        let event = MonitorEvent::Blocked { call, resource, by, why: "it is in use".into() };
        self.feed(ResourceInput::Monitor(&event))
    }

    /// The address fails, and is being restarted.
    fn loses_the_address(&mut self) {
        self.policy(2, |r| r.policy.restart_threshold = 1);
        self.failed(2);
        self.done(3, Ok(()));
        self.done(2, Ok(()));
        assert_eq!(self.pass(500)[0], "probe+online ip");
    }
}

fn alone() -> Rig {
    let mut rig = Rig::fragile();
    rig.up = [node(1)].into();
    rig
}

#[test]
fn the_pause_doubles_up_to_the_retry_period_and_begins_anew_after_a_steady_run() {
    let mut rig = alone();
    rig.policy(3, |r| r.policy.retry_period_ms = 30_000);
    for ms in [5_000, 10_000, 20_000, 30_000, 30_000] {
        rig.stays_failed();
        rig.is_retried_after(ms);
    }
    rig.pass(120_000);
    rig.stays_failed();
    rig.is_retried_after(5_000);
    rig.stays_failed();
    rig.update(want(Wanted::Online));
    rig.done(3, Ok(()));
    rig.stays_failed();
    rig.is_retried_after(5_000);
}

#[test]
fn never_stays_never() {
    let mut rig = alone();
    rig.policy(3, |r| r.policy.retry_period_ms = 0);
    rig.stays_failed();
    rig.up.insert(node(2));
    rig.feed(ResourceInput::View);
    rig.commit();
    assert_eq!(rig.pass(86_400_000), [""; 0]);
    assert!(rig.web().failed.is_some() && rig.web().moving.is_none());
}

#[test]
fn a_failed_group_goes_at_once_to_a_node_that_is_back() {
    let mut rig = alone();
    rig.stays_failed();
    rig.up.insert(node(2));
    assert_eq!(rig.feed(ResourceInput::View)[1], "move web to 2");

    let mut rig = Rig::fragile();
    rig.pause_node(true);
    rig.stays_failed();
    assert_eq!(rig.pause_node(false), ["move web to 2"]);
    rig.proposals.clear();
    assert_eq!(rig.pass(2_000), ["move web to 2"], "the proposal was lost");

    let mut rig = Rig::fragile();
    rig.web().failovers_wall_ms = vec![1_000];
    rig.lacks(2, &["its program"]);
    rig.stays_failed();
    assert_eq!(rig.lacks(2, &[]), ["move web to 2"], "whatever was counted");
}

#[test]
fn a_return_before_the_failure_is_committed_is_not_missed() {
    let mut rig = alone();
    assert!(rig.failed(3).contains(&"fail web".into()));
    rig.up.insert(node(2));
    rig.feed(ResourceInput::View);
    assert!(rig.apply_proposals().contains(&"move web to 2".into()));
}

#[test]
fn a_node_that_has_returned_since_the_group_came_is_tried_beyond_the_threshold() {
    let mut rig = Rig::fragile();
    rig.web().failovers_wall_ms = vec![1_000];
    rig.web().decision.rejected = vec![(node(2), Rejection::Down)];
    assert_eq!(rig.failed(3)[1], "move web to 2");
}

#[test]
fn a_failed_group_is_tried_at_once_when_its_reason_is_another() {
    let mut rig = alone();
    rig.lacks(1, &["its program"]);
    rig.stays_failed();
    assert_eq!(rig.lacks(1, &[]), ["retry web"], "its own node has what it lacked");

    let mut rig = alone();
    rig.stays_failed();
    let mended = BTreeMap::from([("command".to_owned(), "/bin/other".to_owned())]);
    assert_eq!(rig.policy(3, |r| r.properties = mended), ["retry web"]);

    let mut rig = alone();
    rig.stays_failed();
    rig.up.insert(node(2));
    assert_eq!(rig.pause_node(true), ["retry web"], "'it is down' is no longer true");
}

#[test]
fn beyond_its_threshold_a_group_moves_after_a_pause_unless_that_is_zero() {
    for (threshold, then) in [(1, "move web to 2"), (0, "fail web")] {
        let mut rig = Rig::fragile();
        rig.web().failovers_wall_ms = vec![1_000];
        rig.web().policy.failover_threshold = Some(threshold);
        rig.stays_failed();
        rig.is_retried_after(5_000);
        assert_eq!(rig.failed(3)[1], then);
    }
}

#[test]
fn an_attempt_starts_only_what_the_group_has_failed_of() {
    let mut rig = alone();
    rig.stays_failed();
    rig.policy(1, |r| r.policy.restart_action = RestartAction::None);
    rig.failed(1);
    rig.done(1, Ok(()));
    rig.commit();
    assert_eq!(rig.pass(5_000), ["retry web"]);
    assert!(rig.commit().iter().all(|o| !o.contains("online disk")));
}

#[test]
fn a_group_that_somebody_works_on_is_tried_again_too() {
    let mut rig = Rig::fragile();
    rig.policy(1, |r| r.placing.maintenance = true);
    rig.failed(3);
    rig.done(3, Ok(()));
    rig.commit();
    assert_eq!(rig.pass(5_000)[0], "probe+online app");
}

#[test]
fn a_stranger_on_the_address_is_waited_for_quietly_and_counts_for_nothing() {
    let mut rig = Rig::fragile();
    rig.loses_the_address();
    assert!(rig.blocked(Obstacle::Everywhere).contains(&"fail web".into()));
    rig.done(2, Ok(()));
    rig.commit();
    let said = rig.errors.len();
    for _ in 0..100 {
        assert_eq!(rig.pass(1_000)[0], "probe+online ip");
        rig.blocked(Obstacle::Everywhere);
        rig.done(2, Ok(()));
        rig.commit();
    }
    assert_eq!(rig.errors.len(), said, "{:?}", rig.errors);
    rig.pass(1_000);
    assert!(rig.done(2, Ok(())).contains(&"probe+online app".into()));
    rig.done(3, Ok(()));
    rig.commit();
    assert_eq!(rig.db.resources()[&rid(3)].state, ResourceState::Online);
    assert!(rig.web().failed.is_none() && rig.web().failovers_wall_ms.is_empty());
    assert!(rig.manager.locals[&rid(2)].failures.is_empty());
}

#[test]
fn an_attempt_during_the_clean_up_of_a_blocked_start_is_not_put_off() {
    let mut rig = alone();
    rig.loses_the_address();
    rig.blocked(Obstacle::Here);
    rig.done(2, Ok(()));
    rig.commit();
    let due = rig.pass(1_000);
    assert!(
        due.contains(&"probe+online ip".into()) && due.contains(&"retry web".into()),
        "{due:?}"
    );
    rig.blocked(Obstacle::Here);
    rig.commit();
    assert!(rig.done(2, Ok(())).contains(&"probe+online ip".into()));
}

#[test]
fn an_obstacle_on_one_node_moves_the_group_uncounted_unless_the_other_lacks_something() {
    let mut rig = Rig::fragile();
    rig.web().failovers_wall_ms = vec![1_000];
    rig.loses_the_address();
    assert!(rig.blocked(Obstacle::Here).contains(&"move web to 2".into()));
    rig.commit();
    assert_eq!(rig.web().failovers_wall_ms.len(), 1);

    let mut rig = Rig::fragile();
    rig.lacks(2, &["its network"]);
    rig.loses_the_address();
    rig.blocked(Obstacle::Here);
    rig.commit();
    assert!(rig.web().failed.as_ref().unwrap().ends_with("(n2: it does not have its network)"));
}
