//! Asks a port or a plain URL without starting `wolfpack-probe`, which costs far more than the question.
//! This process is root, so it reads only the status, and leaves every doubt to that program.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

/// For the connection, and again for the answer: together the least `check_timeout_ms`.
const TIMEOUT: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Shortcut {
    server: SocketAddr,
    request: Option<String>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Failure {
    Status(u16),
    Closed,
}

impl Shortcut {
    /// None for a target with TLS, a name or a password.
    pub(super) fn of(target: &str) -> Option<Self> {
        if let Some(place) = target.strip_prefix("tcp:") {
            let local = place.parse().ok().map(|port| (Ipv4Addr::LOCALHOST, port).into());
            return Some(Self { server: local.or_else(|| place.parse().ok())?, request: None });
        }
        let rest = target.strip_prefix("http://").filter(|rest| !rest.contains('#'))?;
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let host = host.strip_suffix(":80").unwrap_or(host);
        let server = host.parse().or_else(|_| format!("{host}:80").parse()).ok()?;
        let request = format!(
            "GET /{path} HTTP/1.1\r\nhost: {host}\r\nuser-agent: wolfpack-probe\r\naccept: */*\r\n\r\n"
        );
        Some(Self { server, request: Some(request) })
    }

    /// The result, if it is quick and plain.
    pub(super) fn ask(&self) -> Option<Result<(), Failure>> {
        let mut stream = TcpStream::connect_timeout(&self.server, TIMEOUT).ok()?;
        let Some(request) = &self.request else { return Some(Ok(())) };
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.set_write_timeout(Some(TIMEOUT)).ok()?;
        stream.write_all(request.as_bytes()).ok()?;
        // Unread data would make the close a reset, which some servers log.
        let mut answer = vec![0; 64 << 10];
        match stream.read(&mut answer).map_err(|e| e.kind()) {
            Ok(0) | Err(ErrorKind::ConnectionReset) => Some(Err(Failure::Closed)),
            Ok(length) => Some(status(&answer[..length])?.map_err(Failure::Status)),
            Err(_) => None,
        }
    }
}

fn status(answer: &[u8]) -> Option<Result<(), u16>> {
    answer.windows(4).find(|bytes| bytes == b"\r\n\r\n")?;
    let code = answer.strip_prefix(b"HTTP/1.")?.get(2..6)?;
    match str::from_utf8(code).ok()?.trim_end().parse().ok()? {
        200..400 => Some(Ok(())),
        code @ 400..600 => Some(Err(code)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_targets_and_answers_are_judged_here() {
        let server = |target| Shortcut::of(target).map(|shortcut| shortcut.server.to_string());
        assert_eq!(server("tcp:25").unwrap(), "127.0.0.1:25");
        assert_eq!(server("http://[::80]/a/b?c").unwrap(), "[::80]:80");
        assert_eq!(server("http://127.0.0.1:8080").unwrap(), "127.0.0.1:8080");
        for other in
            ["https://127.0.0.1/", "http://localhost/", "http://me:pw@127.0.0.1/", "tcp:db:1"]
        {
            assert_eq!(server(other), None);
        }
        assert_eq!(status(b"HTTP/1.0 302 Found\r\n\r\n"), Some(Ok(())));
        assert_eq!(status(b"HTTP/1.1 502\r\n\r\n"), Some(Err(502)));
        for odd in ["", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 103 x\r\n\r\n", "HTTP/1.1 2000\r\n\r\n"] {
            assert_eq!(status(odd.as_bytes()), None);
        }
    }

    #[test]
    fn a_connection_that_is_closed_without_an_answer_is_a_failure() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let shortcut = Shortcut::of(&format!("http://{}/", server.local_addr().unwrap())).unwrap();
        std::thread::spawn(move || server.incoming().for_each(drop));
        // A late close is left to the program.
        assert_eq!((0..1000).find_map(|_| shortcut.ask()), Some(Err(Failure::Closed)));
    }
}
