//! Judges recorded servers. `tests/containers/stories/recorded.sh` shows what the used ones have.

use serde_json::json;
use wolfpack_host::Recording;

use super::*;

const RELEASES: [&str; 2] = ["12", "13"];

fn server(release: &str, state: &str) -> Recording {
    let file =
        format!("{}/tests/servers/debian-{release}-{state}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(file).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn inspect(recording: Recording) -> Result<Facts> {
    facts(&Host::Recorded(recording), Question::Fitness)
}

/// The facts that stop a job.
fn obstacles(facts: &Facts) -> Vec<&str> {
    let names = facts.keys().map(String::as_str);
    names.filter(|name| name.starts_with("neighbour") || name.starts_with("problem")).collect()
}

#[test]
fn a_used_server_has_neighbours_and_a_fresh_one_has_none() {
    for release in RELEASES {
        let used = inspect(server(release, "used")).unwrap();
        let neighbours = [
            "/var/spool/cron/crontabs/root",
            "/var/www/media",
            "backup.timer",
            "check",
            "shop.service",
            "stats.service",
        ];
        assert_eq!(obstacles(&used), neighbours.map(|name| format!("neighbour {name}")));
        assert_eq!(used["system"], format!("debian {release}"));
        assert_eq!(used["unit nginx.service"], "loaded active disabled");
        assert_eq!(used["user deploy"], "1000", "an access list names this user");
        assert!(used["own /etc/nginx"].starts_with("/nginx.conf#"), "{used:?}");
        let fresh = inspect(server(release, "fresh")).unwrap();
        assert_eq!(obstacles(&fresh), [""; 0]);
        assert_eq!(fresh["package nginx"], used["package nginx"]);
    }
}

#[test]
fn any_question_that_fails_stops_the_job() {
    for release in RELEASES {
        for state in ["used", "fresh"] {
            let whole = server(release, state);
            let intact = inspect(whole.clone()).unwrap();
            for question in whole.keys() {
                let mut broken = whole.clone();
                broken.insert(question.clone(), Err(Error::io("the disk", "is broken")));
                let Ok(facts) = inspect(broken) else { continue };
                let is_named =
                    obstacles(&facts).iter().any(|name| facts[*name].contains("is broken"));
                // A neighbour that is reported already gets no second line.
                let is_refused_anyway = state == "used" && facts == intact;
                assert!(
                    is_named || is_refused_anyway,
                    "the failure of {question:?} is not reported: {facts:?}"
                );
            }
        }
    }
}

#[test]
fn any_program_that_exits_with_an_error_stops_the_job() {
    let whole = server("13", "fresh");
    for (question, answer) in whole
        .iter()
        .filter(|(question, _)| question.starts_with("run ") || question.starts_with("script "))
    {
        let mut answer = answer.clone().unwrap();
        answer["status"] = json!(2);
        answer["stdout"] = json!("");
        let mut broken = whole.clone();
        broken.insert(question.clone(), Ok(answer));
        assert!(
            inspect(broken).ok().is_none_or(|facts| !obstacles(&facts).is_empty()),
            "{question}"
        );
    }
}

#[test]
fn odd_servers_are_refused_or_warned_of() {
    let file = json!({"is_link": false, "is_file": true, "is_directory": false, "bytes": 1});
    let flagged = json!({"bytes": 1, "users": [], "groups": [], "flagged": "/var/www/fixed"});
    let user = |name, writes| json!([{"Ok": {"pid": 7, "name": name, "unit": null, "path": "/var/www", "writes": writes}}]);
    let closed = json!([{"Err": {"Io": {"subject": "/proc/7/fd", "reason": "denied"}}}]);
    for (question, answer, fact) in [
        ("stat /var/www", file, "problem /var/www"),
        ("usage /var/www", flagged, "warning flags"),
        ("which rsync", json!(false), "package rsync"),
        ("processes that use the data", user("bash", false), "warning terminal"),
        ("processes that use the data", user("bash", true), "neighbour bash"),
        ("processes that use the data", closed, "neighbour processes"),
        ("abandoned /var/www", json!("/var/.before-wolfpack/www"), "neighbour /var/www"),
    ] {
        let mut odd = server("13", "used");
        assert!(odd.insert(question.into(), Ok(answer)).is_some(), "{question}");
        assert!(inspect(odd).unwrap().contains_key(fact), "{fact}");
    }
}
