//! How a node learns that another one has cleared its machine.
//!
//! By then that machine has neither a service nor a key. So its `node leave` listens on the cluster's UDP
//! port, and answers one question with a random receipt that it has read in the job.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use wolfpack_types::config::Config;

const QUESTION: &[u8] = b"wolfpack: have you left?";
const FAILED: &[u8] = b"failed";
const PAUSE: Duration = Duration::from_millis(50);
/// The other node may have to regain its quorum before it asks.
const LISTENING: Duration = Duration::from_mins(1);
/// The answer is not asked for again.
const COPIES: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    Cleared,
    Failed,
    Silence,
}

/// Those of a node's cluster service.
#[must_use]
pub fn addresses(config: &Config, name: &str) -> Vec<SocketAddr> {
    let node = config.nodes.values().filter(|node| node.name == name);
    node.flat_map(|node| node.addresses.values()).map(|ip| (*ip, config.port).into()).collect()
}

fn bind(address: SocketAddr) -> Option<UdpSocket> {
    let socket = UdpSocket::bind(address).ok()?;
    socket.set_read_timeout(Some(PAUSE)).ok()?;
    Some(socket)
}

/// Without a receipt, it reports a failure. It says nothing while the service still has the port.
pub fn answer(own: &[SocketAddr], receipt: Option<&str>) {
    let sockets: Vec<UdpSocket> = own.iter().copied().filter_map(bind).collect();
    let began = Instant::now();
    let mut buffer = [0; 64];
    for socket in sockets.iter().cycle().take_while(|_| began.elapsed() < LISTENING) {
        if let Ok((length, asker)) = socket.recv_from(&mut buffer)
            && buffer[..length] == *QUESTION
        {
            for _ in 0..COPIES {
                // Without an answer, the other node names this one as not cleared.
                let _ = socket.send_to(receipt.map_or(FAILED, str::as_bytes), asker);
            }
            return;
        }
    }
}

pub(crate) fn ask(theirs: &[SocketAddr], receipt: &str, limit: Duration) -> Answer {
    // A connected socket would report the closed port in place of an answer that has come late.
    let open = |address: &SocketAddr| {
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        Some((bind(any.parse().ok()?)?, *address))
    };
    let sockets: Vec<(UdpSocket, SocketAddr)> = theirs.iter().filter_map(open).collect();
    let began = Instant::now();
    let mut buffer = [0; 64];
    for (socket, address) in sockets.iter().cycle().take_while(|_| began.elapsed() < limit) {
        let answer = socket.send_to(QUESTION, address).and_then(|_| socket.recv(&mut buffer));
        match answer.map(|length| &buffer[..length]) {
            Ok(word) if word == receipt.as_bytes() => return Answer::Cleared,
            Ok(FAILED) => return Answer::Failed,
            _ => std::thread::sleep(PAUSE),
        }
    }
    Answer::Silence
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_receipt_means_cleared() {
        let own = [UdpSocket::bind("127.0.0.77:0").unwrap().local_addr().unwrap()];
        assert_eq!(ask(&own, "right", 4 * PAUSE), Answer::Silence);
        for (last, expected) in [(None, Answer::Failed), (Some("right"), Answer::Cleared)] {
            std::thread::scope(|scope| {
                scope.spawn(|| [Some("wrong"), last].map(|word| answer(&own, word)));
                assert_eq!(ask(&own, "right", Duration::from_mins(1)), expected);
            });
        }
    }
}
