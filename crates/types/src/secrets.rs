//! A type for secrets, which no log, event or refusal can print.

use std::cell::Cell;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// In place of what is hidden.
pub const HIDDEN: &str = "(hidden)";
/// A value that begins so stands for the content of this file of the node.
pub const FILE_PREFIX: &str = "secret-file:";

/// A text that cannot be printed: it has no `Display`, and `Debug` hides it. In messages it is a plain string.
#[derive(Clone, PartialEq, Eq, Default, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(String);

thread_local! {
    /// Serde passes no context to a value.
    static REDACTING: Cell<bool> = const { Cell::new(false) };
}

impl Secret {
    /// The text, for the code that needs it. Search for this name to audit them.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if REDACTING.get() { HIDDEN } else { &self.0 })
    }
}

/// A message as JSON for people, with every [`Secret`] in it hidden.
pub fn redacted(message: &impl Serialize) -> serde_json::Value {
    REDACTING.set(true);
    let value = serde_json::to_value(message);
    REDACTING.set(false);
    value.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_travels_as_text_and_is_shown_to_none() {
        let secret = Secret::from("hunter2");
        assert_eq!((format!("{secret:#?}"), redacted(&secret)), (HIDDEN.into(), HIDDEN.into()));
        let line = serde_json::to_string(&secret).unwrap();
        assert_eq!((&*line, serde_json::from_str(&line).unwrap()), ("\"hunter2\"", secret));
    }
}
