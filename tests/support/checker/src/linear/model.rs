//! The search's model: the naive [`Tree`], with the znodes of one group.
//!
//! The search is not to trust zxids and times, so they are all 0 here, and nothing that depends on them is
//! compared. Nor are ACLs: everybody may do everything.

use std::hash::{Hash, Hasher};

use quorate_protocol::{ErrorCode, Id, Stat};

use crate::history::{FinalZnode, Operation, Outcome, Reply, Rules};
use crate::tree::{Author, Tree, parent_of};

use super::groups::Groups;
use super::search::{Model, Next};

/// An operation, as the search tries it.
#[derive(Clone, Copy)]
pub(super) enum Step<'h> {
    Write(&'h Operation),
    Read {
        operation: &'h Operation,
        /// A sync has made it recent.
        behind_sync: bool,
    },
    /// A session ends. If that need not be, it does so only where it owns something.
    End {
        session: i64,
        must: bool,
    },
    /// A znode in the end; `None`: there is none.
    Final {
        path: &'h str,
        seen: Option<&'h FinalZnode>,
    },
}

impl<'h> Step<'h> {
    /// `None`: it is none of the history.
    pub(super) fn operation(&self) -> Option<&'h Operation> {
        match self {
            Self::Write(operation) | Self::Read { operation, .. } => Some(operation),
            Self::End { .. } | Self::Final { .. } => None,
        }
    }
}

/// The znodes of one group.
pub(super) struct Trees<'g, 'h> {
    groups: &'g Groups<'h>,
    group: &'h str,
    identities: [Id; 2],
}

impl<'g, 'h> Trees<'g, 'h> {
    pub(super) fn new(groups: &'g Groups<'h>, group: &'h str) -> Self {
        Self {
            groups,
            group,
            // An ACL may be for whoever has proved to be somebody.
            identities: [Id::superuser(), Id::digest(b"")],
        }
    }

    fn write(&self, tree: &mut Tree, operation: &Operation) -> Next {
        let author = Author {
            zxid: 0,
            time_ms: 0,
            session: operation.session,
            identities: &self.identities,
            rules: Rules {
                sasl_enabled: true,
                ..Rules::default()
            },
        };
        let result = tree.write(&author, &operation.request);
        tree.changes.clear();
        let is_done = match &result {
            Ok(Reply::Results(results)) => results.iter().all(|result| result.answer().is_ok()),
            result => result.is_ok(),
        };
        let is_so = match &operation.outcome {
            // It may have been done in any way.
            Outcome::Unknown => is_done,
            outcome => is_told(&result, outcome),
        };
        match is_so && is_done {
            true => Next::Changed,
            false => Next::same_if(is_so),
        }
    }
}

impl<'h> Model for Trees<'_, 'h> {
    type State = Tree;
    type Operation = Step<'h>;

    fn initial(&self) -> Tree {
        let mut tree = Tree::default();
        // Parents in other groups were there all along, or never matter.
        let parents = self.groups.paths(self.group).filter_map(parent_of);
        let others = parents.filter(|parent| self.groups.of_path(parent) != Some(self.group));
        for parent in others.filter(|parent| self.groups.is_settled(parent)) {
            tree.plant(parent);
        }
        tree
    }

    fn apply(&self, tree: &mut Tree, step: &Step<'h>) -> Next {
        match step {
            Step::Write(operation) => self.write(tree, operation),
            Step::End { session, must } => {
                if !must && tree.ephemerals_of(*session).next().is_none() {
                    return Next::Impossible;
                }
                tree.end_session(*session, 0);
                tree.changes.clear();
                // A change even if it owned nothing: what it has yet to create cannot come later.
                Next::Changed
            }
            Step::Read { operation, .. } => {
                let result = tree.read(operation.session, &operation.request);
                Next::same_if(is_told(&result, &operation.outcome))
            }
            Step::Final { path, seen } => Next::same_if(match (tree.znode(path), seen) {
                (None, None) => true,
                (Some(znode), Some(seen)) => {
                    znode.data == seen.data && are_alike(&znode.stat, &seen.stat)
                }
                _ => false,
            }),
        }
    }
}

/// But for zxids and times, and what has happened to the children.
fn are_alike(one: &Stat, other: &Stat) -> bool {
    (one.version, one.ephemeral_owner) == (other.version, other.ephemeral_owner)
}

/// Equal ones answer alike.
impl Hash for Tree {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (path, znode) in self.znodes() {
            let stat = znode.stat;
            let counts = (stat.version, stat.num_children, znode.created);
            (path, &znode.data, stat.ephemeral_owner, counts).hash(hasher);
        }
    }
}

/// Whether an answer says what came of it here.
fn is_told(result: &Result<Reply, ErrorCode>, outcome: &Outcome) -> bool {
    match (result, outcome) {
        (Ok(result), Outcome::Done { reply, .. }) => result.is_told_by(reply, are_alike),
        (Err(error), outcome) => outcome.error() == Some(*error),
        _ => false,
    }
}
