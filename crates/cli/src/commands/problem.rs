//! `wolfpack problem`: the open problems by their ids.

use clap::Subcommand;
use serde_json::json;
use wolfpack_admin::api::Request;
use wolfpack_insight::{readiness, silences};

use crate::exit::{Failure, keep_named};
use crate::help::MANUAL;
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

#[derive(Subcommand, Debug)]
pub(crate) enum Problem {
    /// List all open problems
    List,
    /// Show one problem with its remedy
    Show {
        /// As 'problem list' shows it, or only its code, such as 'node-down'
        id: String,
    },
    /// Say that you look after a problem, until it ends or worsens; a failed job is dismissed
    #[command(visible_alias = "acknowledge")]
    Ack {
        /// As 'problem list' shows it
        id: String,
        /// Shown in 'status', and sent to receivers
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        comment: String,
    },
    /// Take an acknowledgement back
    Unack { id: String },
}

pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    command: &Problem,
) -> Result<(), Failure> {
    match command {
        Problem::List => list(session, output),
        Problem::Show { id } => show(session, output, id),
        Problem::Ack { id, comment } => {
            let request =
                silences::acknowledge(&session.service().summary()?, id, comment.clone())?;
            session.change(output, &request, &format!("{} is acknowledged", clean(id)))
        }
        Problem::Unack { id } => {
            let request = Request::ProblemAcknowledge {
                problem: id.trim().into(),
                severity: None,
                comment: String::new(),
            };
            session.change(output, &request, &format!("{} is no longer acknowledged", clean(id)))
        }
    }
}

fn show(session: &Session, output: &mut Output, id: &str) -> Result<(), Failure> {
    let mut problems = readiness::problems(&session.service().summary()?);
    if problems.iter().any(|problem| problem.code.name() == id) {
        problems.retain(|problem| problem.code.name() == id);
    } else {
        keep_named(&mut problems, "problem", Some(id), |problem| &problem.id)?;
    }
    let text = problems.iter().map(|p| {
        let severity = format!("{:?}", p.severity).to_lowercase();
        let link = format!("{MANUAL}/problems.html#{}", p.code.name());
        format!("{} ({severity}): {}\n{}\nManual: {link}", p.id, p.what, p.advice)
    });
    let text = Vec::from_iter(text).join("\n");
    output.local(&json!({ "reply": "problems", "problems": problems }), &text)
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let problems = readiness::problems(&session.service().summary()?);
    let mut table = Table::new(&["ID", "SEVERITY", "WHAT"]);
    for p in &problems {
        let silence = p.silence.iter().map(|silence| format!(" ({})", silences::in_words(silence)));
        table.row(&[
            &p.id,
            &format!("{:?}", p.severity).to_lowercase(),
            &silence.fold(p.what.clone(), |what, more| what + &more),
        ]);
    }
    let text = if problems.is_empty() { "no problem is open".into() } else { table.render(0) };
    output.local(&json!({ "reply": "problems", "problems": problems }), &text)
}
