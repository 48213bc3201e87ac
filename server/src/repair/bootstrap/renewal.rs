//! Creates a new single-server ensemble from the contents of a data directory.
//!
//! This is for operators who have permanently lost a quorum or have only one backup. All entries go
//! into the new history, committed or not, because clients may have seen them acknowledged.
//! Sessions and leases continue, unless the caller has [ended](RecoveredData::end_sessions) them. Anything
//! that could mix the two histories is not carried over: the ensemble's id, its other members, and
//! its zxids.

mod export;
mod holdings;
mod recovered;
mod successor;

use std::path::PathBuf;

use quorate_protocol::Zxid;
use quorate_state::State;

pub use self::holdings::{End, Holdings, StoreSummary};
pub use self::recovered::RecoveredData;
use self::successor::Successor;
use super::used_zxids::first_unused;
use crate::config::Member;
use crate::membership::bootstrap::rules::origin;
use crate::raft::types::Membership;
use crate::repair::bootstrap::ledger::LedgerDir;
use crate::repair::offline::contents::Unreadable;
use crate::storage::data_dir::Continued;
use crate::storage::log::LogOptions;
use crate::storage::{DataDir, Identity, SetAside, StorageError};
use crate::system::clock::Clock;
use crate::system::random::Randomness;

/// The placeholder identity for a state that no Quorate server has written.
const NO_SERVER: Identity = Identity {
    cluster: 0,
    server: 1,
    incarnation: 0,
};

/// Why no new ensemble was created. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error(
        "{data_dir} is not a server's data directory, so there is no data to recover: specify a \
         server's dataDir, or a backup of one"
    )]
    Nobodys { data_dir: PathBuf },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// Options for the new ensemble.
#[derive(Clone, Debug)]
pub struct Terms<'a> {
    pub clock: &'a dyn Clock,
    pub randomness: &'a dyn Randomness,
    pub log: LogOptions,
    /// The id of the new ensemble's server; `None` for the server that owns the data.
    pub server: Option<u8>,
    /// That server's `server.N` line, in case the data does not include it.
    pub member: Option<&'a Member>,
    /// Whether to continue if the log is damaged, dropping the entries after the damage.
    pub past_damage: bool,
}

/// A new ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The ensemble's only server.
    pub identity: Identity,
    /// Higher than any zxid that clients have seen.
    pub first_zxid: Zxid,
    /// The directories that the old files were moved to.
    pub aside: SetAside,
}

/// Creates a new ensemble from the contents of a directory, with its server as the only member. The
/// old files are moved aside. A crash leaves either the old files or the new ones, complete.
///
/// # Errors
///
/// [`RenewError`].
pub fn renew(data_dir: &mut DataDir, terms: &Terms<'_>) -> Result<Renewed, RenewError> {
    RecoveredData::of(data_dir)?.renew(data_dir, terms)
}

impl RecoveredData {
    /// Creates the new ensemble in the directories that this data was read from.
    ///
    /// # Errors
    ///
    /// [`RenewError`].
    pub fn renew(self, data_dir: &mut DataDir, terms: &Terms<'_>) -> Result<Renewed, RenewError> {
        self.refuse_damage(terms)?;
        let old = data_dir.identity().unwrap_or(self.identity);
        // Moving files needs an identity, which distinguishes an interrupted move from data loss.
        data_dir.adopt(old)?;
        let wall_ms = terms.clock.wall_ms();
        let origin = data_dir.origin().and_then(origin::Origin::from_stored);
        let continued = data_dir.continued().with_origin(origin);
        let zxid_min = unused_in(data_dir, terms).max(self.first_above_exports(wall_ms));
        let successor = Successor::new(
            self.state,
            &self.members,
            old,
            continued,
            wall_ms,
            zxid_min,
            terms,
        )
        .with_new_revisions(wall_ms, terms);
        let (identity, first_zxid) = (successor.identity, successor.first_zxid);
        let aside = data_dir.replace(wall_ms, |next| successor.begin(next, terms).map(drop))?;
        if data_dir.why_unusable()?.is_some() {
            data_dir.mark_usable()?;
        }
        Ok(Renewed {
            identity,
            first_zxid,
            aside,
        })
    }

    /// Creates the new ensemble in other, empty directories. `continued` records where this data
    /// came from, and the data has all writes until `copied_ms`. Returns the new identity and the
    /// first zxid.
    ///
    /// # Errors
    ///
    /// [`RenewError`].
    pub(crate) fn begin_in(
        self,
        data_dir: &mut DataDir,
        continued: Continued,
        copied_ms: i64,
        zxid_min: Zxid,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), RenewError> {
        self.refuse_damage(terms)?;
        let zxid_min = zxid_min.max(unused_in(data_dir, terms));
        let zxid_min = zxid_min.max(self.first_above_exports(terms.clock.wall_ms()));
        let (state, members) = (self.state, &self.members);
        let successor = Successor::new(
            state,
            members,
            self.identity,
            continued,
            copied_ms,
            zxid_min,
            terms,
        )
        .with_new_revisions(copied_ms, terms);
        Ok(successor.begin(data_dir, terms)?)
    }

    /// Like [`RecoveredData::begin_in`], for data that has every write: the key-value store keeps its
    /// revisions and history.
    pub(crate) fn move_to(
        self,
        data_dir: &mut DataDir,
        terms: &Terms<'_>,
    ) -> Result<(Identity, Zxid), StorageError> {
        let (continued, wall_ms) = (Continued::default(), terms.clock.wall_ms());
        let (state, members) = (self.state, &self.members);
        let successor = Successor::new(
            state,
            members,
            self.identity,
            continued,
            wall_ms,
            unused_in(data_dir, terms),
            terms,
        );
        successor.begin(data_dir, terms)
    }

    fn refuse_damage(&self, terms: &Terms<'_>) -> Result<(), RenewError> {
        match &self.damage {
            Some(damage) if !terms.past_damage => Err(damage.clone().into()),
            _ => Ok(()),
        }
    }
}

/// Creates a single-server ensemble from an external state, in empty directories. Returns its
/// identity and first zxid.
///
/// # Errors
///
/// [`StorageError`]: the directory holds data, or cannot be written.
pub(crate) fn begin_with(
    state: State,
    data_dir: &mut DataDir,
    terms: &Terms<'_>,
) -> Result<(Identity, Zxid), StorageError> {
    LedgerDir::of(data_dir).refuse_accepted()?;
    let (members, wall_ms) = (Membership::default(), terms.clock.wall_ms());
    let continued = Continued::default();
    let successor = Successor::new(
        state,
        &members,
        NO_SERVER,
        continued,
        wall_ms,
        unused_in(data_dir, terms),
        terms,
    )
    .with_new_revisions(wall_ms, terms);
    successor.begin(data_dir, terms)
}

fn unused_in(data_dir: &DataDir, terms: &Terms<'_>) -> Zxid {
    let (_, data, log) = data_dir.places();
    first_unused(data, log, terms.clock.wall_ms())
}

#[cfg(test)]
mod tests;
