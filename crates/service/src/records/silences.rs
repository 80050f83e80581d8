//! Acknowledgements and mutes. The notifier deletes an acknowledgement when its problem has ended.

use sha2::{Digest, Sha256};
use wolfpack_admin::api::{ErrorKind, ErrorReply};
use wolfpack_admin::silence::{KEY, MUTE_DAYS_MAX, SILENCES_MAX, Silence, TEXT_BYTES_MAX};
use wolfpack_types::event::Severity;
use wolfpack_types::record::set;
use wolfpack_types::tree::{Transaction, TreeOp};

use super::{Change, Records, invalid};

/// The problem, the user and the comment.
type Texts<'a> = [&'a str; 3];

impl Records<'_> {
    pub(super) fn mute(&self, texts: Texts<'_>, seconds: u64) -> Change {
        if seconds > MUTE_DAYS_MAX * 86_400 {
            return Err(invalid(format!("a mute lasts {MUTE_DAYS_MAX} days at most")));
        }
        self.silence(
            "mute",
            texts,
            Some(self.wall_s + seconds),
            (seconds > 0).then_some(Severity::Error),
        )
    }

    pub(super) fn acknowledge(&self, texts: Texts<'_>, severity: Option<Severity>) -> Change {
        self.silence("acknowledgement", texts, None, severity)
    }

    /// Without a severity it is deleted.
    fn silence(
        &self,
        kind: &str,
        texts: Texts<'_>,
        until_s: Option<u64>,
        severity: Option<Severity>,
    ) -> Change {
        if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(invalid(format!(
                "a problem's id or a comment has {TEXT_BYTES_MAX} bytes at most"
            )));
        }
        let [problem, by, comment] = texts.map(|text| text.replace(char::is_control, " "));
        // An id may be longer than the name of a value.
        let hash = Sha256::digest(&problem);
        let name =
            hash[..8].iter().fold(format!("{kind}-"), |name, byte| format!("{name}{byte:02x}"));
        let delete = |name: &String| TreeOp::DeleteValue { key: KEY.into(), name: name.clone() };
        let others = self.silences().filter(|(other, _)| **other != name);
        let (over, kept): (Vec<_>, Vec<_>) = others.partition(|(_, s)| s.is_over(self.wall_s));
        let advice = "'wolfpack notify list' shows them all";
        let own = match severity {
            Some(_) if kept.len() >= SILENCES_MAX => {
                let what = format!("there are {SILENCES_MAX} mutes and acknowledgements already");
                return Err(ErrorReply::new(ErrorKind::Invalid, what, advice));
            }
            Some(severity) => {
                let sides = if until_s.is_none() { self.sides_of(&problem) } else { Vec::new() };
                let from_s = until_s.map(|_| self.wall_s);
                set(
                    KEY.into(),
                    &name,
                    &Silence { problem, by, comment, until_s, from_s, severity, sides },
                )
            }
            None if self.database.content(KEY, &name).is_some() => delete(&name),
            None => {
                return Err(ErrorReply::new(
                    ErrorKind::Unknown,
                    format!("there is no such {kind}"),
                    advice,
                ));
            }
        };
        let ops = over.into_iter().map(|(name, _)| delete(name)).chain([own]).collect();
        Ok(Transaction { preconditions: Vec::new(), ops })
    }

    /// Each with the name of its value.
    pub(super) fn silences(&self) -> impl Iterator<Item = (&String, Silence)> {
        self.database.value_names(KEY).filter_map(|name| Some((name, self.read(KEY, name)?)))
    }
}
