//! Follows the position of a Redis server across its promotions and restarts. Pure.
//!
//! The server counts its writes under a random name, which is new with each promotion. It remembers only
//! one former name. A snapshot keeps name and count, and an append-only file keeps neither.

use wolfpack_replica::comparison::{Mark, Position};

use crate::copy::note::{Log, Page};
use crate::engine::{field, number};

/// Ends the name of writes that are not counted, because the primary has had no standby since its start.
/// Its snapshots of that time have no name.
const UNCOUNTED: char = '*';
const NAMES_MAX: usize = 24;

#[derive(Debug, Default)]
pub(super) struct History {
    /// What the server has said last, and what that means. None: it has not loaded its data.
    known: Option<(Mark, Position)>,
    /// That of the primary which it is to follow.
    primary: Option<Position>,
    /// It has begun to replace its data by a full copy.
    is_overwritten: bool,
}

fn name(info: &str, which: &str) -> String {
    format!("{:.16}", field(info, which))
}

fn mark(info: &str) -> Mark {
    let mut name = name(info, "master_replid");
    let is_uncounted = field(info, "role") == "master" && field(info, "repl_backlog_active") == "0";
    if is_uncounted {
        name.push(UNCOUNTED);
    }
    (name, number(info, "master_repl_offset"))
}

/// The position at the end of these sequences.
fn after(mut earlier: Vec<Mark>) -> Position {
    let last = Vec::from_iter(earlier.pop());
    earlier.drain(..earlier.len().saturating_sub(NAMES_MAX));
    Position { last, earlier, is_estimate: false }
}

fn sequences(position: &Position) -> Vec<Mark> {
    [&position.earlier[..], &position.last].concat()
}

/// What a server has after its start.
fn loaded(info: &str, page: &Page) -> Position {
    let noted = &page.note.position;
    let own = mark(info);
    let has_keys = info.contains(":keys=");
    let appends = field(info, "aof_enabled") == "1";
    match page.log {
        Log::Bytes(bytes) if appends && bytes == number(info, "aof_current_size") => {
            return noted.clone();
        }
        Log::Bytes(_) if appends && has_keys => {
            return Position { is_estimate: true, ..noted.clone() };
        }
        // The snapshot has become the base of the file.
        Log::Unused if appends && page.note.is_final => return noted.clone(),
        _ => {}
    }
    let mut all = sequences(noted);
    if let Some(at) = all.iter().position(|(name, _)| *name == own.0) {
        all.splice(at.., [own]);
    } else if own.1 == 0 && !has_keys {
        all.clear();
    } else if let Some(at) = all.iter().rposition(|(name, _)| name.ends_with(UNCOUNTED))
        && own.1 == 0
        && !appends
    {
        all.truncate(at + 1);
    } else {
        // Data of unknown origin is contained in no other copy.
        all = vec![own];
    }
    after(all)
}

impl History {
    pub(super) fn follows(&mut self, primary: Option<&Position>) {
        self.primary = primary.cloned();
    }

    /// None: the server is loading data.
    pub(super) fn observe(&mut self, info: &str, page: &Page) -> Option<Position> {
        if field(info, "loading") != "0" {
            self.is_overwritten = self.known.is_some();
            return None;
        }
        let now = mark(info);
        let streams = field(info, "master_link_status") == "up";
        let (said, position) = self.known.get_or_insert_with(|| (now.clone(), loaded(info, page)));
        let was_overwritten = std::mem::take(&mut self.is_overwritten);
        if *said != now || streams {
            let mut all = sequences(&self.primary.take().unwrap_or_else(|| position.clone()));
            all.retain(|(name, _)| *name != now.0);
            let former = name(info, "master_replid2");
            let end = number(info, "second_repl_offset");
            if let Some(known) = all.iter_mut().find(|(name, _)| *name == former) {
                known.1 = known.1.max(end.saturating_sub(1));
            }
            all.push(now.clone());
            (*said, *position) = (now, after(all));
        } else if was_overwritten {
            // The load has failed.
            *position = Position::default();
        }
        Some(position.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(name: &str, count: u64, more: &str) -> String {
        let more = more.replace(' ', "\n");
        format!("{more}\nloading:0\nmaster_replid:{name}\nmaster_repl_offset:{count}")
    }

    fn words(position: &Position) -> String {
        let all = sequences(position).into_iter().map(|(name, count)| format!("{name}{count}"));
        all.chain(position.is_estimate.then(|| "?".into())).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_start_is_placed_in_the_noted_history() {
        let mut page = Page::default();
        page.note.position =
            after([("a*", 0), ("b", 50), ("c", 90)].map(|(name, n)| (name.into(), n)).into());
        let (keys, file) = ("db0:keys=1", "aof_enabled:1 aof_current_size:7 db0:keys=1");
        for (log, info, expected) in [
            (Log::Unused, info("c", 70, keys), "a*0 b50 c70"),
            (Log::Unused, info("b", 20, keys), "a*0 b20"),
            (Log::Unused, info("x", 0, keys), "a*0"),
            (Log::Unused, info("x", 0, ""), ""),
            (Log::Unused, info("x", 5, keys), "x5"),
            (Log::Bytes(7), info("x", 0, file), "a*0 b50 c90"),
            (Log::Bytes(6), info("x", 0, file), "a*0 b50 c90 ?"),
            (Log::Bytes(6), info("x", 0, "aof_enabled:1"), ""),
            (Log::Unknown, info("x", 0, file), "x0"),
        ] {
            assert_eq!(words(&loaded(&info, &Page { log, ..page.clone() })), expected, "{info}");
        }
    }

    #[test]
    fn a_promotion_continues_the_history_and_a_failed_load_empties_it() {
        let (mut history, page) = (History::default(), Page::default());
        let mut observe = |info: &str| history.observe(info, &page).as_ref().map(words);
        assert_eq!(observe(&info("a", 5, "")).unwrap(), "a5");
        let promoted = info("b", 9, "master_replid2:a second_repl_offset:8");
        assert_eq!(observe(&promoted).unwrap(), "a7 b9");
        assert_eq!(observe("loading:1"), None);
        assert_eq!([observe(&promoted).unwrap(), observe(&promoted).unwrap()], ["", ""]);
    }
}
