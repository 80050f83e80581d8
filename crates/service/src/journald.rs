//! Sends events to the systemd journal, with searchable fields and a message id that
//! `journalctl -x` explains (`systemd/wolfpack.catalog`).
//!
//! A separate thread writes to the journal's socket. A stalled journal loses events, which are
//! counted, but never blocks the core.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use wolfpack_types::event::{EventKind, Severity, StampedEvent};

use crate::sink::Sink;

/// Where the journal listens.
const SOCKET: &str = "/run/systemd/journal/socket";
/// First half of all identities of messages: "wolfpack".
const FAMILY: u64 = u64::from_be_bytes(*b"wolfpack");

/// The identity of an event's kind, as the catalog has it.
pub(crate) fn message_id(kind: &str) -> String {
    // FNV-1a: any function will do that never changes.
    let fold = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = kind.bytes().fold(0xcbf2_9ce4_8422_2325, fold);
    format!("{FAMILY:016x}{hash:016x}")
}

/// The way to the journal, if systemd runs this process and reads what it says.
pub(crate) fn open() -> Option<Sink> {
    std::env::var_os("JOURNAL_STREAM")?;
    let socket = UnixDatagram::unbound().and_then(|s| s.connect(SOCKET).map(|()| s)).ok()?;
    let note = |n: u64| {
        let text = format!("{n} events are missing in the journal, which was too slow");
        fields(&[("MESSAGE", &text), ("PRIORITY", "4"), ("SYSLOG_IDENTIFIER", "wolfpackd")])
    };
    Sink::start("wolfpack-journl", Box::new(Datagrams(socket)), note).ok()
}

/// Each write is a message.
struct Datagrams(UnixDatagram);

impl Write for Datagrams {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        if self.0.send(message).is_err() {
            // The journal was restarted, perhaps; if it is not there, there is nobody to tell.
            self.0 = UnixDatagram::unbound()?;
            self.0.connect(Path::new(SOCKET))?;
            self.0.send(message)?;
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The journal's form: `NAME=value`, or with a length where the value has a line end in it.
fn fields(all: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in all {
        out.extend_from_slice(name.as_bytes());
        if value.contains('\n') {
            out.push(b'\n');
            out.extend_from_slice(&(value.len() as u64).to_le_bytes());
        } else {
            out.push(b'=');
        }
        out.extend_from_slice(value.as_bytes());
        out.push(b'\n');
    }
    out
}

/// An event as a message.
pub(crate) fn message(event: &StampedEvent) -> Vec<u8> {
    let kind = event.event.kind.name();
    let priority = match event.event.severity {
        Severity::Info => "6",
        Severity::Warning => "4",
        Severity::Error => "3",
    };
    let id = message_id(kind);
    let number = event.id.to_string();
    let cause = event.cause.map(|cause| cause.to_string());
    let about = event.about.nodes.join(" ");
    let mut all = vec![
        ("MESSAGE", event.event.text.as_str()),
        ("PRIORITY", priority),
        ("SYSLOG_IDENTIFIER", "wolfpackd"),
        ("MESSAGE_ID", &id),
        ("WOLFPACK_EVENT", kind),
        ("WOLFPACK_EVENT_ID", &number),
        ("WOLFPACK_ORIGIN", &event.node),
        // The node that it is about; else the one that says it.
        ("WOLFPACK_NODE", if about.is_empty() { &event.node } else { &about }),
    ];
    let view = match &event.event.kind {
        EventKind::ViewInstalled { ballot, .. }
        | EventKind::RegroupStage { ballot, .. }
        | EventKind::Excluded { ballot } => Some(ballot.as_str()),
        _ => None,
    };
    let user = match &event.event.kind {
        EventKind::AdministratorAsked { by: Some(caller), .. } => Some(caller.user.as_str()),
        _ => None,
    };
    let some = [
        ("WOLFPACK_USER", user),
        ("WOLFPACK_CAUSE", cause.as_deref()),
        ("WOLFPACK_GROUP", event.about.group.as_deref()),
        ("WOLFPACK_RESOURCE", event.about.resource.as_deref()),
        ("WOLFPACK_NETWORK", event.about.network.as_deref()),
        ("WOLFPACK_VIEW", view),
    ];
    all.extend(some.into_iter().filter_map(|(name, value)| Some((name, value?))));
    fields(&all)
}

#[cfg(test)]
mod tests {
    use wolfpack_types::NodeId;
    use wolfpack_types::event::{Event, EventId};

    use super::*;

    const CATALOG: &str = include_str!("../../../systemd/wolfpack.catalog");

    #[test]
    fn an_event_has_its_fields_and_no_text_forges_one() {
        let kind = EventKind::QuorumLost;
        let text = "lost\nWOLFPACK_NODE=evil".to_owned();
        let event = Event { kind, severity: Severity::Error, text };
        let id = EventId::new(NodeId::new(2).unwrap(), 17);
        let mut event = StampedEvent::plain(id, "b", event);
        event.cause = Some(EventId::new(NodeId::new(1).unwrap(), 5));
        event.about.group = Some("web".into());
        let message = message(&event);
        let length = 23_u64.to_le_bytes();
        let start = [b"MESSAGE\n", length.as_slice(), b"lost\nWOLFPACK_NODE=evil\nPRIORITY=3\n"];
        assert!(message.starts_with(&start.concat()));
        let rest = String::from_utf8_lossy(&message[40..]).into_owned();
        for field in [
            "WOLFPACK_CAUSE=1:5\n",
            "WOLFPACK_ORIGIN=b\n",
            "WOLFPACK_NODE=b\n",
            "WOLFPACK_GROUP=web\n",
        ] {
            assert!(rest.contains(field), "{field} in {rest}");
        }
    }

    /// Each entry names its kind in the line before: so that both can be read, and neither is wrong.
    #[test]
    fn the_catalog_explains_kinds_that_there_are() {
        let lines: Vec<&str> = CATALOG.lines().collect();
        let mut explained = 0;
        for pair in lines.windows(2).filter(|pair| pair[1].starts_with("-- ")) {
            let kind = pair[0].trim_start_matches("# ");
            assert!(EventKind::NAMES.contains(&kind), "'{kind}' is no kind of event");
            assert_eq!(pair[1], format!("-- {}", message_id(kind)), "{kind}");
            explained += 1;
        }
        assert!(explained > 10);
    }
}
