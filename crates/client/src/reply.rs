//! Decodes a line into a [`Reply`].
//!
//! To find the tag of an enum, serde first buffers the whole text as a tree, which takes several
//! times the reply's size in memory and most of the decoding time. The service writes the tag
//! first, so the replies that grow with the cluster are decoded directly.

use serde::Deserialize;
use wolfpack_admin::api::{GroupStatus, Reply, ResourceStatus};

#[derive(Deserialize)]
struct Groups {
    groups: Vec<GroupStatus>,
}

#[derive(Deserialize)]
struct Resources {
    resources: Vec<ResourceStatus>,
}

/// Decodes a reply. Not generic, so that the large decoder is compiled once for all programs.
///
/// # Errors
/// The line is not a reply.
pub fn reply_from_json(line: &[u8]) -> serde_json::Result<Reply> {
    match first_tag(line) {
        Some(b"cluster") => serde_json::from_slice(line).map(Reply::Cluster),
        Some(b"groups") => {
            serde_json::from_slice(line).map(|Groups { groups }| Reply::Groups { groups })
        }
        Some(b"resources") => serde_json::from_slice(line)
            .map(|Resources { resources }| Reply::Resources { resources }),
        _ => serde_json::from_slice(line),
    }
}

fn first_tag(line: &[u8]) -> Option<&[u8]> {
    line.strip_prefix(br#"{"reply":""#)?.split(|&byte| byte == b'"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_may_stand_anywhere_and_is_written_first() {
        let reply = Reply::Groups { groups: Vec::new() };
        let line = serde_json::to_vec(&reply).unwrap();
        assert_eq!(first_tag(&line), Some(&b"groups"[..]));
        assert_eq!(reply_from_json(&line).unwrap(), reply);
        assert_eq!(reply_from_json(br#"{"groups": [], "reply": "groups"}"#).unwrap(), reply);
        let none = Reply::Resources { resources: Vec::new() };
        assert_eq!(reply_from_json(&serde_json::to_vec(&none).unwrap()).unwrap(), none);
        reply_from_json(br#"{"reply":"cluster","groups":[]}"#).unwrap_err();
    }
}
