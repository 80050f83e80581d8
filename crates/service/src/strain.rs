//! Checks this machine for memory and CPU pressure, and records it in the tree of keys for
//! placement. Only changes are written, and only by nodes that have a capacity, because placement
//! by load does not apply to the others.
//!
//! This is an ordinary client of the core on its own thread.

use std::time::Duration;
use std::{fs, io, thread};

use wolfpack_admin::api::{Reply, Request};
use wolfpack_types::NodeId;
use wolfpack_types::facts::SHORT_OF;

use crate::api::ApiCall;
use crate::known_disks::ask;
use crate::missing_disks::keep;
use crate::post::Post;

const LOOK: Duration = Duration::from_secs(30);
/// For each thing its file of pressure stall information, and the percent of the last five minutes in which some task
/// has waited for it, from which on it is short. It stays so down to half of that, so that little is written.
const THINGS: [(&str, &str, f64); 2] =
    [("memory", "/proc/pressure/memory", 10.0), ("processor", "/proc/pressure/cpu", 60.0)];

/// Starts the thread; it ends with the service.
///
/// # Errors
/// There can be no thread.
pub(crate) fn start(me: NodeId, calls: Post<ApiCall>) -> io::Result<()> {
    let work = move || -> Option<()> {
        let mut short = Vec::new();
        loop {
            thread::sleep(LOOK);
            let Some(Reply::Nodes { nodes }) = ask(&calls, Request::NodeStatus)? else { continue };
            let own = nodes.iter().find(|node| node.id == me.get());
            let capacity = own.and_then(|node| node.policy.get("capacity"));
            short = if capacity.is_some_and(|capacity| capacity != "any") {
                short_of(&short, |file| fs::read_to_string(file).ok())
            } else {
                Vec::new()
            };
            keep(&calls, me, SHORT_OF, short.clone())?;
        }
    };
    thread::Builder::new().name("strain".into()).spawn(work).map(drop)
}

fn short_of(before: &[String], read: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let waited = |file| {
        let text = read(file)?;
        let mut words = text.lines().find_map(|line| line.strip_prefix("some "))?.split(' ');
        words.find_map(|word| word.strip_prefix("avg300="))?.parse::<f64>().ok()
    };
    let short = THINGS.into_iter().filter(|&(name, file, limit)| {
        let limit = if before.iter().any(|b| b == name) { limit / 2.0 } else { limit };
        waited(file).is_some_and(|percent| percent >= limit)
    });
    short.map(|(name, ..)| name.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_short_of_what_is_waited_for_until_that_is_well_over() {
        let mut short = Vec::new();
        let said = [9.0, 12.0, 6.0, 4.0, 6.0, 70.0].map(|percent| {
            let text = format!(
                "some avg10=99.00 avg60=0.00 avg300={percent:.2} total=5\nfull avg10=0.00 avg300=0.00\n"
            );
            short = short_of(&short, |_| Some(text.clone()));
            short.join(" ")
        });
        assert_eq!(said, ["", "memory", "memory", "", "", "memory processor"]);
        assert!(short_of(&short, |_| None).is_empty(), "a kernel without these files");
    }
}
