//! Turns changes into the rows of a page, with one row for a recursive delete. No I/O.

use std::collections::HashMap;

use quorate_client::{EventType, SessionId, Zxid};
use quorate_protocol::extension::Changed;

/// Deletes below a deeper znode keep their own rows, which bounds the work for one path.
const DEPTH_MAX: usize = 64;
/// Deletes that are further apart are not one recursive delete.
const PAUSE_MAX_MS: i64 = 60_000;

/// The session that made a change and its time, as far as they are known.
pub(super) type Origin = (Option<SessionId>, Option<i64>);

/// One change, or the deletes of a znode and its descendants by one session with no other change of that subtree among them.
/// So just before `first`, the subtree had exactly the znodes that the row counts.
pub(super) struct Row {
    /// The last change, which is that of the top znode.
    pub(super) change: Changed,
    pub(super) first: Zxid,
    pub(super) count: usize,
    /// True if one of its paths contains the text that is searched for.
    pub(super) has_text: bool,
    /// That of the first change.
    origin: Origin,
}

/// Collects rows, the newest first.
#[derive(Default)]
pub(super) struct Rows {
    pub(super) all: Vec<Row>,
    /// The deletes that earlier ones may still belong to: the position of each path's row.
    open: HashMap<String, usize>,
}

impl Rows {
    /// Adds a change that precedes all others. `origin` is called only for deletes.
    pub(super) fn add(&mut self, change: Changed, text: &str, origin: impl FnOnce(Zxid) -> Origin) {
        let is_delete = change.event_type == EventType::NodeDeleted.code();
        let origin = if is_delete {
            origin(change.zxid)
        } else {
            (None, None)
        };
        let (path, has_text) = (&*change.path, change.path.contains(text));
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()]);
        let mut tops = ends.take(DEPTH_MAX).map(|end| &path[..end]);
        if let Some((top, at)) = tops.find_map(|top| Some((top, *self.open.get(top)?))) {
            let row = &mut self.all[at];
            let pause = row.origin.1.zip(origin.1).map(|(next, this)| next - this);
            let is_same_session = origin.0.is_some() && origin.0 == row.origin.0;
            let continues = is_same_session && pause.is_none_or(|ms| ms <= PAUSE_MAX_MS);
            if is_delete && top != path && (change.zxid == row.first || continues) {
                (row.first, row.origin) = (change.zxid, origin);
                row.count += 1;
                row.has_text |= has_text;
                return;
            }
            self.open.remove(top);
        }
        if is_delete {
            self.open.insert(path.to_owned(), self.all.len());
        }
        self.all.push(Row {
            first: change.zxid,
            count: 1,
            has_text,
            origin,
            change,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is a path, with `-` before it for a delete, a session, and a time in seconds. The oldest comes first.
    fn rows(changes: &[(&str, i64, i64)]) -> Vec<(String, usize)> {
        let mut rows = Rows::default();
        for (number, (path, session, seconds)) in changes.iter().enumerate().rev() {
            let event = match path.starts_with('-') {
                true => EventType::NodeDeleted,
                false => EventType::NodeCreated,
            };
            let change = Changed {
                zxid: Zxid(number.try_into().unwrap()),
                event_type: event.code(),
                path: path.trim_start_matches('-').to_owned(),
                znode: Vec::new(),
            };
            rows.add(change, "", |_| {
                (SessionId::new(*session), Some(seconds * 1000))
            });
        }
        rows.all
            .into_iter()
            .map(|it| (it.change.path, it.count))
            .collect()
    }

    #[test]
    fn a_delete_counts_only_the_uninterrupted_deletes_of_its_session_in_its_subtree() {
        for (between, count) in [
            (("-/a/y", 1, 0), 3),
            (("-/ab", 1, 0), 2),
            (("/b", 2, 0), 2),
            (("-/a/y", 2, 0), 1),
            (("/a/y", 1, 0), 1),
        ] {
            let found = rows(&[("-/a/x", 1, 0), between, ("-/a", 1, 0)]);
            assert_eq!(found[0], ("/a".to_owned(), count), "{between:?}");
        }
        assert_eq!(rows(&[("-/a/x", 1, 0), ("-/a", 1, 61)]).len(), 2);
        assert_eq!(rows(&[("-/a/x", 0, 0), ("-/a", 0, 0)]).len(), 2);
    }
}
