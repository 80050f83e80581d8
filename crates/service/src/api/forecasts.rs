//! Completes the core's forecast with the verdicts, on the connection's thread.

use wolfpack_admin::api::{Reply, Request};
use wolfpack_admin::call::Call;
use wolfpack_admin::forecast::Supposition;
use wolfpack_admin::verdict::Scenario;
use wolfpack_insight::clock;
use wolfpack_insight::verdict::Judge;

/// Has the core answer a call. A forecast without its verdicts would pass for good news, so it
/// fails if the status does.
pub(super) fn answer(call: Call, ask: impl Fn(Call) -> Reply) -> Reply {
    let scenario = match &call.request {
        Request::WhatIf(Supposition::NodeFails { node }) => {
            Scenario::NodeFails { node: node.clone() }
        }
        Request::WhatIf(Supposition::SiteFails { site }) => {
            Scenario::NodeFails { node: format!("of site {site}") }
        }
        Request::WhatIf(Supposition::GroupMoves { .. }) => Scenario::Move,
        _ => return ask(call),
    };
    let summary = Call { caller: call.caller.clone(), ..Call::from(Request::ClusterSummary) };
    let mut reply = ask(call);
    if let Reply::Forecast(forecast) = &mut reply {
        match ask(summary) {
            Reply::Cluster(status) => {
                Judge::new(&status, clock::now_us()).complete(forecast, &scenario)
            }
            refusal => return refusal,
        }
    }
    reply
}
