//! Adds to a forecast what holds and patience mean for the loss of a node (P13).

use wolfpack_admin::forecast::{Forecast, Supposition};
use wolfpack_database::Database;
use wolfpack_types::objects::Wanted;

use super::{Facts, failover_time};

/// More resources that cannot be held are not named.
const NAMED_MAX: usize = 5;

pub(crate) fn add(
    mut forecast: Forecast,
    database: &Database,
    what: &Supposition,
    facts: &Facts<'_>,
) -> Forecast {
    for node in super::forecast::lost_nodes(database, what).unwrap_or_default() {
        let of_node = failover_time::of_node(facts, database, node);
        forecast.wait_ms = forecast.wait_ms.max(of_node.ms);
        for group in database.groups().values().filter(|g| g.wanted == Wanted::Online) {
            let Some(owner) = group.owner.filter(|owner| owner.node == node) else { continue };
            let time = failover_time::of_group(facts, database, group, owner, of_node.clone());
            forecast.wait_ms = forecast.wait_ms.max(time.ms);
            forecast.failover.insert(group.name.clone(), time);
            let named = database
                .not_held(group)
                .map(|(r, why)| format!("resource '{}' cannot be held: {why}", r.name));
            forecast.not_held.extend(named);
        }
    }
    forecast.not_held.truncate(NAMED_MAX);
    forecast
}
