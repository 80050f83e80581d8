//! The sentences here are those of 0.2.0.

use super::*;

#[test]
fn a_condition_survives_the_released_form() {
    let plain = Condition::default;
    let concerns = [
        ConcernKind::Properties
            .of(Some("the change of 'a' is not in force until it restarts".into())),
        ConcernKind::Check.of(Some("its check fails: no; no".into())),
    ];
    for (state, why, condition) in [
        (ResourceState::Failed, "killed", Condition { restart_ms: Some(90_500), ..plain() }),
        (ResourceState::Failed, "busy", Condition { not_ended: true, ..plain() }),
        (ResourceState::Online, "killed", Condition { ignored: true, ..plain() }),
        (ResourceState::Online, "", Condition { concerns: concerns.concat(), ..plain() }),
        (ResourceState::Online, "", plain()),
    ] {
        assert_eq!(split(state, &join(why, &condition)), (why, condition));
    }
}

#[test]
fn an_applications_output_announces_no_restart() {
    let words = "worker died; it is restarted after 5 s";
    assert_eq!(split(ResourceState::Failed, words).1.restart_ms, Some(5000));
    assert_eq!(
        split(ResourceState::Failed, &join(words, &Condition::default())).1.restart_ms,
        None
    );
}

#[test]
fn each_lack_is_read_and_worded_as_released() {
    for (kind, line) in [
        ("disk", "does not have disk 'data': group 'web' cannot run there"),
        ("equipment", "does not have program 'it's' (no x): group 'web' cannot run there"),
        (
            "start",
            "could not start resource 'app' at its last attempt: group 'web' is not known to run there",
        ),
        (
            "network",
            "does not have a carrier on network 'lan': group 'web' is cut off from its clients",
        ),
        (
            "network",
            "does not have an answer from any host under 'reach' on network 'lan': group 'web' might be cut off from its clients there",
        ),
    ] {
        let line = format!("node 'b' {line}");
        let read = lack(&line, &[]).unwrap();
        assert_eq!(read.to_string(), line);
        assert_eq!(serde_json::to_value(read.of).unwrap()["kind"], kind);
    }
}

#[test]
fn a_refusals_words_count_only_without_a_reason() {
    for (given, found) in [(None, Reason::State), (Some(Reason::Later), Reason::Later)] {
        let mut refusal = ErrorReply::new(ErrorKind::Busy, "take it offline first", "");
        refusal.reason = given;
        complete_refusal(&mut refusal);
        assert_eq!(refusal.reason, Some(found));
    }
}
