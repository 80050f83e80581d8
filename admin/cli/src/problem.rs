//! `wolfpack problem`: the open problems by their ids.

use clap::Subcommand;
use serde_json::json;
use wolfpack_insight::{readiness, silences};
use wolfpack_types::api::Request;

use crate::exit::Failure;
use crate::output::Output;
use crate::session::Session;
use crate::table::{Table, clean};

#[derive(Subcommand, Debug)]
pub(crate) enum Problem {
    /// List all open problems
    List,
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
