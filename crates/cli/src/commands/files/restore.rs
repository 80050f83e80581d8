//! `wolfpack files restore`: the owner goes back to a former state, and the other nodes follow.

use clap::Args;
use serde_json::json;
use wolfpack_admin::api::{ClusterStatus, Request};
use wolfpack_admin::files::{Restoration, Restore};
use wolfpack_insight::clock;
use wolfpack_types::VersionRange;

use super::{await_answers, check_copies, list_of, owners_report};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::output::table::clean;
use crate::session::Session;
use crate::setup::life::Consent;

#[derive(Args, Debug)]
pub(crate) struct Asked {
    group: String,
    /// '2026-11-20 18:23', '18:23' (UTC), or 90s, 10m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = crate::commands::why::time)]
    at: u64,
    /// Leave a file as it is if no node has kept its former version
    #[arg(long)]
    skip_lost: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Asked {
    pub(super) fn run(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        let group = &self.group;
        if self.at > clock::now_us() {
            let what = format!("{} is in the future", clock::utc(self.at));
            return Err(Failure::new(
                Exit::Usage,
                what,
                "times are in UTC; or give an age, such as 10m",
            ));
        }
        session.ask(&Request::GroupStatus { group: Some(group.clone()) })?;
        if session.service().level()? < VersionRange::SIXTH {
            let what = "the nodes keep no history of their files at this functional level";
            return Err(Failure::new(Exit::Invalid, what, "run 'wolfpack cluster upgrade' first"));
        }
        let s = await_answers(session, group, &Request::GroupRehearse { group: group.clone() })?;
        let (s, trial) = self.ask_owner(session, &s, true)?;
        let time = clock::utc(self.at);
        if trial.count == 0 {
            let text = format!("the files of group '{group}' are as they were at {time}");
            return output.local(&json!({ "reply": "files-restored", "count": 0 }), &text);
        }
        if !self.consent.to(output, &plan(&trial))? {
            return Ok(());
        }
        let (s, done) = self.ask_owner(session, &s, false)?;
        check_copies(list_of(&s, group)?).map_err(|failure| Failure {
            what: format!("the owner has the former files, but {}", failure.what),
            ..failure
        })?;
        let text = format!(
            "{} paths of group '{group}' are as they were at {time}; reload the application if it needs that",
            done.count
        );
        output.local(&json!({ "reply": "files-restored", "count": done.count }), &text)
    }

    fn ask_owner(
        &self,
        session: &Session,
        s: &ClusterStatus,
        is_trial: bool,
    ) -> Result<(ClusterStatus, Restoration), Failure> {
        let group = &self.group;
        let exit = if is_trial { Exit::Failed } else { Exit::InDoubt };
        let silence = || {
            let advice = format!("see 'wolfpack files list {group}', and repeat the command");
            Failure::new(exit, format!("the owner of group '{group}' has not answered"), advice)
        };
        let (owner, _) = owners_report(s, list_of(s, group)?).ok_or_else(silence)?;
        let restore = Some(Restore { time_us: self.at, is_trial, skips_lost: self.skip_lost });
        let request =
            Request::GroupChooseFiles { group: group.clone(), keep: owner.clone(), restore };
        let s = await_answers(session, group, &request)?;
        let report = owners_report(&s, list_of(&s, group)?);
        let answer =
            report.and_then(|(_, report)| report.restoration.clone()).ok_or_else(silence)?;
        if let Some(why) = &answer.failure {
            let what = format!("the files are not restored: {}", clean(why));
            return Err(Failure::new(Exit::Failed, what, "correct that, or choose another time"));
        }
        if answer.lost_count > 0 && !self.skip_lost {
            let what = format!(
                "nothing is restored, because no node that is up has kept that version of {}",
                lost(&answer)
            );
            let advice = "start the other nodes, choose another time, or add --skip-lost";
            return Err(Failure::new(Exit::Failed, what, advice));
        }
        Ok((s, answer))
    }
}

fn lost(Restoration { lost, lost_count, .. }: &Restoration) -> String {
    let shown = clean(&lost.join(", "));
    match lost_count.saturating_sub(lost.len() as u64) {
        0 => shown,
        more => format!("{shown} and {more} more files"),
    }
}

fn plan(trial: &Restoration) -> Vec<String> {
    let mut lines: Vec<String> = trial.changes.iter().map(|line| clean(line)).collect();
    let more = trial.count.saturating_sub(lines.len() as u64);
    if more > 0 {
        lines.push(format!("change {more} more paths"));
    }
    if trial.lost_count > 0 {
        lines.push(format!("leave {}, whose former version is lost", lost(trial)));
    }
    lines
}
