//! Tests that nodes synchronize their heartbeats, and never send later than their own schedule.

use std::collections::BTreeMap;

use super::*;

/// Detectors connected by one network with a constant delay. If `awake` is set, each is driven as
/// by the network driver: [`Input::Awake`] follows every received heartbeat.
struct Cluster {
    nodes: BTreeMap<u8, Detector>,
    flying: BTreeMap<(Instant, u64), (u8, u8, Heartbeat)>,
    delay: Duration,
    now: Instant,
    flown: u64,
    /// When each node sent a round of heartbeats; `woken` has the times of its wakeups.
    rounds: BTreeMap<u8, Vec<Instant>>,
    woken: BTreeMap<u8, BTreeSet<Instant>>,
    awake: bool,
}

impl Cluster {
    fn new(times: Times, count: u8, delay: Duration, awake: bool) -> Self {
        let nodes = (1..=count).map(|n| {
            let peers = (1..=count).filter(|&peer| peer != n);
            let config = DetectorConfig {
                me: instance(n, 7),
                times,
                paths: peers.map(|peer| (node(peer), BTreeSet::from([A]))).collect(),
                rules: Rules::ALL,
            };
            // Nodes start at arbitrary points within a period; here they are spread evenly.
            let start = START + times.heartbeat * u32::from(n) / u32::from(count);
            (n, Detector::new(config, start))
        });
        Self {
            nodes: nodes.collect(),
            flying: BTreeMap::new(),
            delay,
            now: START,
            flown: 0,
            rounds: BTreeMap::new(),
            woken: BTreeMap::new(),
            awake,
        }
    }

    fn give(&mut self, n: u8, input: Input) {
        self.woken.entry(n).or_default().insert(self.now);
        let detector = self.nodes.get_mut(&n).unwrap();
        let mut inputs = vec![input];
        if self.awake && matches!(inputs[0], Input::Received { .. }) {
            inputs.push(Input::Awake);
        }
        for input in inputs {
            detector.handle(self.now, input);
            while let Some(output) = detector.poll_output() {
                let Output::Transmit { to, heartbeat, .. } = output else { continue };
                let rounds = self.rounds.entry(n).or_default();
                if rounds.last() != Some(&self.now) {
                    rounds.push(self.now);
                }
                self.flown += 1;
                self.flying.insert((self.now + self.delay, self.flown), (n, to.get(), heartbeat));
            }
        }
    }

    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let due = self.nodes.iter().filter_map(|(&n, d)| Some((d.next_deadline()?, n))).min();
            let arrival = self.flying.keys().next().copied();
            let (at, n) = due.unwrap();
            if at.min(arrival.map_or(at, |(at, _)| at)) > end {
                self.now = end;
                return;
            }
            match arrival.filter(|&(arrives, _)| arrives <= at) {
                Some(key) => {
                    let (from, to, heartbeat) = self.flying.remove(&key).unwrap();
                    self.now = self.now.max(key.0);
                    self.give(to, Input::Received { network: A, from: node(from), heartbeat });
                }
                None => {
                    self.now = self.now.max(at);
                    self.give(n, Input::Deadline);
                }
            }
        }
    }

    /// Discards the rounds and wakeups recorded so far.
    fn forget(&mut self) {
        self.rounds.clear();
        self.woken.clear();
    }
}

#[test]
fn many_nodes_wake_a_few_times_a_period_and_not_once_for_each_peer() {
    let times = Times { heartbeat: ms(22), misses: 6, probe: ms(13), ..Times::STANDARD };
    let woken = |awake| {
        let mut cluster = Cluster::new(times, 16, Duration::from_micros(50), awake);
        cluster.pass(ms(2000));
        cluster.forget();
        cluster.pass(times.heartbeat * 20);
        cluster.woken.values().map(BTreeSet::len).max().unwrap()
    };
    // Without synchronization, each node wakes for its own tick and for each of fifteen peers.
    assert!(woken(false) >= 20 * 16, "{}", woken(false));
    assert!(woken(true) <= 20 * 4, "{}", woken(true));
}

#[test]
fn heartbeats_are_never_further_apart_than_a_period_and_seldom_nearer() {
    for (times, delay) in [
        (Times::STANDARD, ms(0)),
        (Times::TURBO, Duration::from_micros(300)),
        (Times::FAST, ms(20)),
        (Times::FAST, ms(24)),
        (Times::FAST, ms(70)),
        (Times::WAN, ms(150)),
        (Times::WAN, ms(30)),
    ] {
        let mut cluster = Cluster::new(times, 5, delay, true);
        cluster.pass(times.heartbeat * 20);
        cluster.forget();
        cluster.pass(times.heartbeat * 100);
        for (n, rounds) in &cluster.rounds {
            let gaps = rounds.windows(2).map(|pair| pair[1].since(pair[0]));
            let longest = gaps.max().unwrap();
            assert!(longest <= times.heartbeat, "node {n}: {longest:?} of {:?}", times.heartbeat);
            assert!((100..=101).contains(&rounds.len()), "node {n}: {} rounds", rounds.len());
        }
    }
}

#[test]
fn only_who_is_near_is_followed_and_only_shortly_before_the_time() {
    let heard = |round_trip: Duration, pass: Duration| {
        let mut lab = Lab::new(&[2]);
        lab.pass(ms(50));
        let echo = Echo { clock: lab.now.before(round_trip), held_ns: 0 };
        let mut beat = Heartbeat { echo: Some(echo), ..beat(1, lab.now) };
        lab.hear_on(A, 2, beat.clone());
        lab.give(Input::Awake);
        lab.pass(pass);
        beat.echo = Some(Echo { clock: lab.now.before(round_trip), held_ns: 0 });
        lab.hear_on(A, 2, beat);
        let before = lab.out.len();
        lab.give(Input::Awake);
        (lab.out.len() > before, lab.detector.next_deadline().unwrap().since(lab.now))
    };
    // The next heartbeats are due 100 ms after the first.
    assert_eq!(heard(ms(5), ms(10)), (false, ms(40)));
    assert_eq!(heard(ms(5), ms(20)), (true, ms(100)));
    assert_eq!(heard(ms(20), ms(20)), (false, ms(30)));
}
