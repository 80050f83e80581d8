//! Asks the other keepers how far their copies are, answers them, and keeps the note (R11, R12).
//!
//! Questions and answers are in the reports. Each question is a random number, so an answer is known to
//! be newer than the question.

use std::time::Duration;

use anyhow::Result;
use wolfpack_admin::replica::Record;
use wolfpack_replica::comparison::{Note, Other, Position, Verdict, judge};
use wolfpack_replica::keeper::{Data, Server};
use wolfpack_types::{NodeId, Rules};

use super::Driver;
use crate::cluster::Answer;
use crate::copy::note::Log;
use crate::engine::Keeps;
use crate::process::{Stopwatch, random};

/// A copy whose server does not answer for so long counts as absent.
const SILENCE: Duration = Duration::from_secs(10);

/// The version of the record, the primary, and whether the own server runs. An answer counts only while
/// they stay as they are.
type Occasion = (u64, Option<NodeId>, bool);

#[derive(Debug)]
struct Question {
    number: u64,
    occasion: Occasion,
    /// The own one when it was asked. None: the server has not run.
    position: Option<Position>,
    age: Stopwatch,
}

/// What is known of the data since the server's start. It stays after a stop.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    position: Option<Position>,
    verdict: Verdict,
    question: Option<Question>,
    /// The server has been a primary or followed one, so it may have more than it has loaded.
    has_new_data: bool,
}

impl Driver<'_> {
    fn forgets(&self) -> bool {
        self.engine.keeps() != Keeps::Received
    }

    pub(super) fn verdict(&self) -> Verdict {
        if self.forgets() { self.comparison.verdict } else { Verdict::Whole }
    }

    /// Takes the position from a look at the server.
    pub(super) fn observe_position(&mut self) {
        let look = &self.run.look;
        let Some(position) = &look.contents else { return };
        let former = self.comparison.position.replace(position.clone());
        if !look.is_primary && former.is_some_and(|former| !position.contains(&former)) {
            (self.comparison.verdict, self.comparison.question) = (Verdict::Open, None);
        }
        // Until the data changes, the note says what the server should have returned with.
        if self.comparison.has_new_data && self.engine.keeps() == Keeps::Saved {
            let mut page = self.site.notebook.page();
            (page.note.position, page.log) = (position.clone(), look.log);
            if look.is_followed {
                page.note.enough = Some(position.clone());
            }
            drop(page);
            self.site.notebook.save_soon();
        }
    }

    /// Keeps a question open while a step waits for the answers, and judges a server that is in doubt.
    pub(super) fn compare(&mut self, record: &Record) -> Result<()> {
        let source = self.source(record);
        let is_due = match self.server {
            _ if !self.forgets() || self.data != Data::Stamped(record.copies.lineage) => false,
            Server::Stopped => source.is_some(),
            Server::Standby { .. } if self.comparison.position.is_none() => false,
            Server::Standby { follows } => {
                self.verdict() != Verdict::Whole || source.is_some() && follows != source
            }
            Server::Primary { .. } => false,
        };
        let occasion = (record.standing.version, source, self.process.is_some());
        let Comparison { question, position, .. } = &mut self.comparison;
        question.take_if(|question| !is_due || question.occasion != occasion);
        if is_due && question.is_none() {
            *question = Some(Question {
                number: random()?,
                occasion,
                position: position.clone(),
                age: Stopwatch::default(),
            });
        }
        if is_due && self.process.is_some() && self.verdict() != Verdict::Whole {
            self.comparison.verdict = self.judge(record, source);
        }
        Ok(())
    }

    fn judge(&mut self, record: &Record, source: Option<NodeId>) -> Verdict {
        let is_late =
            self.comparison.question.as_mut().is_some_and(|asked| asked.age.elapsed() > SILENCE);
        let Some(own) = &self.comparison.position else { return Verdict::Open };
        let other = |&node: &NodeId| {
            let report = self.cluster.view.peer(node).map(|peer| &peer.report);
            // The report of a keeper that has just started is empty.
            let other = match report.filter(|report| report.incarnation.is_some()) {
                Some(report) if report.lineage != Some(record.copies.lineage) => return None,
                _ if let Some(position) = self.answer_of(node) => Other::Has(position.clone()),
                _ if report.is_none() || is_late => Other::Absent,
                _ => Other::Asked,
            };
            Some((node, other))
        };
        let others: Vec<_> = self.cluster.view.others.iter().filter_map(other).collect();
        let mut note = self.site.notebook.page().note.clone();
        if self.site.notebook.was_missing
            && note == Note::default()
            && record.primary() == Some(self.site.setup.node)
        {
            note = Note::of_choice();
        }
        judge((own, &note), &others, source, &Rules::ALL)
    }

    pub(super) fn answer_of(&self, node: NodeId) -> Option<&Position> {
        let number = self.comparison.question.as_ref()?.number;
        let answer = self.cluster.view.peer(node)?.report.answer.as_ref()?;
        answer.questions.contains(&number).then_some(&answer.position)
    }

    /// Whether the copy may have a write that the primary lacks. None: the primary has not answered.
    pub(super) fn has_surplus(&self, source: Option<NodeId>) -> Option<bool> {
        if !self.forgets() {
            return Some(false);
        }
        let source = source?;
        let question = self.comparison.question.as_ref()?;
        let primary = self.answer_of(source)?;
        Some(question.position.as_ref().is_none_or(|own| own.exceeds(primary)))
    }

    /// Puts the own question into the report, and the answer to those of the others.
    pub(super) fn report_comparison(&mut self) {
        let peers = self.cluster.view.peers.iter();
        let questions: Vec<_> = peers.filter_map(|peer| peer.report.question).collect();
        let position =
            if self.run.silence.is_none() { self.run.look.contents.as_ref() } else { None };
        let report = &mut self.report;
        report.question = self.comparison.question.as_ref().map(|question| question.number);
        report.answer.take_if(|answer| answer.questions != questions || position.is_none());
        if let Some(position) = position
            && !questions.is_empty()
        {
            report.answer.get_or_insert_with(|| Answer { questions, position: position.clone() });
        }
    }

    pub(super) fn note_following(&mut self) -> Result<()> {
        self.comparison.has_new_data = true;
        if self.forgets() { self.site.notebook.write(|page| page.note.follows()) } else { Ok(()) }
    }

    pub(super) fn note_promotion(&mut self) -> Result<()> {
        let has_new_data = std::mem::replace(&mut self.comparison.has_new_data, true);
        let Some(position) = &self.comparison.position else { return Ok(()) };
        let is_saved = self.engine.keeps() == Keeps::Applied || !has_new_data;
        self.site.notebook.write(|page| {
            (page.note.position, page.log) = (position.clone(), self.run.look.log);
            page.note.leads(is_saved);
        })
    }

    /// What a server that is about to stop in order has, if the note should say so.
    pub(super) fn last_look(&mut self) -> Option<(Position, Log)> {
        let is_whole = self.verdict() == Verdict::Whole && self.run.silence.is_none();
        if !(self.comparison.has_new_data && is_whole && self.engine.settle().ok()?) {
            return None;
        }
        let look = self.engine.look(&self.cluster.view.peers).ok()?;
        let position = look.contents?;
        let former = self.comparison.position.replace(position.clone())?;
        // Writes that the server has just dropped must be missed at its next start.
        Some((if position.contains(&former) { position } else { former }, look.log))
    }

    pub(super) fn note_stop(&self, (position, log): (Position, Log)) -> Result<()> {
        self.site.notebook.write(|page| {
            page.log = log;
            page.note.has_stopped(position);
        })
    }

    /// Why a server that has restarted is not promoted.
    pub(super) fn doubt(&self) -> Option<String> {
        let name = |node: NodeId| self.cluster.view.name(node);
        let why = match self.verdict() {
            Verdict::Open | Verdict::Whole => return None,
            Verdict::Behind(node) => format!("the copy on node {} is further on", name(node)),
            Verdict::Awaits(node) => {
                format!("the copy on node {} may be further on, and cannot be asked", name(node))
            }
            Verdict::Differs(node) => {
                format!(
                    "its copy and that on node {} each have writes that the other lacks",
                    name(node)
                )
            }
            Verdict::Incomplete => "it has loaded less than it had saved".into(),
        };
        Some(format!(
            "it has restarted, and is not promoted, because {why}; 'wolfpack group choose {} --keep NODE' \
             starts one copy and sets the others aside",
            self.site.setup.group
        ))
    }
}
