//! Handlers for the receivers of notifications, acknowledgements and mutes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wolfpack_admin::api::Request;
use wolfpack_admin::notify::{Channel, Options};
use wolfpack_insight::{receivers, silences};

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
    #[serde(default)]
    options: Options,
    /// A receiver of this name gets these settings.
    #[serde(default)]
    replace: bool,
}

pub(crate) fn add(context: &Context, call: &Call) -> Answered {
    let NewReceiver { name, channel, options, replace } = call.body()?;
    context.change(call, &Request::NotifyAdd { name, channel, options, replace })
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

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Acknowledge {
    id: String,
    #[serde(default)]
    comment: String,
    /// Takes an acknowledgement back.
    #[serde(default)]
    undo: bool,
}

pub(crate) fn acknowledge(context: &Context, call: &Call) -> Answered {
    let Acknowledge { id, comment, undo } = call.body()?;
    let request = if undo {
        Request::ProblemAcknowledge { problem: id, severity: None, comment }
    } else {
        silences::acknowledge(&context.service.summary()?, &id, comment)?
    };
    context.change(call, &request)
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mute {
    /// 0 ends the mute.
    seconds: u64,
    /// A code, an id, or its first parts. None: all messages.
    only: Option<String>,
    #[serde(default)]
    comment: String,
}

pub(crate) fn mute(context: &Context, call: &Call) -> Answered {
    let Mute { seconds, only, comment } = call.body()?;
    context.change(call, &silences::mute(seconds, only.as_deref(), comment)?)
}
