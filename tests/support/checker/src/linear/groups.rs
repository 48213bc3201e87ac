//! Partitions paths into groups that can be checked independently.
//!
//! A multi ties its paths together. A parent is tied to its children if they could observe its
//! creation or deletion, if it assigns their sequence numbers, or if its children were listed. A
//! parent that existed before any request for a child, and is never deleted, adds no other ties.

use std::collections::BTreeMap;

use crate::history::{CreateKind, Moment, Operation, Reply, Request};
use crate::tree::parent_of;

use super::model::Step;
use super::search::Candidate;

/// The requests for one path.
#[derive(Default)]
struct Seen {
    /// The earliest time by which the znode is known to have been created.
    created_by: Option<Moment>,
    may_be_created: bool,
    may_be_deleted: bool,
    is_temporary: bool,
    is_reaped: bool,
    /// The time of the first request for a child.
    children_from: Option<Moment>,
    /// The znode assigns sequence numbers, or its children were listed or could block a delete.
    is_counted: bool,
    /// The znode may have sequential children whose paths no client received.
    has_unknown_numbers: bool,
}

/// The groups of paths, each identified by its first path.
pub(super) struct Groups<'h> {
    paths: BTreeMap<&'h str, Seen>,
    group_of: BTreeMap<&'h str, &'h str>,
    members: BTreeMap<&'h str, Vec<&'h str>>,
}

impl<'h> Groups<'h> {
    pub(super) fn of(candidates: &[Candidate<Step<'h>>]) -> Self {
        let mut groups = Self {
            paths: [("/", Seen::default())].into(),
            group_of: BTreeMap::new(),
            members: BTreeMap::new(),
        };
        let mut ties = Ties::default();
        for candidate in candidates {
            let Some(operation) = candidate.operation.operation() else {
                continue;
            };
            groups.see(candidate.interval.call, operation);
            for pair in operation.request.parts().windows(2) {
                ties.tie(target_of(&pair[0]), target_of(&pair[1]));
            }
        }
        for (path, seen) in &groups.paths {
            let Some((parent, above)) =
                parent_of(path).and_then(|it| groups.paths.get_key_value(it))
            else {
                continue;
            };
            let may_be_created = seen.may_be_created || above.has_unknown_numbers;
            if may_be_created && (above.is_counted || !groups.is_settled(parent)) {
                ties.tie(path, parent);
            }
        }
        for path in groups.paths.keys() {
            let group = ties.first(path);
            groups.group_of.insert(path, group);
            groups.members.entry(group).or_default().push(path);
        }
        groups
    }

    /// The group that a request concerns.
    pub(super) fn of_request(&self, request: &Request) -> Option<&'h str> {
        self.of_path(target_of(request.parts().first()?))
    }

    pub(super) fn of_path(&self, path: &str) -> Option<&'h str> {
        self.group_of.get(path).copied()
    }

    /// Returns true if a znode existed before any request for a child and is never deleted.
    pub(super) fn is_settled(&self, path: &str) -> bool {
        let Some(seen) = self.paths.get(path) else {
            return false;
        };
        let is_early = seen
            .created_by
            .is_some_and(|created| seen.children_from.is_none_or(|children| created < children));
        path == "/" || is_early && !seen.may_be_deleted && !seen.is_temporary && !seen.is_reaped
    }

    /// The groups that depend on whether there is a znode at `path`.
    pub(super) fn that_see(&self, path: &str) -> impl Iterator<Item = &'h str> {
        let parent = parent_of(path).filter(|parent| {
            let is_counted = self.paths.get(parent).is_some_and(|seen| seen.is_counted);
            is_counted || !self.is_settled(parent)
        });
        let groups = [Some(path), parent].map(|path| self.of_path(path?));
        groups.into_iter().flatten()
    }

    /// Returns true if the server may delete a znode of the group at an unknown time (container or
    /// TTL).
    pub(super) fn is_reaped(&self, group: &str) -> bool {
        self.members[group]
            .iter()
            .any(|path| self.paths[path].is_reaped)
    }

    /// Returns the paths of a group, except the root.
    pub(super) fn paths(&self, group: &str) -> impl Iterator<Item = &'h str> {
        let members = self.members[group].iter().copied();
        members.filter(|path| *path != "/")
    }

    /// Returns a name for the group, for messages.
    pub(super) fn name(&self, group: &str) -> String {
        let paths: Vec<&str> = self.paths(group).collect();
        match paths[..] {
            [] => "/".to_owned(),
            [path] => path.to_owned(),
            [first, ..] => format!("{first} and {} other paths", paths.len() - 1),
        }
    }

    fn see(&mut self, call: Moment, operation: &'h Operation) {
        for (part, answer) in operation.answers() {
            let target = target_of(part);
            let seen = self.paths.entry(target).or_default();
            // A delete, refused or not, depends on whether there are children.
            seen.may_be_deleted |= matches!(part, Request::Delete { .. });
            seen.is_counted |= matches!(part, Request::Delete { .. } | Request::GetChildren { .. });
            let mut child = Some(target);
            if let Request::Create { kind, .. } = part {
                let is_refused = matches!(answer, Some(Err(_)));
                if kind.is_sequential() {
                    let created = answer.and_then(Result::ok).and_then(Reply::created);
                    child = created.map(|path| &**path);
                    seen.is_counted = true;
                    seen.note_use(call);
                    // The path of an unanswered sequential create is unknown, so the parent
                    // represents it.
                    seen.has_unknown_numbers |= child.is_none() && !is_refused;
                    seen.is_temporary |= kind.is_ephemeral();
                    seen.is_reaped |= matches!(kind, CreateKind::TtlSequential { .. });
                }
                if let Some(child) = child {
                    let seen = self.paths.entry(child).or_default();
                    // Includes rejected creates, whose result also depends on whether the parent
                    // exists.
                    seen.may_be_created = true;
                    if !is_refused {
                        seen.note_create(*kind, operation.returned);
                    }
                }
            }
            // A request for a path may observe its parent in any state.
            if let Some(parent) = child.and_then(parent_of) {
                self.paths.entry(parent).or_default().note_use(call);
            }
        }
    }
}

impl Seen {
    fn note_create(&mut self, kind: CreateKind, back: Option<Moment>) {
        self.is_temporary |= kind.is_ephemeral();
        self.is_reaped |= matches!(
            kind,
            CreateKind::Container | CreateKind::Ttl { .. } | CreateKind::TtlSequential { .. }
        );
        self.created_by = self.created_by.into_iter().chain(back).min();
    }

    fn note_use(&mut self, call: Moment) {
        self.children_from = Some(self.children_from.unwrap_or(call).min(call));
    }
}

/// Returns the path that determines a request's group: the parent's for a sequential create.
fn target_of(request: &Request) -> &str {
    let path = request.path().map_or("", |path| path);
    match request {
        Request::Create { kind, .. } if kind.is_sequential() => parent_of(path).unwrap_or_default(),
        _ => path,
    }
}

/// A union-find structure over paths. Each path except the first of its set maps to an earlier one.
#[derive(Default)]
struct Ties<'h>(BTreeMap<&'h str, &'h str>);

impl<'h> Ties<'h> {
    fn first(&self, mut path: &'h str) -> &'h str {
        while let Some(before) = self.0.get(path) {
            path = before;
        }
        path
    }

    fn tie(&mut self, one: &'h str, other: &'h str) {
        let (one, other) = (self.first(one), self.first(other));
        if one != other {
            self.0.insert(one.max(other), one.min(other));
        }
    }
}
