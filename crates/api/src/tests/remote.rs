//! Tests of the remote command line's end of the connection, against the real API.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_admin::remote::{Credentials, First, Opened, Opening};
use wolfpack_client::{Client, ClientError};
use wolfpack_types::caller::Right;
use wolfpack_types::event::EventQuery;

use super::lab::{Lab, TOKEN};
use super::one_group;
use crate::feed::tests::event;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn opening(lab: &Lab, first: First) -> Opening {
    let credentials = Credentials { token: Some(TOKEN.into()), ..Credentials::default() };
    Opening {
        url: lab.url(),
        fingerprint: Some(lab.fingerprint()),
        authorities: None,
        credentials,
        first,
    }
}

pub(super) fn dial(opening: &Opening) -> (UnixStream, Opened, JoinHandle<io::Result<()>>) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let serving = thread::spawn(move || crate::remote::serve(&theirs));
    writeln!(&ours, "{}", serde_json::to_string(opening).unwrap()).unwrap();
    let mut line = String::new();
    BufReader::new(&ours).read_line(&mut line).unwrap();
    (ours, serde_json::from_str(&line).unwrap(), serving)
}

fn client(lab: &Lab) -> Client {
    let (stream, opened, _) = dial(&opening(lab, First::Nothing));
    assert!(matches!(opened, Opened::Open { .. }), "{opened:?}");
    Client::over(stream, Path::new("far"), TIMEOUT).unwrap()
}

#[test]
fn a_cluster_is_known_by_its_fingerprint() {
    let lab = Lab::new(one_group);
    let first = Opening { fingerprint: None, ..opening(&lab, First::LogIn) };
    let Opened::Open { fingerprint, login: None, .. } = dial(&first).1 else { panic!("not open") };
    assert_eq!(fingerprint, lab.fingerprint());
    let Opened::Open { login: Some(login), .. } = dial(&opening(&lab, First::LogIn)).1 else {
        panic!("not logged in")
    };
    assert_eq!((&*login.user, login.right), ("ci", Right::Administrator));
    // Another cluster under the same address.
    let other = Opening { fingerprint: Some("00".repeat(32)), ..opening(&lab, First::LogIn) };
    let Opened::Unreachable { what, advice } = dial(&other).1 else { panic!("trusted") };
    assert!(what.contains(&lab.fingerprint()) && advice.contains("api status"), "{what}");
    lab.revoke();
    let Opened::Refused(refusal) = dial(&opening(&lab, First::LogIn)).1 else { panic!("let in") };
    assert!(refusal.advice.contains("access create"), "{refusal}");
    for nowhere in ["https://127.0.0.1:1", "ftp://a"] {
        let nowhere = Opening { url: nowhere.into(), ..opening(&lab, First::Nothing) };
        assert!(matches!(dial(&nowhere).1, Opened::Unreachable { .. }));
    }
}

#[test]
fn requests_are_answered_as_on_a_node() {
    let lab = Lab::new(|request| match request {
        Request::Events(_) => Reply::Event(Box::new(event(1, 7))),
        other => one_group(other),
    });
    let mut client = client(&lab);
    let status = |group: &str| Request::GroupStatus { group: Some(group.into()) };
    assert!(matches!(client.request(&status("web")), Ok(Reply::Groups { .. })));
    let refused = client.request(&status("none")).unwrap_err();
    assert!(matches!(&refused, ClientError::Refused(e) if e.kind == ErrorKind::Unknown));
    // The same connection, and the service hears who it is.
    client.request(&Request::GroupDelete { group: "web".into() }).unwrap();
    let caller = lab.calls().pop().unwrap().caller.unwrap();
    assert_eq!((&*caller.user, &*caller.way), ("ci", "api 127.0.0.1"));

    lab.token(Right::Viewer, u64::MAX);
    let refused = client.request(&Request::GroupOnline { group: "web".into() }).unwrap_err();
    assert!(matches!(&refused, ClientError::Refused(e) if e.what.contains("viewer")), "{refused}");
    let query = EventQuery { follow: true, ..EventQuery::default() };
    let mut events = self::client(&lab).events_where(query).unwrap();
    assert_eq!(events.next().unwrap().unwrap().number, 7);
}

#[test]
fn who_hangs_up_is_not_waited_for() {
    let lab = Lab::new(|_| Reply::Event(Box::new(event(1, 7))));
    let (stream, _, serving) = dial(&opening(&lab, First::Nothing));
    let query = EventQuery { follow: true, ..EventQuery::default() };
    let client = Client::over(stream, Path::new("far"), TIMEOUT).unwrap();
    let mut events = client.events_where(query).unwrap();
    events.next().unwrap().unwrap();
    assert!(!serving.is_finished());
    drop(events);
    // Nothing more happens that it could notice this by.
    lab.eventually(|_| serving.is_finished());
}

#[test]
fn nobody_speaks_for_others() {
    let lab = Lab::new(one_group);
    let call =
        r#"{"caller":{"user":"root","right":"superuser","way":"local"},"verb":"cluster-status"}"#;
    assert_eq!(lab.post("/v1/socket", call).send().status, 422);
    for verb in ["key-reload", "api-keys"] {
        assert_eq!(lab.post("/v1/socket", &format!(r#"{{"verb":"{verb}"}}"#)).send().status, 403);
    }
    for (wrong, status) in [("", 422), ("{}", 422), (r#"{"verb":"eclipse"}"#, 422), ("[]", 400)] {
        assert_eq!(lab.post("/v1/socket", wrong).send().status, status, "{wrong}");
    }
    assert!(lab.asked().is_empty());
}
