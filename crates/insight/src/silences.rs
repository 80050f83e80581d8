//! Marks the problems that are acknowledged or muted, and makes the requests for that. Pure except for
//! reading today's date.

use wolfpack_admin::api::{ClusterStatus, ErrorKind, Request};
use wolfpack_admin::silence::Silence;
use wolfpack_client::ClientError;
use wolfpack_types::event::Severity;

use crate::problems::{Code, Problem};
use crate::source::refusal;
use crate::{clean, clock, readiness};

const LIST: &str = "'wolfpack problem list' shows the open ones";

pub(crate) fn apply(s: &ClusterStatus, all: &mut Vec<Problem>) {
    for p in all.iter_mut() {
        let covering = s.silences.iter().filter(|silence| silence.covers(&p.id, p.severity));
        p.silence = covering.min_by_key(|silence| silence.until_s).cloned();
    }
    all.extend(s.silences.iter().filter(|silence| silence.until_s.is_some()).map(|mute| {
        let (name, which, option) = match &*mute.problem {
            "" => ("all", "all notifications".into(), String::new()),
            only => (only, format!("notifications of {only}"), format!(" --only {only}")),
        };
        let advice = format!("'wolfpack notify unmute{option}' ends it");
        Code::Muted.note(&[name], format!("{which} are {}", in_words(mute)), advice)
    }));
}

#[must_use]
pub fn in_words(Silence { by, comment, until_s, .. }: &Silence) -> String {
    let colon = if comment.is_empty() { "" } else { ": " };
    clean(&match until_s.map(|end| clock::at(end.saturating_mul(clock::SECOND), clock::now_us())) {
        Some(end) => format!("muted by {by} until {end}{colon}{comment}"),
        None => format!("acknowledged by {by}{colon}{comment}"),
    })
}

/// # Errors
/// No warning or error has this id.
pub fn acknowledge(s: &ClusterStatus, id: &str, comment: String) -> Result<Request, ClientError> {
    let open = readiness::problems(s).into_iter().filter(|p| {
        p.id == id.trim() && (p.severity > Severity::Info || p.code == Code::StandbyUnready)
    });
    let unknown =
        || refusal(ErrorKind::Unknown, format!("no warning or error has the id '{id:.200}'"), LIST);
    let problem = open.max_by_key(|p| p.severity).ok_or_else(unknown)?;
    Ok(match problem.about.get("job").and_then(|number| number.parse().ok()) {
        Some(number) => Request::JobDismiss { number },
        None => Request::ProblemAcknowledge {
            problem: problem.id,
            severity: Some(problem.severity),
            comment,
        },
    })
}

/// # Errors
/// `only` does not begin with a code.
pub fn mute(seconds: u64, only: Option<&str>, comment: String) -> Result<Request, ClientError> {
    let only = only.map(|only| only.trim().trim_end_matches('/'));
    if let Some(wrong) = only.filter(|only| seconds > 0 && Code::of_id(only).is_none()) {
        let what = format!("'{wrong:.200}' is neither the code nor the id of a problem");
        return Err(refusal(ErrorKind::Invalid, what, format!("{LIST}, and the manual all codes")));
    }
    Ok(Request::NotifyMute { seconds, problem: only.unwrap_or_default().into(), comment })
}
