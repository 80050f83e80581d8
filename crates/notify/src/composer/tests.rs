//! Plays troubles second by second, and counts their messages. All their prose is `x`.

use wolfpack_admin::jobs::{Phase, Summary};
use wolfpack_admin::mirror::{CopyState, Good};
use wolfpack_admin::silence::Silence;
use wolfpack_insight::readiness;
use wolfpack_insight::story::Story;
use wolfpack_types::condition::Failures;
use wolfpack_types::event::{EventKind, StampedEvent};
use wolfpack_types::objects::{GroupState, ResourceState};
use wolfpack_types::record::encode;

use super::*;
use crate::fixtures::{self, START, event, group_state, node, power_cut, resource};

#[derive(Default)]
struct Play {
    s: ClusterStatus,
    more: Vec<Problem>,
    events: Vec<StampedEvent>,
    second: u64,
    composer: Composer,
    waiting: Option<Instant>,
    ledger: Ledger,
}

impl Play {
    fn new() -> Self {
        let mut play = Self { s: fixtures::status(), ..Self::default() };
        play.s.groups[0].as_wanted = true;
        play
    }

    fn pass(&mut self, seconds: u64) {
        self.events.iter_mut().for_each(|e| e.event.text = "x".into());
        let story = Story::new(self.events.clone());
        for _ in 0..seconds {
            self.second += 1;
            self.s.resources[0].since_ms.iter_mut().for_each(|ms| *ms += 1000);
            let now = (
                Instant::ZERO + Duration::from_secs(self.second),
                START + self.second * clock::SECOND,
            );
            self.waiting = incidents::report(now, self.waiting, &mut self.ledger, &story, &self.s);
            let bare = readiness::problems(&self.s).into_iter().map(|p| Problem {
                what: "x".into(),
                advice: "x".into(),
                ..p
            });
            let problems = Vec::from_iter(bare.chain(self.more.clone()));
            let ended = self.composer.look(now, &mut self.ledger, &self.s, &problems);
            self.s.silences.retain(|silence| !ended.contains(&silence.problem));
        }
    }

    /// The messages since the last call.
    fn told(&mut self) -> Vec<String> {
        let all = self.ledger.messages.drain(..);
        all.map(|m| format!("{} {}", m.label(), m.problem.map(|(id, _)| id).or(m.code).unwrap()))
            .collect()
    }

    fn log(&mut self, kind: EventKind, severity: Severity, follows: bool) {
        let last = self.events.len() as u64;
        let mut e =
            event((last + 1, if follows { last } else { 0 }), self.second * 1000 + last, kind, "");
        (e.about.group, e.event.severity) = (Some("web".into()), severity);
        self.events.push(e);
    }

    /// `count`: on its node. `down`: for so many seconds.
    fn crash(&mut self, count: usize, down: u64) {
        let (state, entered) = (ResourceState::Failed, Some(true));
        self.log(
            EventKind::ResourceState {
                resource: Default::default(),
                name: "ip".into(),
                state,
                entered,
            },
            Severity::Warning,
            false,
        );
        self.log(group_state("failed"), Severity::Info, true);
        (self.s.groups[0], self.s.resources[0]) =
            (fixtures::group(GroupState::Failed), resource(state, "x"));
        self.pass(down);
        if count == 4 {
            self.log(power_cut()[6].event.kind.clone(), Severity::Info, true);
        }
        self.log(group_state("online"), Severity::Info, true);
        self.s = Self::new().s;
        self.s.resources[0].since_ms = Some(0);
        self.s.resources[0].failures = Some(Failures { count: count % 4, within_ms: 0 });
    }

    fn lose_copy(&mut self, up: &[u8]) {
        let mirror = fixtures::mirror(Good::Only(fixtures::node_id(1)), [CopyState::InSync; 2]);
        self.s.mirrors = vec![fixtures::shown(&mirror, up)];
    }
}

#[test]
fn two_objects_of_each_code_open_and_close_independently() {
    for &code in Code::ALL.iter().filter(|&&code| code.objects().count() > 0 && code != Code::Muted)
    {
        let mut play = Play::new();
        let [one, two] =
            ["p", "q"].map(|name| code.warning(&vec![name; code.objects().count()], "x", "x"));
        for (present, changed) in
            [(vec![&one], &one), (vec![&one, &two], &two), (vec![&two], &one), (vec![], &two)]
        {
            play.more = present.into_iter().cloned().collect();
            play.pass(31.max(time_to_open(changed).as_secs() + 1));
            let told = play.told();
            assert!(told.len() == 1 && told[0].ends_with(&changed.id), "{code:?}: {told:?}");
        }
    }
}

#[test]
fn a_problem_is_reported_when_it_lasts_worsens_and_ends() {
    let mut play = Play::new();
    let (slow, gone) =
        (vec![Code::WitnessSlow.warning(&[], "", "")], vec![Code::WitnessSlow.error(&[], "", "")]);
    for (seconds, present) in [
        (4, &slow),
        (1, &vec![]),
        (4, &slow),
        (9, &vec![]),
        (9, &slow),
        (4, &vec![]),
        (9, &gone),
        (9, &slow),
        (9, &vec![]),
    ] {
        play.more.clone_from(present);
        play.pass(seconds);
    }
    assert_eq!(
        play.told(),
        ["WARNING witness-slow", "ERROR witness-slow", "RESOLVED witness-slow"]
    );
}

#[test]
fn a_power_cut_with_return_is_three_messages_unless_a_copy_stays_behind() {
    let mut play = Play::new();
    (play.events, play.s.nodes[1]) = (power_cut(), node(2, "b", NodeState::Down));
    play.lose_copy(&[1]);
    play.pass(600);
    play.s.nodes[1] = node(2, "b", NodeState::Up);
    play.lose_copy(&[1, 2]);
    play.pass(100);
    assert_eq!(play.told(), ["WARNING failover", "WARNING node-down/b", "RESOLVED node-down/b"]);
    play.pass(100);
    assert_eq!(play.told(), ["WARNING mirror-degraded/data"]);
}

#[test]
fn ten_minutes_of_a_crash_loop_are_three_messages_at_any_pace() {
    for runs in [1, 2, 4, 7, 15, 30, 60, 100, 130, 200] {
        let mut play = Play::new();
        // As by default: three restarts on each of two nodes, then pauses that double.
        for crash in 0.. {
            play.crash(crash % 4 + 1, if crash < 7 { 1 } else { 5 << (crash - 7) });
            play.pass(runs);
            if play.second > 600 {
                break;
            }
        }
        let told = play.told();
        assert!(
            (2..=3).contains(&told.len()) && !told.concat().contains("RESOLVED"),
            "{runs} s: {told:?}"
        );
        let story = Story::new(play.events.clone());
        assert_eq!(
            wolfpack_insight::incident::incidents(&story).len() == 1,
            runs < 120,
            "{runs} s"
        );
        play.pass(1000);
        assert_eq!(play.ledger.problems, Some([].into()), "{runs} s");
        play.told();
        play.crash(1, 1);
        play.pass(5);
        assert_eq!(play.told(), ["WARNING failure"], "{runs} s");
    }
}

#[test]
fn a_node_may_be_down_only_while_its_update_restarts_it() {
    for (phase, news) in [(Phase::Restarting, &[][..]), (Phase::Drained, &["WARNING node-down/b"])]
    {
        let mut play = Play::new();
        play.s.jobs.last =
            Some(Summary { number: 7, node: Some("b".into()), phase, ..Summary::default() });
        play.s.nodes[1] = node(2, "b", NodeState::Down);
        play.lose_copy(&[1]);
        play.pass(300);
        assert_eq!(play.told(), [&["INFO job-running/7"], news].concat());
    }
}

#[test]
fn a_split_of_two_nodes_is_one_message() {
    let mut play = Play::new();
    for _ in 0..2 {
        play.log(EventKind::Yielded { to: fixtures::node_id(1) }, Severity::Error, false);
        play.pass(2);
    }
    assert_eq!(play.told(), ["WARNING split"]);
}

#[test]
fn a_maintenance_is_news_only_after_an_hour() {
    let mut play = Play::new();
    play.s.groups[0].policy.insert("maintenance".into(), "yes".into());
    play.pass(3590);
    assert_eq!(play.told(), [""; 0]);
    play.pass(20);
    assert_eq!(play.told(), ["WARNING group-maintenance/web"]);
}

#[test]
fn a_mute_delays_a_problem_and_an_acknowledgement_ends_with_it() {
    let silence = |problem: &str, until_s| Silence {
        from_s: None,
        sides: Vec::new(),
        problem: problem.into(),
        by: "me".into(),
        comment: String::new(),
        until_s,
        severity: Severity::Error,
    };
    let mut play = Play::new();
    play.s.nearly_full = vec!["a".into(), "ab".into()];
    play.s.silences = vec![silence("node-full/a", Some(u64::from(u32::MAX)))];
    play.pass(9);
    assert_eq!(play.told(), ["WARNING node-full/ab"]);
    play.s.silences = vec![silence("node-full/ab", None)];
    play.pass(9);
    assert_eq!(play.told(), ["ACKNOWLEDGED node-full/ab", "WARNING node-full/a"]);
    let taken_back = std::mem::take(&mut play.s.silences);
    play.pass(9);
    play.s.silences = taken_back;
    play.pass(9);
    assert_eq!(play.told(), ["WARNING node-full/ab", "ACKNOWLEDGED node-full/ab"]);
    play.s.nearly_full.pop();
    play.pass(9);
    assert_eq!((play.told(), play.s.silences), (vec!["RESOLVED node-full/ab".into()], vec![]));
}

#[test]
fn a_ledger_of_the_third_release_is_adopted_without_a_message() {
    let released = r#"{"composer":"a","last":2,"messages":[],"events":{},"open":{
        "node 'b' is paused":["warning","node 'b' is paused: it gets no groups"],"group db":["error","x"]}}"#;
    let mut play = Play { ledger: serde_json::from_str(released).unwrap(), ..Play::new() };
    play.more = vec![
        Code::NodePaused.warning(&["b"], "node 'b' is paused: it gets no groups", ""),
        Code::GroupDown.error(&["db"], "y", ""),
    ];
    play.pass(60);
    assert_eq!(play.told(), [""; 0]);
    play.more.pop();
    play.pass(9);
    assert_eq!(play.told(), ["RESOLVED group-down/db"]);
}

#[test]
fn a_thousand_warnings_fit_a_value_and_hide_no_error() {
    let (mut play, long) = (Play::new(), "\"".repeat(2000));
    let warning = |n| {
        Code::LacksEquipment.warning(
            &[&format!("{n:064}"), "b", &long[..100]],
            format!("{n}{long}"),
            &long,
        )
    };
    play.more = (0..1000).map(warning).chain([Code::GroupDown.error(&["db"], "x", "")]).collect();
    play.pass(6);
    play.ledger.prune(0);
    assert!(encode(&play.ledger).len() <= 128 << 10);
    assert!(play.told().contains(&"ERROR group-down/db".into()));
}
