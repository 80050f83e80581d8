//! `wolfpack why`: renders the explanation of an object's state as text.

use clap::Args;
use wolfpack_insight::why::{Answer, Subject, why as ask_why};
use wolfpack_types::event::Severity;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::screen::{Screen, Tint};
use crate::output::table::clean;
use crate::session::Session;
use crate::story::joined;
use crate::{clock, moment};

#[derive(Args, Debug)]
#[command(override_usage = "wolfpack why [OPTIONS] [group|node|resource] <NAME>")]
pub(crate) struct Why {
    /// A group, node or resource, which are tried in this order, or 'quorum'
    #[arg(value_name = "NAME")]
    first: String,
    /// The name, if the first word is its kind.
    #[arg(value_name = "NAME", hide = true)]
    second: Option<String>,
    /// At this time: '2026-11-20 18:23', '18:23' (UTC), or 90s, 10m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<u64>,
}

impl Why {
    /// What the words can mean, the likeliest first.
    fn subjects(&self) -> Result<Vec<Subject>, Failure> {
        Ok(match (self.first.as_str(), self.second.clone()) {
            ("quorum", None) => vec![Subject::Quorum],
            ("group", Some(name)) => vec![Subject::Group(name)],
            ("node", Some(name)) => vec![Subject::Node(name)],
            ("resource", Some(name)) => vec![Subject::Resource(name)],
            ("group" | "node" | "resource", None) | (_, Some(_)) => {
                let advice = "use 'wolfpack why NAME', or 'wolfpack why group|node|resource NAME'";
                return Err(Failure::new(Exit::Usage, "'why' explains one thing", advice));
            }
            (name, None) => {
                [Subject::Group, Subject::Node, Subject::Resource].map(|of| of(name.into())).into()
            }
        })
    }

    fn answer(&self, session: &Session, now_us: u64) -> Result<Answer, Failure> {
        let subjects = self.subjects()?;
        for subject in &subjects {
            match ask_why(&session.service(), subject, self.at, now_us).map_err(Failure::from) {
                Err(failure) if failure.exit == Exit::Unknown && subjects.len() > 1 => {}
                answer => return answer,
            }
        }
        let what = format!("there is no group, node or resource '{}'", clean(&self.first));
        Err(Failure::new(Exit::Unknown, what, "'wolfpack status' lists the groups and nodes"))
    }
}

pub(crate) fn time(text: &str) -> Result<u64, String> {
    moment::parse(text, clock::now_us())
}

/// Carries out the command.
pub(crate) fn why(session: &Session, output: &mut Output, wanted: &Why) -> Result<(), Failure> {
    let now_us = clock::now_us();
    let answer = wanted.answer(session, now_us)?;
    if session.json {
        output.data("why", &answer)
    } else {
        output.text(&text(&answer, wanted.at.unwrap_or(now_us)))
    }
}

fn text(answer: &Answer, now_us: u64) -> String {
    let screen = Screen::here();
    let mut out = screen.paint(Tint::Strong, &clean(&answer.what)) + "\n";
    for part in &answer.parts {
        out.push_str(&format!("\n{}\n", screen.paint(Tint::Strong, &clean(&part.what))));
        if part.torn {
            out.push_str("  (the log of this node does not have earlier causes, or not yet)\n");
        }
        for (e, nodes) in joined(&part.steps) {
            let day = if clock::date(e.wall_us) == clock::date(now_us) {
                String::new()
            } else {
                format!("{} ", clock::date(e.wall_us))
            };
            let tint = match e.event.severity {
                Severity::Info => Tint::Plain,
                Severity::Warning => Tint::Warn,
                Severity::Error => Tint::Bad,
            };
            let text = screen.paint(tint, &clean(&e.event.text));
            let by =
                screen.paint(Tint::Faint, &format!("(reported by {})", clean(&nodes.join(", "))));
            out.push_str(&format!("  {day}{}  {text}  {by}\n", clock::time_ms(e.wall_us)));
        }
    }
    if !answer.notes.is_empty() {
        out.push('\n');
    }
    answer.notes.iter().for_each(|note| out.push_str(&(clean(note) + "\n")));
    out
}

#[cfg(test)]
mod tests;
