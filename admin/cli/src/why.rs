//! `wolfpack why`: renders the explanation of an object's state as text.

use clap::{Args as ClapArgs, Subcommand};
use wolfpack_insight::why::{Answer, Subject, why as ask_why};
use wolfpack_types::event::Severity;

use crate::clock;
use crate::exit::Failure;
use crate::moment;
use crate::output::Output;
use crate::screen::{Screen, Tint};
use crate::session::Session;
use crate::story::joined;
use crate::table::clean;

#[derive(Subcommand, Debug)]
pub(crate) enum Why {
    /// Explain a group's state and owner
    Group {
        name: String,
        #[command(flatten)]
        at: At,
    },
    /// Explain a resource's state
    Resource {
        name: String,
        #[command(flatten)]
        at: At,
    },
    /// Explain a node's state
    Node {
        name: String,
        #[command(flatten)]
        at: At,
    },
    /// Explain the state of the quorum
    Quorum {
        #[command(flatten)]
        at: At,
    },
}

/// When.
#[derive(ClapArgs, Clone, Copy, Debug)]
pub(crate) struct At {
    /// At this time: '2026-11-20 18:23', '18:23' (UTC), or 90s, 10m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<u64>,
}

fn time(text: &str) -> Result<u64, String> {
    moment::parse(text, clock::now_us())
}

/// Carries out the command.
pub(crate) fn why(session: &Session, output: &mut Output, wanted: &Why) -> Result<(), Failure> {
    let (subject, at) = match wanted {
        Why::Group { name, at } => (Subject::Group(name.clone()), at),
        Why::Resource { name, at } => (Subject::Resource(name.clone()), at),
        Why::Node { name, at } => (Subject::Node(name.clone()), at),
        Why::Quorum { at } => (Subject::Quorum, at),
    };
    let now_us = clock::now_us();
    let answer = ask_why(&session.service(), &subject, at.at, now_us)?;
    if session.json {
        output.data("why", &answer)
    } else {
        output.text(&text(&answer, at.at.unwrap_or(now_us)))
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
