//! The server on the loopback, with real files: sessions, restarts, and states that were set back.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use socket2::{SockFilter, SockRef};
use wolfpack_types::{ClusterId, Guid, NodeId};
use wolfpack_witness::client::{Caller, Failure, Said, Session};
use wolfpack_witness::line::{CALLS, Line};
use wolfpack_witness::server::{Server, Settings};
use wolfpack_witness::wire::{Answer, Request, Span};
use wolfpack_witness::{BLOCK, control};

const TIMEOUT: Duration = Duration::from_secs(60);

fn start(directory: &Path) -> Server {
    let (listen, control) = (Some(([127, 0, 0, 1], 0).into()), Some(socket(directory)));
    Server::start(&Settings { directory: directory.into(), listen, port: 0, control }).unwrap()
}

/// Where administrators ask it.
fn socket(directory: &Path) -> PathBuf {
    directory.join("control")
}

/// A server, and a line of it.
fn invited(directory: &Path) -> (Server, Line) {
    let server = start(directory);
    let secret = server.invite("shop", 100, Vec::new()).unwrap();
    let SocketAddr::V4(address) = server.address() else { panic!("{}", server.address()) };
    let line = Line { host: address.ip().to_string(), port: address.port(), secret };
    (server, line)
}

fn caller(cluster: u128, node: u8) -> Caller {
    Caller { cluster: ClusterId(Guid(cluster)), node: NodeId::new(node).unwrap(), purpose: 0 }
}

fn open(line: &Line, node: u8) -> Result<Session, Failure> {
    Session::open(line, &caller(7, node), TIMEOUT)
}

/// After a restart the new server has another port.
fn moved(line: &Line, server: &Server) -> Line {
    Line { port: server.address().port(), ..line.clone() }
}

fn write(session: &mut Session, first: u64, byte: u8) -> Said {
    let data = vec![byte; BLOCK];
    session.ask(Request::Write { first, data, then: None }, TIMEOUT)
}

fn written(session: &mut Session, first: u64, byte: u8) {
    let said = write(session, first, byte);
    assert!(matches!(said, Said::Answer(Answer::Done { .. })), "{said:?}");
}

fn read(session: &mut Session, first: u64) -> u8 {
    match session.ask(Request::Read(Span { first, blocks: 1 }), TIMEOUT) {
        Said::Answer(Answer::Done { data, .. }) if data.len() == BLOCK => data[0],
        other => panic!("{other:?}"),
    }
}

fn refused(result: Result<Session, Failure>) -> String {
    match result {
        Err(Failure::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn nodes_see_what_others_have_written_and_a_new_session_ends_the_former_one() {
    let dir = tempfile::tempdir().unwrap();
    let (server, line) = invited(dir.path());
    assert!(server.status().contains("no cluster has used"), "{}", server.status());
    let (mut a, mut b) = (open(&line, 1).unwrap(), open(&line, 2).unwrap());
    for byte in 1..5 {
        // From the second time on the write brings along what is read after it.
        written(&mut a, 3, byte);
        assert_eq!(read(&mut a, 4), byte - 1);
        written(&mut b, 4, byte);
        assert_eq!(read(&mut b, 3), byte);
    }
    let end = a.blocks;
    assert_eq!(write(&mut a, end, 1), Said::Answer(Answer::Outside));
    let mut again = open(&line, 1).unwrap();
    let over = write(&mut a, 3, 99);
    assert!(matches!(over, Said::Over(_)), "{over:?}");
    assert_eq!(read(&mut again, 3), 4);
    assert!(server.status().contains("nodes 1, 2 are connected"), "{}", server.status());
}

#[test]
fn a_line_is_good_for_one_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (server, line) = invited(dir.path());
    written(&mut open(&line, 1).unwrap(), 0, 1);
    let other = Session::open(&line, &caller(8, 1), TIMEOUT);
    assert!(refused(other).contains("another cluster"));
    let unknown = Line { secret: [9; 16].into(), ..line.clone() };
    assert!(refused(open(&unknown, 1)).contains("does not know this line"));
    assert!(server.invite("shop", 100, Vec::new()).unwrap_err().contains("already"));
    assert!(server.invite("../x", 100, Vec::new()).unwrap_err().contains("not a valid name"));
    assert!(server.invite("small", 1, Vec::new()).unwrap_err().contains("MiB"));
    let many = vec!["node:3345".to_owned(); 17];
    assert!(server.invite("many", 100, many).unwrap_err().contains("too many"));
    drop(server);
    assert!(matches!(open(&line, 1), Err(Failure::Unreachable(_))));
}

#[test]
fn of_two_clusters_with_one_line_the_first_that_writes_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, line) = invited(dir.path());
    let mut other = Session::open(&line, &caller(8, 1), TIMEOUT).unwrap();
    written(&mut open(&line, 2).unwrap(), 0, 1);
    let late = write(&mut other, 0, 2);
    assert!(matches!(late, Said::Over(_)), "{late:?}");
    assert_eq!(read(&mut open(&line, 1).unwrap(), 0), 1);
}

#[test]
fn a_cluster_has_its_share_of_sessions_and_no_more() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, line) = invited(dir.path());
    let open = |purpose| Session::open(&line, &Caller { purpose, ..caller(7, 1) }, TIMEOUT);
    let mut sessions: Vec<Session> = (0..64).map(|purpose| open(purpose).unwrap()).collect();
    assert!(refused(open(64)).contains("too many"));
    // Who comes back has its place.
    sessions.push(open(63).unwrap());
    written(&mut sessions[0], 0, 1);
}

#[test]
fn a_witness_that_connects_to_the_nodes_is_as_good() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path());
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = free.local_addr().unwrap().port();
    drop(free);
    let secret = server.invite("shop", 100, vec![format!("127.0.0.1:{port}")]).unwrap();
    let line = Line { host: CALLS.into(), port, secret };
    let (mut a, mut b) = (open(&line, 1).unwrap(), open(&line, 2).unwrap());
    written(&mut a, 3, 5);
    assert_eq!(read(&mut b, 3), 5);
    // Connections of others lead nowhere.
    let mut stranger = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stranger.write_all(&[1; 16]).unwrap();
    drop(server);
    let _server = start(dir.path());
    assert_eq!(read(&mut open(&line, 1).unwrap(), 3), 5);
    drop(stranger);
}

#[test]
fn a_witness_calls_again_when_its_connection_falls_silent() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path());
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    // It limits `accept`. The kernel's usual keepalive would not end the connection in this time.
    SockRef::from(&node).set_read_timeout(Some(TIMEOUT / 2)).unwrap();
    server.invite("shop", 100, vec![node.local_addr().unwrap().to_string()]).unwrap();
    let (mut first, _) = node.accept().unwrap();
    first.read_exact(&mut [0; 16]).unwrap();
    // As behind a router that has forgotten the connection: BPF_RET 0 drops all its packets.
    match SockRef::from(&first).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]) {
        Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => {
            return wolfpack_skip::skip("needs root (a filter on a TCP socket)");
        }
        attached => attached.unwrap(),
    }
    node.accept().expect("a second call");
}

#[test]
fn administrators_see_and_remove_a_witness() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, line) = invited(dir.path());
    let ask = |words: &[&str]| control::ask(&socket(dir.path()), words);
    let mut a = open(&line, 1).unwrap();
    written(&mut a, 0, 1);
    assert!(ask(&["status"]).unwrap().starts_with("shop: node 1 is connected"));
    let metrics = ask(&["metrics"]).unwrap();
    assert!(metrics.contains("wolfpack_witness_usable{cluster=\"shop\"} 1\n"), "{metrics}");
    assert!(ask(&["call", "shop", "node:3345"]).unwrap_err().contains("part of the line"));
    assert!(ask(&["remove", "shoes"]).unwrap_err().contains("no witness for 'shoes'"));
    assert!(ask(&["dance"]).unwrap_err().contains("unknown"));
    ask(&["remove", "shop"]).unwrap();
    assert!(matches!(write(&mut a, 0, 2), Said::Over(_)));
    assert!(refused(open(&line, 1)).contains("does not know this line"));
    assert!(ask(&["status"]).unwrap().contains("no cluster is invited"));
}

#[test]
fn a_restart_costs_the_sessions_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let (server, line) = invited(dir.path());
    let mut a = open(&line, 1).unwrap();
    written(&mut a, 3, 5);
    drop(server);
    assert!(matches!(write(&mut a, 3, 6), Said::Over(_)));
    let server = start(dir.path());
    let line = moved(&line, &server);
    // 1 has used it last, and may know more.
    assert!(refused(open(&line, 2)).contains("waits for node 1"));
    assert!(server.status().contains("trust shop"), "{}", server.status());
    assert_eq!(read(&mut open(&line, 1).unwrap(), 3), 5);
    assert_eq!(read(&mut open(&line, 2).unwrap(), 3), 5);
}

#[test]
fn a_state_that_was_set_back_is_refused_to_all_as_soon_as_one_node_knows() {
    let dir = tempfile::tempdir().unwrap();
    let (server, line) = invited(dir.path());
    written(&mut open(&line, 1).unwrap(), 3, 5);
    let file = dir.path().join("shop.witness");
    let backup = fs::read(&file).unwrap();
    written(&mut open(&line, 2).unwrap(), 3, 6);
    drop(server);
    // Into the file that is there: a new one would be seen to be a copy.
    fs::OpenOptions::new().write(true).open(&file).unwrap().write_all(&backup).unwrap();
    let server = start(dir.path());
    let line = moved(&line, &server);
    let mut a = open(&line, 1).unwrap();
    assert_eq!(read(&mut a, 3), 5, "1 cannot know it");
    assert!(refused(open(&line, 2)).contains("set back"));
    let late = write(&mut a, 3, 7);
    assert!(
        matches!(&late, Said::Answer(Answer::Failed(why)) if why.contains("set back")),
        "{late:?}"
    );
    drop(server);
    let server = start(dir.path());
    assert!(refused(open(&moved(&line, &server), 1)).contains("set back"));
}

#[test]
fn strangers_are_closed_and_disturb_nobody() {
    let dir = tempfile::tempdir().unwrap();
    let (server, line) = invited(dir.path());
    let silent: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(server.address()).unwrap()).collect();
    for noise in [&b"GET / HTTP/1.1\r\nHost: box\r\n\r\n"[..], b"WPWITN\0\x02", &[0xff; 200]] {
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        // It may be closed before all was said.
        let _ = stream.write_all(noise);
        let end = stream.read(&mut [0; 16]);
        assert!(!matches!(end, Ok(1..)), "{end:?}");
    }
    written(&mut open(&line, 1).unwrap(), 0, 1);
    drop(silent);
}
