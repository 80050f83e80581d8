//! Serves the open connections of an address that has gone offline, under the node's lease.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wolfpack_host::{boottime, lock};
use wolfpack_ipowner::drain::{Drain, keep_all};
use wolfpack_ipowner::{IpError, connections};
use wolfpack_supervision::addresses::QUICK;
use wolfpack_types::Instant;

use crate::kinds::Context;

const RENEWAL: Duration = Duration::from_millis(50);
const ATTEMPTS: u32 = 20;
const RENEWALS_PER_LISTING: u32 = 10;

/// Each with its end, which tells it from a later drain of that address.
static DRAINS: Mutex<BTreeMap<IpAddr, (Instant, Drain)>> = Mutex::new(BTreeMap::new());

/// Call this before the address is removed.
pub(super) fn begin(ip: IpAddr, span: Duration, context: &Arc<Context>) -> Result<(), IpError> {
    let until = boottime() + span;
    let context = Arc::clone(context);
    let mut drain = Drain::new(ip)?;
    if !renew(&mut drain, &context)? {
        return drain.end();
    }
    lock(&DRAINS).insert(ip, (until, drain));
    // Without the thread the kernel ends the drain.
    let _ = thread::Builder::new().name("drain".into()).spawn(move || keep(ip, until, &context));
    Ok(())
}

/// Returns whether the lease still holds. The kernel counts from when it hears of a renewal, so one
/// that had to wait is repeated.
fn renew(drain: &mut Drain, context: &Context) -> Result<bool, IpError> {
    for _ in 0..ATTEMPTS {
        let asked = boottime();
        let Some(left) = context.lease.remaining(asked) else { break };
        drain.renew(left)?;
        if boottime().since(asked) < QUICK {
            return Ok(true);
        }
    }
    Ok(false)
}

fn keep(ip: IpAddr, until: Instant, context: &Context) {
    for round in (0..RENEWALS_PER_LISTING).cycle() {
        thread::sleep(RENEWAL);
        let is_idle = round == 0 && connections(&[ip].into()).is_ok_and(|all| all[&ip].is_empty());
        let mut all = lock(&DRAINS);
        let Some((_, drain)) = all.get_mut(&ip).filter(|(end, _)| *end == until) else { return };
        if is_idle || boottime() >= until || !renew(drain, context).unwrap_or(false) {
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
