//! Adds to a forecast what holds and patience mean for the loss of a node (P13).

use wolfpack_types::forecast::{Forecast, Supposition};
use wolfpack_types::millis;
use wolfpack_types::objects::Wanted;

use crate::database::Database;
use crate::resource::hold::obstacle;

/// More resources that cannot be held are not named.
const NAMED_MAX: usize = 5;

pub(crate) fn add(
    mut forecast: Forecast,
    database: &Database,
    what: &Supposition,
    wall_ms: u64,
) -> Forecast {
    let Supposition::NodeFails { node } = what else { return forecast };
    let Ok(node) = database.node_by_name(node).map(|node| node.id) else { return forecast };
    let groups = database.groups.values().filter(|g| g.owner.is_some_and(|o| o.node == node));
    for group in groups.filter(|g| g.wanted == Wanted::Online) {
        forecast.wait_ms = forecast.wait_ms.max(millis(database.patience(group, node, wall_ms)));
        let running = database.resources_in(group.id).filter(|r| r.wanted == Wanted::Online);
        forecast.not_held.extend(running.filter_map(|resource| {
            let why = obstacle(database, resource)?;
            Some(format!("resource '{}' cannot be held: {why}", resource.name))
        }));
    }
    forecast.not_held.truncate(NAMED_MAX);
    forecast
}
