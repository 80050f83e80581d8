//! Detects changes that others made after a configuration was exported, so that they are not
//! reverted without confirmation. The text's header names the change at which it was exported, and
//! the cluster records which update last set each property.

use std::collections::BTreeMap;

use wolfpack_admin::api::{ClusterStatus, ErrorKind, Reply, Request};
use wolfpack_client::ClientError;
use wolfpack_types::tree::{NOTES_KEY, TreeEntry, TreeValue};

use super::Step;
use crate::Service;
use crate::declared::{Declared, Wrong};

/// How the head begins.
const HEAD: &str = "# As of change ";

/// Of which state a text is, and which text: what it has set itself it may set again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Head {
    change: u64,
    pub(super) text: String,
}

impl Head {
    /// Of a new text.
    pub(super) fn new(change: u64, name: u32) -> Self {
        Self { change, text: format!("{name:08x}") }
    }

    /// As a comment, which programs that do not know it skip.
    pub(super) fn line(&self) -> String {
        format!(
            "{HEAD}{} (text {}): 'config apply' keeps what others have changed since.\n",
            self.change, self.text
        )
    }

    /// The head of a text; none where somebody has taken it away, or nobody has written one.
    pub(super) fn read(text: &str) -> Option<Self> {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let mut comments = lines.take_while(|line| line.starts_with('#') || line.trim().is_empty());
        let (change, rest) = comments.find_map(|l| l.strip_prefix(HEAD))?.split_once(" (text ")?;
        let (text, _) = rest.split_once(')')?;
        Some(Self { change: change.parse().ok()?, text: text.to_owned() })
    }

    /// Somebody else has set the property after this text was exported.
    fn is_older(&self, note: &TreeEntry) -> bool {
        note.changed > self.change && note.value != TreeValue::Sz(self.text.clone())
    }
}

/// Notes by the identity of the object, then by property.
type Notes = BTreeMap<String, Vec<TreeEntry>>;

/// The notes of the cluster; none where nothing was set yet, or only by an earlier release.
pub(super) fn notes(service: &Service) -> Result<Notes, ClientError> {
    let mut notes = Notes::new();
    let mut after = None;
    loop {
        let request =
            Request::TreeList { key: NOTES_KEY.into(), recursive: false, after: after.take() };
        let (keys, more) = match service.ask(&request) {
            Ok(Reply::TreeKeys { keys, more }) => (keys, more),
            Err(ClientError::Refused(e)) if e.kind == ErrorKind::Unknown => return Ok(notes),
            Err(e) => return Err(e),
            Ok(_) => return Ok(notes),
        };
        after = keys.last().map(|key| key.key.clone()).filter(|_| more);
        for key in keys {
            let id = key.key.rsplit('/').next().unwrap_or_default().to_owned();
            notes.insert(id, key.values);
        }
        if after.is_none() {
            return Ok(notes);
        }
    }
}

/// The values that a text would take back, each with its line.
pub(super) fn conflicts(
    head: &Head,
    notes: &Notes,
    s: &ClusterStatus,
    wanted: &Declared,
    steps: &[Step],
) -> Vec<Wrong> {
    let groups: BTreeMap<&str, &str> = s.groups.iter().map(|g| (&*g.name, &*g.id)).collect();
    let resources: BTreeMap<&str, &str> = s.resources.iter().map(|r| (&*r.name, &*r.id)).collect();
    let mut wrong = Vec::new();
    for step in steps {
        let (what, name, id, object, set, now) = match &step.request {
            Request::GroupSet { group, set, expect } => {
                ("group", group, groups.get(&**group), wanted.groups.get(group), set, expect)
            }
            Request::ResourceSet { resource, set, expect } => {
                let id = resources.get(&**resource);
                let object = wanted.resources.get(resource);
                ("resource", resource, id, object, set, expect)
            }
            _ => continue,
        };
        let (Some(id), Some(object)) = (id, object) else { continue };
        let notes = notes.get(*id).map_or(&[][..], Vec::as_slice);
        for note in notes.iter().filter(|note| head.is_older(note)) {
            let Some(value) = set.get(&note.name) else { continue };
            let line = object.fields.get(&note.name).map_or(object.line, |field| field.line);
            let now = now.get(&note.name).map_or("", String::as_str);
            let why = format!(
                "{what} '{name}': {} was set to '{now}' after this file was exported (change {}), \
                 but the file has '{value}'",
                note.name, note.changed
            );
            wrong.push((line, why));
        }
    }
    wrong.sort();
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared;
    use crate::fixtures::status;

    #[test]
    fn the_head_is_read_back_and_none_is_made_up() {
        let head = Head::new(1240, 7);
        let text = format!("{}# more\n\n[group.web]\n", head.line());
        assert_eq!(Head::read(&text), Some(head.clone()));
        assert_eq!(Head::read(&format!("\u{feff}{}", text.replace('\n', "\r\n"))), Some(head));
        assert!(declared::parse(&text).is_ok(), "it is a comment");
        for text in [
            "",
            "[group.web]\n# As of change 7 (text a)",
            "# As of change x (text a)",
            "# As of change 7",
        ] {
            assert_eq!(Head::read(text), None, "{text}");
        }
    }

    #[test]
    fn only_what_others_have_set_since_and_the_text_has_otherwise_is_in_the_way() {
        let mut s = status();
        s.groups[0].id = "1f".into();
        s.groups[0].policy = [("priority", "2500"), ("failback", "now"), ("start_wait_s", "3")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into();
        let text = "[group.web]\npriority = 2000\nfailback = \"prevent\"\nstart_wait_s = 9\n";
        let wanted = declared::parse(text).unwrap();
        let steps = super::super::steps(&s, &wanted, false).unwrap();
        let head = Head { change: 100, text: "mine".into() };
        let note = |name: &str, changed, text: &str| TreeEntry {
            name: name.into(),
            value: TreeValue::Sz(text.into()),
            changed,
        };
        let notes = |all: &[TreeEntry]| Notes::from([("1f".into(), all.to_vec())]);
        let found = |all: &[TreeEntry]| conflicts(&head, &notes(all), &s, &wanted, &steps);
        let all = [
            note("priority", 101, ""),
            note("failback", 100, ""),
            note("start_wait_s", 120, "mine"),
        ];
        let wrong = found(&all);
        assert_eq!(wrong.len(), 1, "{wrong:?}");
        assert!(
            wrong[0].0 == 2 && wrong[0].1.contains("'2500'") && wrong[0].1.contains("'2000'"),
            "{wrong:?}"
        );
        assert_eq!(found(&[note("priority", 101, "other text")]).len(), 1);
        assert!(found(&[note("preferred", 101, "")]).is_empty(), "the text does not name it");
    }
}
