//! Handlers for all groups and resources at once: as the text of `config export`, or as JSON of the same form.

use std::collections::BTreeMap;

use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, ErrorKind, ErrorReply, Mistake};
use wolfpack_insight::config::{self, Plan, Stopped};
use wolfpack_insight::declared;

use crate::answer::{Answer, Context, TOML, tag};
use crate::call::{Call, malformed};
use crate::problem::{Kind, Problem};

type Answered = Result<Answer, Problem>;

/// Of all groups and resources as they are configured.
fn config_tag(status: &ClusterStatus) -> String {
    tag(&declared::export(status))
}

/// The groups and resources as a text; with the tag that `PUT` takes.
pub(crate) fn get_text(context: &Context, _: &Call) -> Answered {
    let status = context.service.status()?;
    let text = config::export(&status, getrandom::u32().unwrap_or_default())?;
    Ok(Answer::text(TOML, text).tagged(config_tag(&status)))
}

pub(crate) fn get_json(context: &Context, call: &Call) -> Answered {
    let text = get_text(context, call)?;
    let mut table: toml::Table =
        toml::from_slice(&text.body).map_err(|e| Problem::new(Kind::Internal, e.message(), ""))?;
    for kind in ["group", "resource"] {
        table.entry(kind).or_insert_with(|| toml::Table::new().into());
    }
    Ok(Answer { tag: text.tag, ..Answer::json(&table)? })
}

pub(crate) fn put_text(context: &Context, call: &Call) -> Answered {
    // With `delete` a body that was forgotten would remove every group.
    if call.body.is_empty() {
        return Err(malformed("the body is the configuration's text, and it is missing"));
    }
    let text = str::from_utf8(&call.body).map_err(|_| malformed("the text is not UTF-8"))?;
    apply(context, call, text)
}

pub(crate) fn put_json(context: &Context, call: &Call) -> Answered {
    let table: toml::Table = call.body()?;
    if table.is_empty() {
        return Err(malformed("the body needs the field 'group' or 'resource'"));
    }
    let text = toml::to_string(&table).map_err(|e| malformed(e.to_string()))?;
    apply(context, call, &text).map_err(|mut problem| {
        // The client has never seen these lines, so each mistake names its object.
        let lines = text.lines().zip(1..);
        let headers: BTreeMap<usize, &str> = lines
            .filter(|(line, _)| line.starts_with('['))
            .map(|(line, number)| (number, line))
            .collect();
        for mistake in &mut problem.mistakes {
            if let Some((_, header)) =
                headers.range(..=std::mem::take(&mut mistake.index)).next_back()
            {
                mistake.error.what =
                    format!("{}: {}", header.trim_matches(['[', ']']), mistake.error.what);
            }
        }
        problem
    })
}

fn apply(context: &Context, call: &Call, text: &str) -> Answered {
    let delete = call.flag("delete");
    let dry_run = call.flag("dry_run");
    if let Some(wanted) = &call.if_match
        && wanted != "*"
        && *wanted != config_tag(&context.service.status()?)
    {
        let what = "groups or resources were changed since the text was read";
        return Err(Problem::new(
            Kind::Changed,
            what,
            "read it again, then retry with the current values",
        ));
    }
    let plan = Plan::new(&context.service, text, delete).map_err(stopped)?;
    if !dry_run && !plan.taken_back.is_empty() && !call.flag("force") {
        let taken_back = plan.taken_back.iter().map(|(line, what)| wrong(*line, what.clone()));
        let what = "the text would undo what others have set since it was exported";
        let advice = "export it again and make your changes there, or add force=true";
        let mistakes = taken_back.collect();
        return Err(Problem { mistakes, ..Problem::new(Kind::Changed, what, advice) });
    }
    plan.carry_out(&context.service, dry_run, |_, _, _| {}).map_err(stopped)?;
    let changes: Vec<&String> = plan.steps.iter().flat_map(|step| &step.words).collect();
    let parts = plan.parts();
    Answer::json(
        &json!({ "changes": changes, "dry_run": dry_run, "parts": parts, "left_alone": plan.left }),
    )
}

/// What is wrong in a line of a text.
fn wrong(line: usize, what: String) -> Mistake {
    let advice = String::new();
    Mistake { index: line, error: ErrorReply::new(ErrorKind::Invalid, what, advice) }
}

fn stopped(why: Stopped) -> Problem {
    match why {
        Stopped::Refused(error) => error.into(),
        Stopped::Mistakes(all) => {
            Problem::mistakes(all.into_iter().map(|(line, what)| wrong(line, what)).collect())
        }
        Stopped::Halfway { made, of, why } => {
            let problem = Problem::from(why);
            let detail = format!("only {made} of {of} changes were made: {}", problem.detail);
            let advice = "correct this, then repeat the request to make the others".to_owned();
            Problem { detail, advice, ..problem }
        }
    }
}
