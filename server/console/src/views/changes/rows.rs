//! Turns changes into the rows of a page, with one row for a recursive delete. No I/O.

use std::collections::HashMap;

use quorate_client::{EventType, SessionId, Zxid};
use quorate_protocol::extension::Changed;

/// Deletes below a deeper znode keep their own rows, which bounds the work for one path.
const DEPTH_MAX: usize = 64;
/// Deletes that are further apart are not one recursive delete. The row's command takes back whatever happened between them.
const PAUSE_MAX_MS: i64 = 5_000;
/// A delete that seems to begin this few zxids after the history does may have begun earlier.
const EDGE_ZXIDS: i64 = 1000;

/// The session that made a change and its time, as far as they are known.
pub(super) type Origin = (Option<SessionId>, Option<i64>);

/// One change, or the deletes of a znode and its descendants by one session that changed nothing else there meanwhile.
/// Just before `first`, the subtree had all the znodes that the row counts.
pub(super) struct Row {
    /// The last change, which is that of the top znode.
    pub(super) change: Changed,
    pub(super) first: Zxid,
    pub(super) count: usize,
    /// True if one of its paths contains the text that is searched for.
    pub(super) has_text: bool,
    /// The delete may have begun before the history does.
    pub(super) may_be_cut: bool,
    /// Another session changed the subtree during the delete, and the row's command takes that back too.
    pub(super) spans_others: bool,
    /// That of the first change.
    origin: Origin,
    /// Another session has changed the subtree since the change that is being added, and before `first`.
    is_disturbed: bool,
}

impl Row {
    /// Returns true if an earlier delete in its subtree belongs to it.
    fn includes(&self, zxid: Zxid, (session, time): Origin) -> bool {
        let pause = self.origin.1.zip(time).map(|(next, this)| next - this);
        let is_near = match self.is_disturbed || session.is_none() {
            true => pause.is_some_and(|ms| ms <= PAUSE_MAX_MS),
            false => pause.is_none_or(|ms| ms <= PAUSE_MAX_MS),
        };
        zxid == self.first || is_near && (session.is_none() || self.is_by(session))
    }

    fn is_by(&self, session: Option<SessionId>) -> bool {
        session.is_some() && session == self.origin.0
    }
}

/// Collects rows, the newest first.
#[derive(Default)]
pub(super) struct Rows {
    all: Vec<Row>,
    /// The deletes that earlier ones may still belong to: the position of each path's row.
    open: HashMap<String, usize>,
}

impl Rows {
    /// Returns the rows of a history that begins at `oldest`.
    pub(super) fn finish(mut self, oldest: Zxid) -> Vec<Row> {
        for at in self.open.into_values() {
            let row = &mut self.all[at];
            row.may_be_cut = row.count > 1 && row.first.0.saturating_sub(oldest.0) <= EDGE_ZXIDS;
        }
        self.all
    }

    /// Adds a change that precedes all others. `origin` is called only for deletes, and below deleted znodes.
    pub(super) fn add(&mut self, change: Changed, text: &str, origin: impl FnOnce(Zxid) -> Origin) {
        let is_delete = change.event_type == EventType::NodeDeleted.code();
        let is_create = change.event_type == EventType::NodeCreated.code();
        let (path, has_text) = (&*change.path, change.path.contains(text));
        // A later delete counts this znode, and could not restore it from an earlier moment.
        let is_counted = is_create && self.open.remove(path).is_none();
        let ends = path.match_indices('/').map(|(at, _)| at);
        let tops = ends
            .chain([path.len()])
            .take(DEPTH_MAX)
            .map(|end| &path[..end]);
        let tops = Vec::from_iter(tops.filter_map(|top| Some((top, *self.open.get(top)?))));
        let origin = match is_delete || !tops.is_empty() {
            true => origin(change.zxid),
            false => (None, None),
        };
        for (top, at) in tops {
            let row = &mut self.all[at];
            if is_delete && top != path && row.includes(change.zxid, origin) {
                (row.first, row.origin) = (change.zxid, origin);
                row.spans_others |= std::mem::take(&mut row.is_disturbed);
                row.count += 1;
                row.has_text |= has_text;
                return;
            }
            row.is_disturbed = true;
            if is_counted || row.is_by(origin.0) {
                self.open.remove(top);
            }
        }
        if is_delete {
            self.open.insert(path.to_owned(), self.all.len());
        }
        self.all.push(Row {
            first: change.zxid,
            count: 1,
            has_text,
            origin,
            is_disturbed: false,
            spans_others: false,
            may_be_cut: false,
            change,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is a path, with `-` before it for a delete or `=` for new data, a session, and a time in seconds. The oldest comes first.
    fn rows(changes: &[(&str, i64, i64)]) -> Vec<(String, usize)> {
        let mut rows = Rows::default();
        for (number, (path, session, seconds)) in changes.iter().enumerate().rev() {
            let event = match &path[..1] {
                "-" => EventType::NodeDeleted,
                "=" => EventType::NodeDataChanged,
                _ => EventType::NodeCreated,
            };
            let change = Changed {
                zxid: Zxid(number.try_into().unwrap()),
                event_type: event.code(),
                path: path.trim_start_matches(['-', '=']).to_owned(),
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
    fn a_delete_counts_only_the_adjacent_deletes_of_its_session_in_its_subtree() {
        for (between, count) in [
            (("-/a/y", 1, 0), 3),
            (("-/ab", 1, 0), 2),
            (("/b", 2, 0), 2),
            (("-/a/y", 2, 0), 2),
            (("=/a", 2, 0), 2),
            (("=/a", 1, 0), 1),
            (("/a/y", 1, 0), 1),
        ] {
            let found = rows(&[("-/a/x", 1, 0), between, ("-/a", 1, 0)]);
            assert_eq!(found[0], ("/a".to_owned(), count), "{between:?}");
        }
        assert_eq!(rows(&[("-/a/x", 1, 0), ("-/a", 1, 8)]).len(), 2);
        assert_eq!(rows(&[("-/a/x", 0, 0), ("-/a", 0, 0)]).len(), 1);
        assert_eq!(rows(&[("-/a/x", 0, 0), ("-/a", 0, 30)]).len(), 2);
    }

    #[test]
    fn a_delete_does_not_reach_back_to_where_its_command_would_lose_data() {
        let count = |between: &[_], end| {
            rows(&[&[("-/a/x", 1, 0)], between, &[("-/a", 1, end)]].concat())[0].1
        };
        assert_eq!(count(&[("/a/lock", 2, 0), ("-/a/lock", 2, 0)], 0), 2);
        assert_eq!(count(&[("/a/job", 2, 0), ("-/a/job", 1, 0)], 0), 2);
        assert_eq!(count(&[("=/a", 2, 10)], 30), 1);
    }
}
