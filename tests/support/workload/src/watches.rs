//! Which watches a client believes to have, as ZooKeeper's client libraries keep them: it asks for
//! them again when its connection was lost.

use std::collections::BTreeSet;

use quorate_checker::history::{EventKind, Outcome, Path, Request, WatchList};
use quorate_protocol::ErrorCode;

/// The lists that are sent to set watches again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Data,
    /// For znodes that are missing.
    Exist,
    Child,
    Persistent,
    Recursive,
}

impl List {
    /// What a request to remove watches calls it.
    fn name(self) -> WatchList {
        match self {
            Self::Data | Self::Exist => WatchList::Data,
            Self::Child => WatchList::Children,
            Self::Persistent => WatchList::Persistent,
            Self::Recursive => WatchList::Recursive,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Watches(BTreeSet<(List, Path)>);

impl Watches {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A watch is left by an answer, not by the question.
    pub(crate) fn on_answer(&mut self, request: &Request, outcome: &Outcome) {
        let extended = request.extended_watch(outcome);
        self.0.extend(extended.map(|path| (List::Child, path)));
        let is_missing = outcome.error() == Some(ErrorCode::NoNode);
        let (list, path) = match request {
            Request::Exists { path, watch: true } if is_missing => (List::Exist, path),
            _ if !outcome.is_done() => return,
            Request::GetData { path, watch: true } | Request::Exists { path, watch: true } => {
                (List::Data, path)
            }
            Request::GetChildren { path, watch: true } => (List::Child, path),
            Request::AddWatch { path, recursive } => match recursive {
                true => (List::Recursive, path),
                false => (List::Persistent, path),
            },
            Request::RemoveWatches { path, which } => {
                let is_meant = |list: List| [list.name(), WatchList::Any].contains(which);
                return self.0.retain(|(list, it)| it != path || !is_meant(*list));
            }
            _ => return,
        };
        self.0.insert((list, Path::clone(path)));
    }

    /// One-time watches are used up.
    pub(crate) fn on_event(&mut self, kind: EventKind, path: &Path) {
        let used: &[List] = match kind {
            EventKind::Created | EventKind::DataChanged => &[List::Data, List::Exist],
            EventKind::ChildrenChanged => &[List::Child],
            EventKind::Deleted => &[List::Data, List::Exist, List::Child],
        };
        self.0
            .retain(|(list, it)| it != path || !used.contains(list));
    }

    /// What has to be asked for on a new connection, at most so many paths at a time.
    pub(crate) fn to_set_again(&self, since: i64, at_once: usize) -> Vec<Request> {
        let all: Vec<&(List, Path)> = self.0.iter().collect();
        let request = |chunk: &[&(List, Path)]| {
            let of = |wanted: List| {
                let chosen = chunk.iter().filter(|(list, _)| *list == wanted);
                chosen.map(|(_, path)| Path::clone(path)).collect()
            };
            Request::SetWatches {
                since,
                data: of(List::Data),
                exist: of(List::Exist),
                child: of(List::Child),
                persistent: of(List::Persistent),
                recursive: of(List::Recursive),
            }
        };
        all.chunks(at_once.max(1)).map(request).collect()
    }

    /// Some path that is watched, with what its watch is called.
    pub(crate) fn nth(&self, index: usize) -> Option<(WatchList, &Path)> {
        let (list, path) = self.0.iter().nth(index.checked_rem(self.0.len())?)?;
        Some((list.name(), path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exists(path: &str) -> Request {
        Request::Exists {
            path: path.into(),
            watch: true,
        }
    }

    fn refused(code: ErrorCode) -> Outcome {
        let code = code.code();
        Outcome::Refused { zxid: 1, code }
    }

    #[test]
    fn a_watch_for_a_missing_znode_waits_for_its_creation_and_is_used_up_by_it() {
        let mut watches = Watches::default();
        watches.on_answer(&exists("/a"), &refused(ErrorCode::NoNode));
        let again = watches.to_set_again(7, 10);
        assert!(
            matches!(&again[..], [Request::SetWatches { since: 7, exist, .. }] if **exist == [Path::from("/a")]),
            "{again:?}"
        );
        watches.on_event(EventKind::Created, &"/a".into());
        assert!(watches.is_empty());
    }

    #[test]
    fn an_answer_that_was_refused_leaves_no_watch() {
        let mut watches = Watches::default();
        watches.on_answer(&exists("/a"), &refused(ErrorCode::NoAuth));
        watches.on_answer(&exists("/a"), &Outcome::Unknown);
        assert!(watches.is_empty());
    }

    #[test]
    fn many_watches_are_set_again_in_pieces_and_none_is_forgotten() {
        let mut watches = Watches::default();
        for number in 0..7 {
            for list in [List::Data, List::Recursive] {
                watches.0.insert((list, format!("/{number}").into()));
            }
        }
        let again = watches.to_set_again(0, 4);
        assert_eq!(again.len(), 4);
        let count: usize = again
            .iter()
            .map(|request| match request {
                Request::SetWatches {
                    data, recursive, ..
                } => data.len() + recursive.len(),
                _ => 0,
            })
            .sum();
        assert_eq!(count, 14);
    }
}
