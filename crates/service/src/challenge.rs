//! Challenges the other node of a pair for the addresses of the groups (P16), by the probe for a
//! duplicate address. The gateways are asked likewise, which they answer even if they drop pings.

use std::error::Error as _;
use std::net::IpAddr;
use std::panic::resume_unwind;
use std::sync::Mutex;
use std::time::Duration;
use std::{io, thread};

use wolfpack_core::Input;
use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::{IpError, Links};
use wolfpack_types::Instant;
use wolfpack_types::config::Network;
use wolfpack_types::pair::{Challenge, Challenged};

use crate::effects::Effects;
use crate::jobs::Done;

const SAY_AGAIN: Duration = Duration::from_mins(1);

#[derive(Debug, thiserror::Error)]
enum ChallengeError {
    #[error("no thread can be started: {0}")]
    Thread(io::Error),
    #[error("{}{}", .0, .0.source().map(|cause| format!(": {cause}")).unwrap_or_default())]
    Probe(#[from] IpError),
}

/// A network of the clients.
struct Segment {
    interface: String,
    own: Option<IpAddr>,
    /// The addresses of groups.
    ips: Vec<IpAddr>,
}

impl Effects {
    /// Starts a challenge, whose result returns to the core.
    pub(crate) fn challenge(&mut self, addresses: &[Challenged]) {
        let own = self.config.nodes.get(&self.config.me).map(|me| &me.addresses);
        let on = |network: &Network| Segment {
            interface: network.interface.clone(),
            own: own.and_then(|own| own.get(&network.id)).copied(),
            ips: addresses.iter().filter(|(id, _)| *id == network.id).map(|&(_, ip)| ip).collect(),
        };
        let mut all = Vec::from_iter(self.config.networks.iter().map(on));
        all.retain(|segment| !segment.ips.is_empty());
        let done = self.jobs.clone();
        let work = move || {
            let result = ask_all(&all, ask).unwrap_or_else(|e| failed(&e));
            // The service may have ended meanwhile.
            let _ = done.send(Done::Challenged(result));
        };
        if let Err(e) = thread::Builder::new().name("challenge".into()).spawn(work) {
            self.backlog.push_back(Input::Challenged(failed(&ChallengeError::Thread(e))));
        }
    }
}

/// Logs an error, but not at each of the challenges that follow within a minute.
fn failed(error: &ChallengeError) -> Challenge {
    static QUIET_UNTIL: Mutex<Instant> = Mutex::new(Instant::ZERO);
    let now = boottime();
    let mut quiet_until = lock(&QUIET_UNTIL);
    if now >= *quiet_until {
        *quiet_until = now + SAY_AGAIN;
        tracing::error!("cannot ask whether the other node still has its addresses: {error}");
    }
    Challenge::Failed
}

/// Asks all networks at the same time, because a result counts only briefly from its first probe.
fn ask_all(
    all: &[Segment],
    ask: impl Fn(&Segment) -> Result<Challenge, IpError> + Sync,
) -> Result<Challenge, ChallengeError> {
    let ask = &ask;
    let results = thread::scope(|scope| {
        let start = |segment| thread::Builder::new().spawn_scoped(scope, move || ask(segment));
        let threads = Vec::from_iter(all.iter().map(start));
        let mut results = Vec::new();
        for thread in threads {
            let result = thread.map_err(ChallengeError::Thread)?.join();
            results.push(result.unwrap_or_else(|panic| resume_unwind(panic))?);
        }
        Ok::<_, ChallengeError>(results)
    })?;
    let worst = [Challenge::CutOff, Challenge::Defended].into_iter().find(|r| results.contains(r));
    Ok(worst.unwrap_or(Challenge::Undefended))
}

/// The gateways come first: a silence counts only on a link that is known to work.
fn ask(Segment { interface, own, ips }: &Segment) -> Result<Challenge, IpError> {
    let mut links = Links::open()?;
    let sender = match own {
        Some(IpAddr::V4(own)) => Some(*own),
        _ => None,
    };
    let surroundings = links.surroundings(&[interface])?.into_iter();
    let mut gateways = Vec::from_iter(surroundings.flat_map(|found| found.gateways));
    // The owner of a router's address may be this node's gateway.
    gateways.retain(|gateway| !ips.contains(gateway));
    let is_connected = links.has_carrier(interface)?
        && (gateways.is_empty() || links.any_answers(interface, &gateways, sender)?);
    Ok(if !is_connected {
        Challenge::CutOff
    } else if links.any_answers(interface, ips, None)? {
        Challenge::Defended
    } else {
        Challenge::Undefended
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Condvar;

    use super::*;

    fn segments(interfaces: &[&str]) -> Vec<Segment> {
        let on = |&name: &&str| Segment { interface: name.into(), own: None, ips: Vec::new() };
        interfaces.iter().map(on).collect()
    }

    #[test]
    fn all_networks_are_asked_at_the_same_time() {
        let all = segments(&["eth0"; 8]);
        let asking = Mutex::new(0);
        let more = Condvar::new();
        let meet = |_: &Segment| {
            *lock(&asking) += 1;
            more.notify_all();
            let hangs = Duration::from_secs(30);
            let waited = more.wait_timeout_while(lock(&asking), hangs, |n| *n < all.len());
            assert!(!waited.unwrap().1.timed_out(), "one network waits for another");
            Ok(Challenge::Undefended)
        };
        assert_eq!(ask_all(&all, meet).unwrap(), Challenge::Undefended);
    }

    #[test]
    fn one_network_is_enough_to_keep_a_node_from_taking_over() {
        let by_name = |segment: &Segment| match segment.interface.as_str() {
            "free" => Ok(Challenge::Undefended),
            "used" => Ok(Challenge::Defended),
            "cut" => Ok(Challenge::CutOff),
            other => Err(IpError::NotEthernet { interface: other.into() }),
        };
        let of =
            |interfaces| ask_all(&segments(interfaces), by_name).unwrap_or_else(|e| failed(&e));
        assert_eq!(of(&["free", "used"]), Challenge::Defended);
        assert_eq!(of(&["used", "cut", "free"]), Challenge::CutOff);
        assert_eq!(of(&["free", "lo"]), Challenge::Failed);
    }
}
