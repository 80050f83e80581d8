//! What earlier checks mean for a server: when it may return, and when its clients are given up. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use wolfpack_types::Instant;

use super::health::Failures;

const REMEMBERED: Duration = Duration::from_mins(5);
/// So many returns within that time are a warning.
const FLAPS: usize = 3;

#[derive(Default)]
struct Past {
    /// In a row, while it is down.
    passes: u32,
    returns: Vec<Instant>,
    failing_since: Option<Instant>,
}

#[derive(Default)]
pub(super) struct History(BTreeMap<SocketAddr, Past>);

impl History {
    /// Keeps a server down until it has passed 2 checks, and twice as many after each recent return. While all
    /// are down, one is enough. `limit`: the failures of one that is down.
    pub(super) fn delay_returns(
        &mut self,
        now: Instant,
        limit: u32,
        former: &Failures,
        new: &mut Failures,
    ) {
        self.0.retain(|server, _| new.contains_key(server));
        let is_served = former.iter().any(|(server, (count, _))| {
            *count < limit && new.get(server).is_some_and(|(count, _)| *count < limit)
        });
        for (server, entry) in new {
            let past = self.0.entry(*server).or_default();
            past.returns.retain(|&at| now.since(at) < REMEMBERED);
            past.failing_since = (entry.0 >= limit).then(|| past.failing_since.unwrap_or(now));
            let down = former.get(server).filter(|(count, _)| *count >= limit && entry.0 == 0);
            past.passes = down.map_or(0, |_| past.passes + 1);
            match down {
                Some(down) if is_served && past.passes < 2 << past.returns.len().min(4) => {
                    entry.clone_from(down)
                }
                Some(_) => past.returns.push(now),
                None => {}
            }
        }
    }

    /// The servers that have been down for another `span`.
    pub(super) fn take_overdue(&mut self, now: Instant, span: Duration) -> Vec<SocketAddr> {
        let due = self.0.iter_mut().filter_map(|(server, past)| {
            past.failing_since.take_if(|since| now.since(*since) >= span).map(|_| *server)
        });
        due.filter(|_| !span.is_zero()).collect()
    }

    pub(super) fn flapping(&self) -> Option<String> {
        let (server, _) = self.0.iter().find(|(_, past)| past.returns.len() >= FLAPS)?;
        Some(format!("server {server} keeps going down and up"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states of a server after these checks, beside one with so many failures.
    fn play(checks: &str, other: u32) -> (String, History) {
        let (mut history, mut former) = (History::default(), Failures::new());
        let server = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let states = checks.chars().map(|check| {
            let mut new = [(1, u32::from(check == '-')), (2, other)]
                .map(|(port, count)| (server(port), (count, String::new())))
                .into();
            history.delay_returns(Instant::ZERO, 1, &former, &mut new);
            former = new;
            if former[&server(1)].0 == 0 { '+' } else { '-' }
        });
        (states.collect(), history)
    }

    #[test]
    fn each_return_takes_longer_unless_no_other_server_is_up() {
        let (states, history) = play("+-+-++-++++", 0);
        assert_eq!((&*states, history.flapping()), ("+----+----+", None));
        let (states, history) = play("-+-+-+", 1);
        assert!(states == "-+-+-+" && history.flapping().is_some());
    }
}
