//! Connects to a host without waiting long on one dead attempt.
//!
//! The addresses of a name are tried in parallel, each a little after the one before (RFC 8305). An
//! attempt includes its handshake, because a proxy may accept connections for a dead machine. While
//! attempts stay silent, new ones follow: a router may drop one connection and pass the next.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use wolfpack_host::lock;

/// The head start of an attempt over the one to the next address.
const STAGGER: Duration = Duration::from_millis(250);
/// Silent addresses are tried again after this.
const AGAIN: Duration = Duration::from_secs(1);
/// How long the name server is waited for if the host's former addresses are known.
const LOOKUP: Duration = Duration::from_millis(250);
/// Addresses of one name that are tried: all get their turn within two seconds.
const ADDRESSES_MAX: usize = 8;
const STACK_BYTES: usize = 256 << 10;

/// What the name server has said of a name.
#[derive(Debug, Default)]
struct Name {
    /// The last addresses that it gave.
    found: Vec<IpAddr>,
    /// Why the last lookup gave none.
    failure: Option<String>,
    asking: bool,
}

/// A lookup may take longer than any attempt waits, so its answer is kept for the next one.
static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());
static ANSWERED: Condvar = Condvar::new();

/// Connects to a host and runs `greet` on the connection, which gets the time that is left. `last`
/// is where the host was before. Returns the first success, with its address.
pub(crate) fn dial<T: Send + 'static>(
    (host, port): (&str, u16),
    last: Option<IpAddr>,
    timeout: Duration,
    greet: impl Fn(TcpStream, Duration) -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<(T, IpAddr)> {
    let end = Instant::now() + timeout;
    let found = addresses(host, last, timeout / 3)?;
    let found: Vec<SocketAddr> = found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
    race(&found, end, greet)
}

/// The addresses of a host, `last` first. A name may have no answer for a long time, such as when a
/// site comes back from a power cut: then its former addresses are as good.
fn addresses(host: &str, last: Option<IpAddr>, timeout: Duration) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let mut names = lock(&NAMES);
    let name = names.entry(host.to_owned()).or_default();
    if !name.asking {
        let host = host.to_owned();
        thread::Builder::new().name("resolve".into()).spawn(move || look_up(host))?;
        name.asking = true;
    }
    let known = last.is_some() || !name.found.is_empty();
    let wait = if known { LOOKUP.min(timeout) } else { timeout };
    let waited = ANSWERED.wait_timeout_while(names, wait, |names| names[host].asking);
    let (names, _) = waited.unwrap_or_else(PoisonError::into_inner);
    let mut found = names[host].found.clone();
    if found.is_empty() {
        found.extend(last);
    }
    if found.is_empty() {
        let why = names[host].failure.as_deref().unwrap_or("no answer of the name server");
        return Err(io::Error::other(format!("the address of '{host}' cannot be found: {why}")));
    }
    found.sort_by_key(|&address| Some(address) != last);
    found.truncate(ADDRESSES_MAX);
    Ok(found)
}

fn look_up(host: String) {
    let answer = (host.as_str(), 0).to_socket_addrs();
    let mut names = lock(&NAMES);
    let name = names.entry(host).or_default();
    match answer.map(|all| all.map(|found| found.ip()).collect::<Vec<_>>()) {
        Ok(found) if found.is_empty() => name.failure = Some("it has none".into()),
        Ok(found) => (name.found, name.failure) = (found, None),
        Err(e) => name.failure = Some(e.to_string()),
    }
    name.asking = false;
    ANSWERED.notify_all();
}

/// Makes attempts until one succeeds, all have failed, or `end` has come. The others end by then.
fn race<T: Send + 'static>(
    addresses: &[SocketAddr],
    end: Instant,
    greet: impl Fn(TcpStream, Duration) -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<(T, IpAddr)> {
    let left = move || end.saturating_duration_since(Instant::now());
    let (tell, told) = channel();
    let mut due: VecDeque<SocketAddr> = addresses.iter().copied().collect();
    let mut silent: Vec<SocketAddr> = Vec::new();
    let mut failure = io::Error::from(ErrorKind::TimedOut);
    while !left().is_zero() {
        if let Some(address) = due.pop_front() {
            let tell = tell.clone();
            let greet = greet.clone();
            let attempt = move || {
                let result = connect(address, left()).and_then(|stream| greet(stream, left()));
                // Another attempt may have won.
                let _ = tell.send((address, result));
            };
            thread::Builder::new().name("dial".into()).stack_size(STACK_BYTES).spawn(attempt)?;
            silent.push(address);
        }
        if silent.is_empty() {
            return Err(failure);
        }
        let wait = if due.is_empty() { AGAIN } else { STAGGER };
        match told.recv_timeout(wait.min(left())) {
            Ok((address, Ok(greeted))) => return Ok((greeted, address.ip())),
            Ok((address, Err(e))) => {
                failure = io::Error::new(e.kind(), format!("{address}: {e}"));
                if let Some(at) = silent.iter().position(|&other| other == address) {
                    silent.remove(at);
                }
            }
            Err(_) if due.is_empty() => due.extend(addresses.iter().filter(|a| silent.contains(a))),
            Err(_) => {}
        }
    }
    let timed_out = |address| io::Error::new(ErrorKind::TimedOut, format!("{address}: no answer"));
    Err(silent.first().map_or(failure, timed_out))
}

fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, timeout.max(Duration::from_millis(1)))?;
    // A request is one small message, and its answer is waited for.
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// A handshake of one byte, which the server sends.
    fn greet(mut stream: TcpStream, timeout: Duration) -> io::Result<u8> {
        let mut byte = [0];
        stream.set_read_timeout(Some(timeout))?;
        stream.read_exact(&mut byte).map(|()| byte[0])
    }

    /// A server that stays silent on so many connections, and answers the next with `byte`.
    fn server(silent: usize, byte: u8) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let kept: Vec<_> = listener.incoming().take(silent).collect();
            listener.accept().unwrap().0.write_all(&[byte]).unwrap();
            drop(kept);
        });
        address
    }

    #[test]
    fn a_silent_or_refusing_address_does_not_use_up_the_time_of_the_next() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let refusing = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let all = [silent.local_addr().unwrap(), refusing, server(0, 7)];
        assert_eq!(race(&all, Instant::now() + TIMEOUT, greet).unwrap().0, 7);
        let why = race(&all[..1], Instant::now() + STAGGER, greet).unwrap_err().to_string();
        assert!(why.contains(&all[0].to_string()), "{why}");
    }

    #[test]
    fn a_silent_connection_is_followed_by_another() {
        assert_eq!(race(&[server(1, 7)], Instant::now() + TIMEOUT, greet).unwrap().0, 7);
    }

    #[test]
    fn a_host_whose_name_has_no_answer_is_looked_for_where_it_was() {
        // A label has at most 63 characters: no name server is asked for this one.
        let (nowhere, port) = ("x".repeat(64), server(0, 7).port());
        let why = dial((&nowhere, port), None, TIMEOUT, greet).unwrap_err().to_string();
        assert!(why.contains("cannot be found"), "{why}");
        let last = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(dial((&nowhere, port), Some(last), TIMEOUT, greet).unwrap(), (7, last));
        // An answer that came too late for one attempt serves the next.
        lock(&NAMES).get_mut(&nowhere).unwrap().found = vec![last];
        assert_eq!(addresses(&nowhere, None, TIMEOUT).unwrap(), [last]);
    }
}
