//! Serves the open connections of an address that has gone offline, under the node's lease.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wolfpack_ipowner::drain::{Drain, keep_all};
use wolfpack_ipowner::{IpError, connections};
use wolfpack_os::{boottime, lock};
use wolfpack_types::Instant;

use crate::kinds::Context;

const RENEWAL: Duration = Duration::from_millis(50);
const RENEWALS_PER_LISTING: u32 = 10;

/// Each with its end, which tells it from a later drain of that address.
static DRAINS: Mutex<BTreeMap<IpAddr, (Instant, Drain)>> = Mutex::new(BTreeMap::new());

/// Call this before the address is removed.
pub(super) fn begin(ip: IpAddr, span: Duration, context: &Arc<Context>) -> Result<(), IpError> {
    let (until, context) = (boottime() + span, Arc::clone(context));
    let Some(left) = context.lease.remaining(boottime()) else { return Ok(()) };
    let mut drain = Drain::new(ip)?;
    drain.renew(left)?;
    lock(&DRAINS).insert(ip, (until, drain));
    // Without the thread the kernel ends the drain.
    let _ = thread::Builder::new().name("drain".into()).spawn(move || keep(ip, until, &context));
    Ok(())
}

fn keep(ip: IpAddr, until: Instant, context: &Context) {
    for round in (0..RENEWALS_PER_LISTING).cycle() {
        thread::sleep(RENEWAL);
        let is_idle = round == 0 && connections(&[ip].into()).is_ok_and(|all| all[&ip].is_empty());
        let mut all = lock(&DRAINS);
        let Some((_, drain)) = all.get_mut(&ip).filter(|(end, _)| *end == until) else { return };
        let left = context.lease.remaining(boottime()).filter(|_| !is_idle && boottime() < until);
        if left.is_none_or(|left| drain.renew(left).is_err()) {
            // Under the lock, because the next start writes those rules anew.
            if let Err(e) = drain.end().and_then(|()| keep_all(ip)) {
                tracing::warn!(%ip, "cannot clear up after its drain: {e}");
            }
            all.remove(&ip);
            return;
        }
    }
}

/// The address starts here again. The caller ends the drain once the address has its lease.
pub(super) fn take_back(ip: IpAddr) -> Option<Drain> {
    lock(&DRAINS).remove(&ip).map(|(_, drain)| drain)
}
