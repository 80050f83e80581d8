//! Follows starts and stops. One short listing answers all threads that wait, whereas the whole state
//! of each unit would keep systemd from the very jobs that they wait for.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_resource::kind::Fault;
use wolfpack_types::Instant;

use super::{MANAGER, ROOT, Row, SYSTEMD, bus, fault};

/// A listing is used for at least this long, and for so many times as long as it took.
const FRESH: Duration = Duration::from_millis(4);
const REST: u32 = 3;
const REST_MAX: Duration = Duration::from_millis(50);

struct Listing {
    /// The units that had a job, and those that have begun since.
    pending: BTreeSet<String>,
    /// None while a thread asks.
    due: Option<Instant>,
}

static LISTING: Mutex<Listing> =
    Mutex::new(Listing { pending: BTreeSet::new(), due: Some(Instant::ZERO) });

/// The unit counts as pending until a listing shows otherwise.
pub(super) fn follow(name: &str) {
    lock(&LISTING).pending.insert(name.into());
}

/// False is only a hint: that listing may be older than the unit's job, or have failed.
pub(super) fn is_pending(name: &str) -> bool {
    let mut listing = lock(&LISTING);
    let begun = boottime();
    if listing.pending.contains(name) && listing.due.take_if(|due| *due <= begun).is_some() {
        let names = listing.pending.clone();
        drop(listing);
        let busy = busy_among(&names).unwrap_or_default();
        listing = lock(&LISTING);
        listing.pending.retain(|name| busy.contains(name) || !names.contains(name));
        listing.due = Some(boottime() + (boottime().since(begun) * REST).clamp(FRESH, REST_MAX));
    }
    listing.pending.contains(name)
}

fn busy_among(names: &BTreeSet<String>) -> Result<BTreeSet<&String>, Fault> {
    let body = Vec::from_iter(names.iter().map(String::as_str));
    let rows = bus::ask(async |bus| {
        let method = "ListUnitsByNames";
        let answer = bus.call_method(Some(SYSTEMD), ROOT, Some(MANAGER), method, &body).await?;
        answer.body().deserialize::<Vec<Row>>()
    });
    // By position, because the row of an alias has the unit's own name.
    let rows = names.iter().zip(rows.map_err(|e| fault(&e))?);
    let busy = rows.filter(|(_, (.., job, _, _))| *job != 0);
    Ok(busy.map(|(name, _)| name).collect())
}
