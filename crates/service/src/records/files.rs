//! The groups' files in the status, and the answer to a conflict.

use wolfpack_admin::api::{ClusterStatus, refused};
use wolfpack_admin::files::{
    self, CHOICE_VALUE, Choice, Copy, EXCEPTIONS, GroupFiles, NEWEST_VALUE, PATHS, Report, Restore,
};
use wolfpack_admin::programs::FILES;
use wolfpack_admin::rehearsal::{self, ASKED_VALUE};
use wolfpack_types::record::{if_readable, set};
use wolfpack_types::tree::TreeValue;

use super::{Change, Records, invalid};

impl Records<'_> {
    pub(super) fn choose_files(
        &self,
        group: &str,
        keep: &str,
        restore: Option<Restore>,
        entropy: u128,
    ) -> Change {
        let id = self.database.group_by_name(group).map_err(|e| refused(&e))?.id;
        let list = self.files_of(group);
        let list = list.ok_or_else(|| invalid(format!("group '{group}' has no list of files")))?;
        let states = list.copies.into_iter().filter_map(|c| Some((c.node, c.report?.state)));
        let choice = Choice { keep: keep.into(), states: states.collect(), restore };
        if !choice.states.contains_key(keep) {
            return Err(invalid(format!(
                "node '{keep:.100}' is down, or has no copy of the files of group '{group}'"
            )));
        }
        let mut transaction = self.rehearse(group, entropy)?;
        transaction.ops.push(set(files::key(id), CHOICE_VALUE, &choice));
        Ok(transaction)
    }

    pub(super) fn add_files(&self, status: &mut ClusterStatus) {
        for group in &status.groups {
            let Some(mut list) = self.files_of(&group.name) else { continue };
            for mirror in status.mirrors.iter().filter(|m| m.group.as_ref() == Some(&group.name)) {
                list.copies.retain(|copy| mirror.copies.iter().any(|c| c.node == copy.node));
            }
            status.files.push(list);
        }
        if !status.files.is_empty() {
            status.uncopied = self.silent(FILES);
        }
    }

    /// None: the group has no list.
    pub(super) fn files_of(&self, name: &str) -> Option<GroupFiles> {
        let database = self.database;
        let group = database.group_by_name(name).ok()?;
        let paths =
            Vec::from_iter(files::items(database.files_of(group.id, PATHS)).map(Into::into));
        if paths.is_empty() {
            return None;
        }
        let key = files::key(group.id);
        let text = |name: &str| match database.content(&key, name) {
            Some(TreeValue::Sz(text)) if !text.is_empty() => Some(text.clone()),
            _ => None,
        };
        let asked = database.set_by(&rehearsal::key(group.id), ASKED_VALUE).unwrap_or(0);
        let silent = self.silent(FILES);
        let works =
            |node| self.members.contains(&node) && !silent.contains(&database.node_name(node));
        let has_source = group.owner.is_some_and(|owner| works(owner.node));
        let owners = self.members.iter().filter(|&&node| database.may_own(group.id, node));
        let copy = |&id| {
            let node = database.node_name(id);
            let report: Option<Report> =
                if_readable(database.content(&key, &files::report_value(&node)));
            let has_answered = report.as_ref().is_some_and(|r| r.answers == Some(asked));
            let is_pending = !has_answered && has_source && works(id);
            Copy { has: text(&files::has_value(&node)), node, is_pending, report }
        };
        let is_chosen = database.set_by(&key, CHOICE_VALUE) == Some(asked);
        Some(GroupFiles {
            group: name.into(),
            id: group.id.to_string(),
            paths,
            exceptions: files::items(database.files_of(group.id, EXCEPTIONS))
                .map(Into::into)
                .collect(),
            newest: text(NEWEST_VALUE),
            asked,
            choice: if_readable(database.content(&key, CHOICE_VALUE).filter(|_| is_chosen)),
            copies: owners.map(copy).collect(),
        })
    }
}
