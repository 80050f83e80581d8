//! Handlers for tokens and sessions.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use wolfpack_insight::tokens;
use wolfpack_types::caller::Right;

use crate::answer::{Answer, Context, done};
use crate::call::Call;
use crate::problem::Problem;

type Answered = Result<Answer, Problem>;

pub(crate) fn list(context: &Context, _: &Call) -> Answered {
    Answer::json(&json!({ "tokens": tokens::list(&context.service)? }))
}

#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewToken {
    name: String,
    right: Right,
    days: Option<u32>,
}

pub(crate) fn create(context: &Context, call: &Call) -> Answered {
    let NewToken { name, right, days } = call.body()?;
    let made = tokens::create(
        &context.service_for(call),
        &name,
        right,
        days.map_or(tokens::DAYS, Into::into),
    )?;
    if call.flag("dry_run") {
        return Answer::json(&tokens::MadeToken { token: "".into(), ..made });
    }
    Ok(Answer::json(&made)?.made("/v1/tokens", &name))
}

pub(crate) fn revoke(context: &Context, call: &Call) -> Answered {
    done(call, &tokens::revoke(&context.service_for(call), &call.name(0))?)
}

pub(crate) fn end_sessions(context: &Context, call: &Call) -> Answered {
    done(call, &tokens::end_sessions(&context.service_for(call), &call.name(0))?)
}
