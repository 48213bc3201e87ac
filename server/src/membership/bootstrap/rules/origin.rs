//! Where an ensemble's first data come from, and whether a server's own source is contained in them.

use serde::{Deserialize, Serialize};

/// A position in a source's log: etcd's term and index, or ZooKeeper's epoch and zxid.
pub(crate) type Position = (u64, u64);

/// The kind of data that an ensemble begins with.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) enum Kind {
    #[default]
    Empty,
    ZooKeeper,
    Etcd,
    /// A restored backup. Several servers may have restored the same one.
    Backup,
    /// A directory that one command has made, such as `quorate recover` or `quorate import`.
    Directory,
}

impl Kind {
    /// Returns true if an operator has chosen the data explicitly.
    pub(crate) fn is_by_command(self) -> bool {
        matches!(self, Self::Backup | Self::Directory)
    }
}

/// A revision of etcd's key space, and a digest of the keys at that revision. Both are 0 for other sources.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Contents {
    pub(crate) revision: i64,
    pub(crate) digest: u64,
}

/// The identity and position of an ensemble's first data.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Origin {
    pub(crate) kind: Kind,
    /// etcd's cluster ID, a backup's digest, or a directory's ensemble id. ZooKeeper has none.
    pub(crate) id: u64,
    pub(crate) last: Position,
    pub(crate) contents: Contents,
}

/// Data that one server could found an ensemble with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) origin: Origin,
    /// The last position that is known to be committed, and the contents there. Later entries may have failed.
    pub(crate) committed: (Position, Contents),
    /// How many voters the source's own cluster had, or 1 if that is unknown.
    pub(crate) voters: usize,
}

/// Why a server must not give up its source for an ensemble's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// The source is another cluster's or another backup.
    Foreign,
    /// The source has committed writes that the ensemble did not begin with.
    Newer,
    /// Both are from one cluster, and disagree about its history.
    Diverged,
    /// The backup was restored here although this server had already joined the ensemble.
    RestoredAgain,
}

impl Source {
    /// A source that has no log, and so no uncommitted entries.
    pub(crate) fn complete(kind: Kind, id: u64, voters: usize) -> Self {
        Self {
            origin: Origin {
                kind,
                id,
                ..Origin::default()
            },
            committed: Default::default(),
            voters,
        }
    }

    /// Returns `None` if everything that this source has committed is in `origin`.
    pub(crate) fn conflict_with(&self, origin: &Origin) -> Option<Conflict> {
        let (own, (position, contents)) = (self.origin, self.committed);
        let theirs = origin.contents;
        if (own.kind, own.id) != (origin.kind, origin.id) {
            Some(Conflict::Foreign)
        } else if position > origin.last || contents.revision > theirs.revision {
            Some(Conflict::Newer)
        } else if own.last == origin.last && own.contents != theirs
            || contents.revision == theirs.revision && contents != theirs
        {
            Some(Conflict::Diverged)
        } else {
            None
        }
    }

    /// Like [`Source::conflict_with`], for an ensemble that is running. `is_seat_taken`: another directory of this server has
    /// been a member.
    ///
    /// An ensemble that was migrated by an earlier release, or recovered since, has no record of the migration. Then
    /// `has_inherited` decides, which its members derive from their data.
    pub(crate) fn conflict_on_entry(
        &self,
        origin: Option<Origin>,
        has_inherited: bool,
        is_seat_taken: bool,
    ) -> Option<Conflict> {
        let kind = self.origin.kind;
        let recorded = origin.filter(|it| kind.is_by_command() || !it.kind.is_by_command());
        let conflict = match recorded {
            Some(origin) => self.conflict_with(&origin),
            None => (!has_inherited).then_some(Conflict::Foreign),
        };
        conflict.or((kind.is_by_command() && is_seat_taken).then_some(Conflict::RestoredAgain))
    }
}
