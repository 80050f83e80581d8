//! Handlers for changes of mirrored disks. They answer when the plan is changed; `GET /v1/mirrors/{disk}` shows how
//! far the nodes are with it.

use schemars::JsonSchema;
use serde::Deserialize;
use wolfpack_admin::api::Request;
use wolfpack_admin::mirror::asked::{Line, NewCopy};
use wolfpack_admin::replica::Instruction;

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::Problem;

type Answered = Result<Answer, Problem>;

pub(crate) fn create(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::MirrorCreate(call.body()?))
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrowMirror {
    bytes: u64,
    #[serde(default)]
    device_only: bool,
}

pub(crate) fn grow(context: &Context, call: &Call) -> Answered {
    let GrowMirror { bytes, device_only } = call.body()?;
    context.change(call, &Request::MirrorGrow { disk: call.name(0), bytes, device_only })
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplaceCopy {
    node: String,
    on: NewCopy,
    #[serde(default)]
    line: Line,
}

pub(crate) fn replace(context: &Context, call: &Call) -> Answered {
    let ReplaceCopy { node, on, line } = call.body()?;
    context.change(call, &Request::MirrorReplace { disk: call.name(0), node, on, line })
}

pub(crate) fn verify(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::MirrorVerify { disk: call.name(0) })
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChooseCopy {
    keep: String,
}

pub(crate) fn choose_replica(context: &Context, call: &Call) -> Answered {
    let ChooseCopy { keep } = call.body()?;
    context.change(call, &Request::GroupChoose { group: call.name(0), keep })
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Standby {
    node: String,
}

fn instruct(context: &Context, call: &Call, instruction: Instruction) -> Answered {
    let Standby { node } = call.body()?;
    context.change(call, &Request::GroupInstruct { group: call.name(0), node, instruction })
}

pub(crate) fn switch_standby(context: &Context, call: &Call) -> Answered {
    instruct(context, call, Instruction::Synchronous)
}

pub(crate) fn rebuild_standby(context: &Context, call: &Call) -> Answered {
    instruct(context, call, Instruction::Rebuild)
}

pub(crate) fn choose(context: &Context, call: &Call) -> Answered {
    let ChooseCopy { keep } = call.body()?;
    context.change(call, &Request::MirrorChoose { disk: call.name(0), keep })
}

#[derive(Deserialize, JsonSchema, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SetMirror {
    rate_bytes: Option<u64>,
    wait_s: Option<u64>,
    line: Option<Line>,
}

pub(crate) fn set(context: &Context, call: &Call) -> Answered {
    let SetMirror { rate_bytes, wait_s, line } = call.body()?;
    context.change(call, &Request::MirrorSet { disk: call.name(0), rate_bytes, wait_s, line })
}

pub(crate) fn remove(context: &Context, call: &Call) -> Answered {
    context.change(call, &Request::MirrorRemove { disk: call.name(0) })
}
