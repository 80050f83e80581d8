//! What the console plots: outages, and a week of round trips and of mirrors' lag. The last two are
//! kept in memory, so they begin when this node's API starts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use serde_json::json;
use wolfpack_admin::api::{Reply, Request};
use wolfpack_host::lock;
use wolfpack_insight::incident::incidents;
use wolfpack_insight::{clock, source};

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::Problem;
use crate::server::Server;

const PERIOD: Duration = Duration::from_secs(30);
/// Of the samples within so many seconds, the highest is kept.
const POINT_S: u64 = 300;
const KEPT_S: u64 = 7 * clock::DAY_SECONDS;

/// By name: points of seconds since 1970 and a value.
type Series = BTreeMap<String, VecDeque<(u64, u64)>>;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// To the slowest node on each network, in microseconds.
    round_trips: Mutex<Series>,
    /// Bytes by which the copies of each mirror differ.
    lags: Mutex<Series>,
}

fn add(all: &mut Series, now_s: u64, samples: impl IntoIterator<Item = (String, u64)>) {
    for (name, value) in samples {
        let points = all.entry(name).or_default();
        match points.back_mut() {
            Some((at, most)) if now_s < *at + POINT_S => *most = value.max(*most),
            _ => points.push_back((now_s, value)),
        }
    }
    all.retain(|_, points| {
        points.retain(|&(at, _)| at <= now_s && now_s < at + KEPT_S);
        !points.is_empty()
    });
}

/// Takes samples until it is dropped.
pub(crate) async fn record(server: &Server) {
    let history = &server.feed.history;
    let ask = |request| server.request(server.service().clone(), request);
    loop {
        let now_s = clock::now_us() / clock::SECOND;
        if let Ok(Reply::Networks { networks, .. }) =
            ask(Request::NetworkStatus { network: None, paths: true }).await
        {
            let slowest = networks.into_iter().filter_map(|network| {
                let trips = network
                    .paths
                    .iter()
                    .filter(|path| path.up)
                    .filter_map(|path| path.round_trip.as_ref());
                Some((network.name, trips.map(|trip| trip.smoothed_us).max()?))
            });
            add(&mut lock(&history.round_trips), now_s, slowest);
        }
        if let Ok(Reply::Cluster(status)) = ask(Request::ClusterSummary).await {
            let lags = status.mirrors.into_iter().filter_map(|mirror| {
                let differing =
                    mirror.copies.iter().filter(|copy| copy.up).map(|copy| copy.differing_bytes);
                Some((mirror.name, differing.chain(mirror.to_go_bytes).max()?))
            });
            add(&mut lock(&history.lags), now_s, lags);
        }
        tokio::time::sleep(PERIOD).await;
    }
}

pub(crate) fn samples(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let History { round_trips, lags } = &context.feed.history;
    Answer::json(&json!({ "round_trips": *lock(round_trips), "lags": *lock(lags) }))
}

/// When each failover and move of the last week began, and its longest outage in microseconds.
pub(crate) fn outages(context: &Context, _: &Call) -> Result<Answer, Problem> {
    let story = source::story(&context.service)?;
    let now_s = clock::now_us() / clock::SECOND;
    let all = incidents(&story);
    let points = all.iter().rev().map(|one| {
        let longest = one.outages().into_values().map(|(us, _)| us).max();
        (one.began_us() / clock::SECOND, longest.unwrap_or(0))
    });
    Answer::json(&points.filter(|&(at, _)| now_s < at + KEPT_S).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_has_the_highest_sample_and_lasts_a_week() {
        let mut all = Series::new();
        for (at, value) in [(0, 1), (30, 9), (60, 2), (POINT_S, 3)] {
            add(&mut all, at, [("data".into(), value)]);
        }
        assert_eq!(all["data"], [(0, 9), (POINT_S, 3)]);
        add(&mut all, KEPT_S + POINT_S, []);
        assert!(all.is_empty());
    }
}
