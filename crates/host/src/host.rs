//! The machine that a program asks: this one, or a recording of another.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::program::{Output, Program, locate, search_path};
use crate::{Error, Result};

/// The answers of a machine, by question.
pub type Recording = BTreeMap<String, Result<Value>>;

#[derive(Debug, Default)]
pub enum Host {
    #[default]
    Local,
    /// This machine, whose answers are kept. They may have passwords.
    Recorder(RefCell<Recording>),
    Recorded(Recording),
}

impl Host {
    /// Every question goes through here. `ask` gets the answer from this machine.
    pub fn call<T: Serialize + DeserializeOwned>(
        &self,
        question: impl Display,
        ask: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let unusable = |e: serde_json::Error| Error::io(&question, e);
        match self {
            Self::Local => ask(),
            Self::Recorder(recording) => {
                let answer = ask();
                let value = answer.as_ref().map_err(Error::clone);
                let value = value.and_then(|value| serde_json::to_value(value).map_err(unusable));
                recording.borrow_mut().insert(question.to_string(), value);
                answer
            }
            Self::Recorded(recording) => match recording.get(&question.to_string()) {
                Some(answer) => serde_json::from_value(answer.clone()?).map_err(unusable),
                None => Err(Error::io(&question, "the recording has no answer")),
            },
        }
    }

    pub fn output(&self, program: Program) -> Result<Output> {
        self.call(format_args!("run {}", program.command_line()), || program.output())
    }

    pub fn has_program(&self, name: &str) -> Result<bool> {
        let is_found = || Ok(locate(name.as_ref(), &search_path()).is_some());
        self.call(format_args!("which {name}"), is_found)
    }
}
