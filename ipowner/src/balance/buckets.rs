//! Gives each bucket of connections a server, by weighted rendezvous hashing. Every node computes the
//! same, and a server that goes takes only its own buckets along. Releases must agree on it too.

use std::net::{IpAddr, SocketAddr};

pub(super) const BUCKETS: u64 = 1024;

/// The finalizer of SplitMix64.
const fn mix(x: u64) -> u64 {
    let x = (x ^ x >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ x >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ x >> 31
}

fn score(bucket: u64, server: SocketAddr, weight: u16) -> f64 {
    let ip = match server.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let hash = ip
        .segments()
        .into_iter()
        .fold(mix(bucket + BUCKETS * u64::from(server.port())), |hash, part| {
            mix(hash ^ u64::from(part))
        });
    let uniform = (f64::from((hash >> 32) as u32) + 0.5) / 2_f64.powi(32);
    -f64::from(weight) / uniform.ln()
}

/// Empty if no server has a weight.
pub(super) fn fill(servers: &[(SocketAddr, u16)]) -> Vec<SocketAddr> {
    let best = |bucket| {
        let scores = servers
            .iter()
            .filter(|(_, weight)| *weight > 0)
            .map(|&(server, weight)| (score(bucket, server, weight), server));
        scores.max_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1))).map(|(_, server)| server)
    };
    (0..BUCKETS).filter_map(best).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_weights_and_only_a_lost_servers_buckets_move() {
        let all = [("10.0.0.1:80", 1), ("10.0.0.1:81", 2), ("10.0.0.2:80", 5)]
            .map(|(s, w)| (s.parse().unwrap(), w));
        let before = fill(&all);
        for (server, weight) in all {
            let share = before.iter().filter(|s| **s == server).count();
            assert!(share.abs_diff(128 * usize::from(weight)) < 40, "{server}: {share}");
        }
        let after = fill(&[all[2], all[1], (all[0].0, 0)]);
        assert!(before.iter().zip(&after).all(|(was, is)| (was == is) != (*was == all[0].0)));
        assert_eq!(fill(&[(all[0].0, 0)]), []);
    }
}
