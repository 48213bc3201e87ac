//! The model for the search: the naive [`Tree`], restricted to the znodes of one group.
//!
//! The search must not trust zxids or timestamps, so they are all 0 here and nothing that depends
//! on them is compared. ACLs are not checked either: every operation is permitted.

use std::hash::{Hash, Hasher};

use quorate_protocol::{ErrorCode, Id, Stat};

use crate::history::{FinalZnode, Operation, Outcome, Reply, Rules};
use crate::tree::{Author, Tree, parent_of};

use super::groups::Groups;
use super::search::{Model, Next};

/// An operation that the search can apply to the model.
#[derive(Clone, Copy)]
pub(super) enum Step<'h> {
    Write(&'h Operation),
    Read {
        operation: &'h Operation,
        /// The read must be fresh because of a preceding sync.
        behind_sync: bool,
    },
    /// The end of a session. Unless `must` is set, it is tried only where the session owns
    /// ephemerals.
    End {
        session: i64,
        must: bool,
    },
    /// The final state of a znode; `seen` is `None` if it does not exist.
    Final {
        path: &'h str,
        seen: Option<&'h FinalZnode>,
    },
}

impl<'h> Step<'h> {
    /// Returns the recorded operation, or `None` for a synthetic step.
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
            // An `auth` ACL requires an authenticated identity.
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
            // Without a response, any successful result matches.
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
        // Parents in other groups either existed throughout or do not matter.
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
                // Counts as a change even without ephemerals: the session's pending creates cannot
                // follow it.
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

/// Compares stats, ignoring zxids, timestamps and changes to children.
fn are_alike(one: &Stat, other: &Stat) -> bool {
    (one.version, one.ephemeral_owner) == (other.version, other.ephemeral_owner)
}

/// Hashes the fields that determine the model's responses.
impl Hash for Tree {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (path, znode) in self.znodes() {
            let stat = znode.stat;
            let counts = (stat.version, stat.num_children, znode.created);
            (path, &znode.data, stat.ephemeral_owner, counts).hash(hasher);
        }
    }
}

/// Returns true if the recorded outcome matches the model's result.
fn is_told(result: &Result<Reply, ErrorCode>, outcome: &Outcome) -> bool {
    match (result, outcome) {
        (Ok(result), Outcome::Done { reply, .. }) => result.is_told_by(reply, are_alike),
        (Err(error), outcome) => outcome.error() == Some(*error),
        _ => false,
    }
}
