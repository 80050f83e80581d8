//! Command output: results go to standard output (text or JSON), progress and errors to standard
//! error. A closed pipe ends the command quietly.

pub(crate) mod keys;
pub(crate) mod network;
pub(crate) mod overview;
pub(crate) mod render;
pub(crate) mod screen;
pub(crate) mod table;
pub(crate) mod tree;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};
use wolfpack_admin::api::Reply;
use wolfpack_types::event::StampedEvent;

use crate::clock;
use crate::exit::{Exit, Failure};

/// What `cluster create` and `node join` have said on this machine.
pub(crate) const SETUP_LOG: &str = "/var/log/wolfpack-setup.log";

/// The two streams and the form in which results are written.
#[derive(Debug)]
pub(crate) struct Output {
    json: bool,
    /// A part of the command is under way, whose JSON is not the command's result.
    is_part: bool,
    /// Has all that is said too.
    transcript: Option<File>,
}

impl Output {
    pub(crate) const fn new(json: bool) -> Self {
        Self { json, is_part: false, transcript: None }
    }

    /// Runs another command as a part of this one.
    pub(crate) fn as_part<T>(&mut self, part: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.is_part, true);
        let outcome = part(self);
        self.is_part = before;
        outcome
    }

    /// From now on all is also appended to a file, with times. The command goes on without if it must.
    pub(crate) fn keep_transcript(&mut self, path: &Path, command: &str) {
        match OpenOptions::new().create(true).append(true).mode(0o600).open(path) {
            Ok(file) => self.transcript = Some(file),
            Err(e) => self.progress(&format!("note: cannot write {}: {e}", path.display())),
        }
        self.transcribe(&format!("wolfpack {command} (release {})", env!("CARGO_PKG_VERSION")));
    }

    fn transcribe(&mut self, text: &str) {
        if let Some(file) = &mut self.transcript {
            // The terminal has it anyway.
            let _ = writeln!(file, "{} {}", clock::utc(clock::now_us()), text.trim_end());
        }
    }

    /// An answer of the service: as JSON unchanged, or as the text that `render` makes.
    pub(crate) fn reply(
        &mut self,
        reply: &Reply,
        render: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if self.json {
            let value = serde_json::to_value(reply)
                .map_err(|e| Failure::new(Exit::Internal, e.to_string(), ""))?;
            self.line(&value.to_string())
        } else {
            self.line(render().trim_end())
        }
    }

    /// The result of a command that asks no service.
    pub(crate) fn local(&mut self, value: &Value, text: &str) -> Result<(), Failure> {
        if self.json { self.line(&value.to_string()) } else { self.line(text.trim_end()) }
    }

    /// Something that was found out, as JSON, under the name by which programs know it.
    pub(crate) fn data(&mut self, reply: &str, found: &impl Serialize) -> Result<(), Failure> {
        let internal = |e: serde_json::Error| Failure::new(Exit::Internal, e.to_string(), "");
        let mut value = json!({ "reply": reply });
        if let (Some(all), Value::Object(found)) =
            (value.as_object_mut(), serde_json::to_value(found).map_err(internal)?)
        {
            all.extend(found);
        }
        self.line(&value.to_string())
    }

    pub(crate) const fn is_json(&self) -> bool {
        self.json
    }

    /// An event as JSON.
    pub(crate) fn event(&mut self, event: &StampedEvent) -> Result<(), Failure> {
        self.reply(&Reply::Event(Box::new(event.clone())), String::new)
    }

    /// Text for people, as it is.
    pub(crate) fn text(&mut self, text: &str) -> Result<(), Failure> {
        self.line(text.trim_end())
    }

    /// One line on the way, for people only.
    pub(crate) fn progress(&mut self, text: &str) {
        self.transcribe(text);
        if !self.json {
            // Progress that nobody can see is no failure of the command.
            let _ = writeln!(io::stderr(), "{text}");
        }
    }

    /// Says why the command was not carried out.
    pub(crate) fn failure(&mut self, failure: &Failure) {
        if self.json {
            let value = json!({
                "reply": "failure",
                "exit": failure.exit as u8,
                "what": failure.what,
                "advice": failure.advice,
                "reason": failure.reason,
            });
            // There is no further place to complain to.
            let _ = self.line(&value.to_string());
            return;
        }
        let mut text = format!("wolfpack: {}\n", failure.what);
        if !failure.advice.is_empty() {
            text.push_str(&format!("  {}\n", failure.advice));
        }
        self.transcribe(&text);
        let _ = io::stderr().write_all(text.as_bytes());
    }

    fn line(&mut self, text: &str) -> Result<(), Failure> {
        self.transcribe(text);
        if self.json && self.is_part {
            return Ok(());
        }
        let mut out = io::stdout().lock();
        match writeln!(out, "{text}").and_then(|()| out.flush()) {
            Ok(()) => Ok(()),
            // As after `wolfpack events | head -1`.
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            Err(e) => Err(Failure::new(Exit::Internal, format!("cannot write: {e}"), "")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_transcript_has_steps_and_failures_of_all_attempts_for_root_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("setup.log");
        for json in [false, true] {
            let mut output = Output::new(json);
            output.progress("not yet");
            output.keep_transcript(&path, "node join");
            output.progress("a step");
            output.failure(&Failure::new(Exit::Invalid, "it went wrong", "try again"));
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let counts = ["not yet", "wolfpack node join", "a step", "it went wrong"];
        assert_eq!(counts.map(|words| text.matches(words).count()), [0, 2, 2, 2], "{text}");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
