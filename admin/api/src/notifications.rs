//! Handlers for the receivers of notifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wolfpack_insight::receivers;
use wolfpack_types::api::Request;
use wolfpack_types::notify::Channel;

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::Problem;

type Answered = Result<Answer, Problem>;

pub(crate) fn list(context: &Context, _: &Call) -> Answered {
    Answer::json(&context.service.summary()?.notifications.unwrap_or_default())
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewReceiver {
    name: String,
    channel: Channel,
}

pub(crate) fn add(context: &Context, call: &Call) -> Answered {
    let NewReceiver { name, channel } = call.body()?;
    context.change(call, &Request::NotifyAdd { name, channel })
}

pub(crate) fn remove(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::NotifyRemove { name: call.name(0) })
}

pub(crate) fn test(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::NotifyTest { name: call.name(0) })
}

/// The test message of one node.
#[derive(Serialize, JsonSchema, Debug)]
pub(crate) struct TestResult {
    node: String,
    /// The node has not tried yet.
    pending: bool,
    trouble: Option<String>,
}

pub(crate) fn tested(context: &Context, call: &Call) -> Answered {
    let all = receivers::tested(&context.service, &call.name(0))?.into_iter();
    let all = all.map(|(node, tested)| TestResult {
        node,
        pending: tested.is_none(),
        trouble: tested.and_then(|t| t.trouble),
    });
    Answer::json(&json!({ "results": all.collect::<Vec<_>>() }))
}
