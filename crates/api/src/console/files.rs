//! Serves the console's static files. They are public: the data that they display has to be
//! requested separately.

use std::net::IpAddr;

use http_body_util::{Either, Full};
use hyper::body::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Response, StatusCode};

use crate::server::Body;

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal $kind:expr),* $(,)?) => {
        &[$(($name, $kind, include_bytes!(concat!("page/", $name)))),*]
    };
}

const PAGE: &str = "index.html";
const FILES: &[(&str, &str, &[u8])] = files![
    "index.html" HTML,
    "style.css" "text/css; charset=utf-8",
    "icon.svg" "image/svg+xml",
    "access.js" SCRIPT,
    "actions.js" SCRIPT,
    "api.js" SCRIPT,
    "cards.js" SCRIPT,
    "check.js" SCRIPT,
    "create.js" SCRIPT,
    "dialog.js" SCRIPT,
    "disk.js" SCRIPT,
    "dom.js" SCRIPT,
    "door.js" SCRIPT,
    "elsewhere.js" SCRIPT,
    "events.js" SCRIPT,
    "fields.js" SCRIPT,
    "form.js" SCRIPT,
    "group.js" SCRIPT,
    "incidents.js" SCRIPT,
    "jobs.js" SCRIPT,
    "lists.js" SCRIPT,
    "main.js" SCRIPT,
    "node.js" SCRIPT,
    "notifications.js" SCRIPT,
    "overview.js" SCRIPT,
    "plot.js" SCRIPT,
    "quorum.js" SCRIPT,
    "roles.js" SCRIPT,
    "copies.js" SCRIPT,
    "silences.js" SCRIPT,
    "settings.js" SCRIPT,
    "stages.js" SCRIPT,
    "storage.js" SCRIPT,
    "time.js" SCRIPT,
    "tree.js" SCRIPT,
    "updates.js" SCRIPT,
    "wording.js" SCRIPT,
];

/// What a page may do: only files of this program run or style anything, and scripts cannot make markup of text. It
/// connects to this node, and to the API of another one when this one is lost. `host`: of the request.
fn policy(host: &str) -> String {
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'{}; form-action 'none'; base-uri 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        others(host)
    )
}

/// Where other nodes may be: `b.example.com` beside `a.example.com`, and `b` beside `a`. Beside an address, a policy
/// cannot name a subnet.
fn others(host: &str) -> String {
    let (name, port) = host.rsplit_once(':').unwrap_or((host, "443"));
    let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.' | b'[' | b']' | b':');
    let Some(port) = port.parse::<u16>().ok() else {
        return String::new();
    };
    if !name.bytes().all(plain) {
        return String::new();
    }
    let is_address = name.contains(':') || name.parse::<IpAddr>().is_ok();
    match name.split_once('.').filter(|_| !is_address) {
        _ if name.is_empty() => String::new(),
        Some((_, domain)) => format!(" https://*.{domain}:{port}"),
        None => format!(" https://*:{port}"),
    }
}

/// The answer, if a file is asked for.
pub(crate) fn file(method: &Method, path: &str, headers: &HeaderMap) -> Option<Response<Body>> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    let name = match path {
        "/" => return Some(moved("/console")),
        "/console" | "/console/" => PAGE,
        path => path.strip_prefix("/console/")?,
    };
    let (_, kind, content) = FILES.iter().find(|(known, ..)| *known == name)?;
    let mut response = Response::new(Either::Left(Full::new(Bytes::from_static(content))));
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CONTENT_SECURITY_POLICY, policy(host).parse().ok()?);
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    let opener = HeaderName::from_static("cross-origin-opener-policy");
    headers.insert(opener, HeaderValue::from_static("same-origin"));
    Some(response)
}

pub(super) fn moved(to: &'static str) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::default()));
    *response.status_mut() = StatusCode::SEE_OTHER;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(to));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_pages_is_there_and_asks_for_no_other() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/console/page");
        let mut there: Vec<String> = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        there.sort();
        let mut known: Vec<&str> = FILES.iter().map(|(name, ..)| *name).collect();
        known.sort_unstable();
        assert_eq!(there, known);
        let page = include_str!("page/index.html");
        for (name, kind, content) in FILES {
            assert!(*kind != SCRIPT || page.contains(&format!("=\"/console/{name}\"")), "{name}");
            let text = str::from_utf8(content).unwrap();
            for imported in
                text.split("from \"./").skip(1).filter_map(|rest| rest.split('"').next())
            {
                assert!(known.contains(&imported), "{name} imports {imported}");
            }
            // What would make markup of text, or is refused by the policy.
            for never in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "eval(", "<script>", " style="]
            {
                assert!(!text.contains(never), "{name} has {never}");
            }
        }
    }

    #[test]
    fn files_are_for_reading_and_nothing_else_is_a_file() {
        let found =
            |method, path| file(&method, path, &HeaderMap::new()).map(|r| r.status().as_u16());
        assert_eq!(found(Method::GET, "/console"), Some(200));
        assert_eq!(found(Method::GET, "/"), Some(303));
        assert_eq!(found(Method::HEAD, "/console/style.css"), Some(200));
        for none in
            ["/console/screen", "/console/../main.rs", "/console/page/main.js", "/v1/groups"]
        {
            assert_eq!(found(Method::GET, none), None, "{none}");
        }
        assert_eq!(found(Method::POST, "/console"), None);
        for (host, others) in [
            ("a:3344", " https://*:3344"),
            ("a.example.com", " https://*.example.com:443"),
            ("a.example.com:3344", " https://*.example.com:3344"),
            ("10.0.0.1:3344", " https://*:3344"),
            ("[fd77::1]:3344", " https://*:3344"),
            ("", ""),
            ("a:1;x", ""),
            ("a;script-src *:1", ""),
        ] {
            assert_eq!(super::others(host), others, "{host}");
            assert!(policy(host).contains(&format!("connect-src 'self'{others};")));
        }
    }
}
