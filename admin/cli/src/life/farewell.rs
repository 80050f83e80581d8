//! How a node learns that another one has cleared its machine.
//!
//! By then that machine has neither a service nor a key. So its `node leave` listens on the cluster's UDP
//! port for a moment, and answers one question. The answer has no secret, and decides only an exit code.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use wolfpack_types::config::Config;

/// Is set for the `node leave` that another node has asked for.
const IS_AWAITED: &str = "WOLFPACK_FAREWELL";
const QUESTION: &[u8] = b"wolfpack: have you left?";
const CLEARED: &[u8] = b"cleared";
const FAILED: &[u8] = b"failed";
const PAUSE: Duration = Duration::from_millis(50);
/// A caller of the API never asks, and the port must be free for the next join.
const LISTENING: Duration = Duration::from_secs(3);
/// The answer is not asked for again.
const COPIES: usize = 3;

/// Those of a node's cluster service.
pub(super) fn addresses(config: &Config, name: &str) -> Vec<SocketAddr> {
    let node = config.nodes.values().filter(|node| node.name == name);
    node.flat_map(|node| node.addresses.values()).map(|ip| (*ip, config.port).into()).collect()
}

pub(super) fn is_awaited() -> bool {
    std::env::var_os(IS_AWAITED).is_some()
}

fn bind(address: SocketAddr) -> Option<UdpSocket> {
    let socket = UdpSocket::bind(address).ok()?;
    socket.set_read_timeout(Some(PAUSE)).ok()?;
    Some(socket)
}

/// Says nothing while the service still has the port.
pub(super) fn answer(own: &[SocketAddr], is_cleared: bool) {
    let sockets: Vec<UdpSocket> = own.iter().copied().filter_map(bind).collect();
    let began = Instant::now();
    let mut buffer = [0; 64];
    for socket in sockets.iter().cycle().take_while(|_| began.elapsed() < LISTENING) {
        if let Ok((length, asker)) = socket.recv_from(&mut buffer)
            && buffer[..length] == *QUESTION
        {
            for _ in 0..COPIES {
                // Without an answer, the other node names this one as not cleared.
                let _ = socket.send_to(if is_cleared { CLEARED } else { FAILED }, asker);
            }
            return;
        }
    }
}

/// Whether the machine is cleared. None: it has not said so in time.
pub(super) fn ask(theirs: &[SocketAddr], limit: Duration) -> Option<bool> {
    let connect = |address: &SocketAddr| {
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        bind(any.parse().ok()?).filter(|socket| socket.connect(address).is_ok())
    };
    let sockets: Vec<UdpSocket> = theirs.iter().filter_map(connect).collect();
    let began = Instant::now();
    let mut buffer = [0; 64];
    for socket in sockets.iter().cycle().take_while(|_| began.elapsed() < limit) {
        let answer = socket.send(QUESTION).and_then(|_| socket.recv(&mut buffer));
        match answer.map(|length| &buffer[..length]) {
            Ok(CLEARED) => return Some(true),
            Ok(FAILED) => return Some(false),
            _ => std::thread::sleep(PAUSE),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_no_answer() {
        let own = [UdpSocket::bind("127.0.0.77:0").unwrap().local_addr().unwrap()];
        assert_eq!(ask(&own, 4 * PAUSE), None);
        for is_cleared in [true, false] {
            std::thread::scope(|scope| {
                let asking = scope.spawn(|| ask(&own, Duration::from_mins(1)));
                while !asking.is_finished() {
                    answer(&own, is_cleared);
                }
                assert_eq!(asking.join().unwrap(), Some(is_cleared));
            });
        }
    }
}
