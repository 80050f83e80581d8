//! Tests of login by password or token, and of the cookie that scripts get.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;
use std::thread;

use serde_json::Value;
use wolfpack_admin::access::{Login, LoginReply};
use wolfpack_admin::api::Request;
use wolfpack_types::caller::Right;

use super::lab::{Lab, TOKEN};
use super::{one_group, sessions};

/// Knows one password: `secret`.
pub(super) fn passwords(lab: &Lab) {
    let listener = UnixListener::bind(lab.login_socket()).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            let mut line = String::new();
            BufReader::new(&stream).read_line(&mut line).unwrap();
            let login: Login = serde_json::from_str(&line).unwrap();
            assert_eq!(login.from, "127.0.0.1");
            let session = sessions::token(&login.user, Right::Operator, true);
            let session = (login.password.expose() == "secret").then_some(session);
            let right = session.as_ref().map(|_| Right::Operator);
            wolfpack_host::write_json_line(&stream, &LoginReply { right, session, why: None })
                .unwrap();
        }
    });
}

#[test]
fn a_session_begins_with_a_password_and_ends_when_it_is_ended() {
    let lab = Lab::new(one_group);
    let log_in = |body: &str| lab.post("/v1/login", body).without_token().send();
    let none = log_in(r#"{"user":"anna","password":"secret"}"#);
    assert_eq!(none.status, 503, "{none:?}");
    passwords(&lab);
    assert_eq!(log_in(r#"{"user":"anna","password":"guess"}"#).status, 401);
    let here = log_in(r#"{"user":"anna","password":"secret"}"#);
    let told = here.json();
    assert_eq!(
        (here.status, &told["user"], &told["right"]),
        (200, &"anna".into(), &"operator".into())
    );
    let token = told["token"].as_str().unwrap().to_owned();
    let cookie = here.header("set-cookie").unwrap();
    assert!(cookie.starts_with(&format!("__Host-wolfpack={token};")), "{cookie}");
    // On all nodes, which only know the authority.
    lab.revoke();
    assert_eq!(lab.get("/v1/groups").token(Some(&token)).send().status, 200);
    let who = lab.get("/v1/login").token(Some(&token)).send().json();
    assert_eq!((&who["user"], &who["token"]), (&"anna".into(), &Value::Null));
    assert_eq!(lab.post("/v1/groups", "{}").token(Some(&token)).send().status, 403);

    assert_eq!(lab.delete("/v1/login").token(Some(&token)).send().status, 200);
    assert!(lab.sessions.asked.lock().unwrap().contains(&Request::AccessLogOut));
    lab.settings(|access| access.ended.sessions.extend([("of-anna".into(), u64::MAX)]));
    assert_eq!(lab.get("/v1/groups").token(Some(&token)).send().status, 401);
}

#[test]
fn who_guesses_passwords_has_to_wait() {
    let lab = Lab::new(one_group);
    passwords(&lab);
    let guess = |_| {
        let body = r#"{"user":"anna","password":"guess"}"#;
        lab.post("/v1/login", body).without_token().send().status
    };
    let statuses: Vec<u16> = (0..11).map(guess).collect();
    assert_eq!((statuses[0], statuses[9], statuses[10]), (401, 401, 429));
}

#[test]
fn a_cookie_is_as_good_as_a_token_for_own_pages_alone() {
    let lab = Lab::new(one_group);
    let here = lab.post("/v1/login", &format!("{{\"token\":\"{TOKEN}\"}}")).without_token().send();
    assert_eq!((here.status, &here.json()["user"]), (200, &"ci".into()));
    let cookie = here.header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
    assert!(cookie.contains("session") && !cookie.contains(TOKEN), "{cookie}");
    assert_eq!(here.json()["token"], TOKEN);
    let browser = lab.post("/v1/login", &format!("{{\"token\":\"{TOKEN}\"}}"));
    let none = browser.header("Sec-Fetch-Site", "same-origin").send().header("set-cookie").unwrap();
    assert!(none.starts_with("__Host-wolfpack=;"), "{none}");
    let read = lab.get("/v1/groups").without_token().header("Cookie", &cookie).send();
    assert_eq!(read.status, 200);
    let create = |origin: Option<&str>| {
        let call = lab.post("/v1/groups", r#"{"name":"db"}"#).without_token();
        let call = call.header("Cookie", &cookie);
        match origin {
            Some(origin) => call.header("Origin", origin).send(),
            None => call.send(),
        }
    };
    for other in [None, Some("https://evil.example.com"), Some("null")] {
        assert_eq!(create(other).status, 403, "{other:?}");
    }
    assert!(lab.asked().iter().all(|request| !request.changes()));
    assert_eq!(create(Some("https://localhost")).status, 201);
    // Nobody is logged in by a page of somebody else either.
    let body = format!("{{\"token\":\"{TOKEN}\"}}");
    let call = lab.post("/v1/login", &body).without_token();
    assert_eq!(call.header("Origin", "https://evil.example.com").send().status, 403);
    for wrong in ["{}", r#"{"user":"anna"}"#, r#"{"token":"a","user":"b","password":"c"}"#] {
        assert_eq!(lab.post("/v1/login", wrong).without_token().send().status, 422, "{wrong}");
    }
}
