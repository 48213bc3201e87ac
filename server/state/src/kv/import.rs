//! Taking over the keys of an etcd, with their revisions and leases.
//!
//! From [`Step::Begin`] to [`Step::Finish`] the store is no client's, and no lease ends. So nobody sees a part of it, and
//! an import that was given up is begun again.

use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

use super::versions::{VERSION_BYTES, Versions};
use super::{Done, Error, Pair, REVISION_MAX, Store, TTL_MAX, TTL_MIN};
use crate::command::ImportCompaction;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Drawn by whoever imports. Only the last to have begun may go on.
    pub id: u64,
    pub step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The keys that follow are those of this revision.
    Begin {
        revision: i64,
    },
    Keys(Vec<Pair>),
    /// What has happened since, in order. A deletion has the version 0.
    Events(Vec<Pair>),
    /// Ids, and times to live.
    Leases(Vec<(i64, i64)>),
    /// The store is at this revision at least, and clients are served. A negative one is a [compaction](Step::compaction).
    Finish {
        revision: i64,
    },
}

impl Step {
    /// Compacts the imported history before `revision`, and continues the import.
    pub fn compaction(revision: i64) -> Self {
        // This enum is released, so it cannot gain a variant.
        Self::Finish {
            revision: -revision.clamp(1, REVISION_MAX),
        }
    }

    /// The revision of a [compaction](Step::compaction).
    pub fn compacts_to(&self) -> Option<i64> {
        match self {
            Self::Finish { revision } if *revision < 0 => Some(revision.saturating_neg()),
            _ => None,
        }
    }

    pub(super) fn bytes_put(&self) -> u64 {
        match self {
            Self::Keys(pairs) | Self::Events(pairs) => {
                let bytes = pairs
                    .iter()
                    .map(|pair| (pair.key.len() + pair.value.len()) as u64 + VERSION_BYTES);
                bytes.sum()
            }
            _ => 0,
        }
    }
}

impl Store {
    /// Checks that the import `id` is the one in progress.
    ///
    /// # Errors
    ///
    /// [`Error::ImportReplaced`].
    pub fn check_import(&self, id: u64) -> Result<(), Error> {
        match self.settings.import == Some(id) {
            true => Ok(()),
            false => Err(Error::ImportReplaced),
        }
    }

    pub(super) fn import(
        &mut self,
        zxid: Zxid,
        Import { id, step }: Import,
    ) -> Result<Done, Error> {
        let is_sound = |revision| (1..=REVISION_MAX).contains(&revision);
        let fits =
            |pair: &Pair| is_sound(pair.mod_revision) && (0..=REVISION_MAX).contains(&pair.version);
        let (now, first_event) = (self.revision(), self.compacted());
        match step {
            Step::Begin { .. } if !self.is_importing() && (now > 1 || !self.leases.is_empty()) => {
                Err(Error::NotEmpty)
            }
            Step::Begin { revision } if is_sound(revision) => {
                let settings = self.change_settings(|settings| {
                    (settings.import, settings.is_full) = (Some(id), false);
                    settings.clone()
                });
                *self = Self::new(settings);
                self.versions = Versions::after(revision);
                Ok(Done::Imported)
            }
            _ if self.settings.import != Some(id) => Err(Error::ImportReplaced),
            Step::Keys(pairs) => {
                let is_new =
                    |pair: &Pair| pair.version > 0 && self.versions.get(&pair.key).is_none();
                let is_old = |pair: &Pair| pair.mod_revision <= now && now < first_event;
                if !pairs.is_sorted_by(|one, next| one.key < next.key)
                    || !pairs
                        .iter()
                        .all(|pair| fits(pair) && is_new(pair) && is_old(pair))
                {
                    return Err(Error::ImportOutOfOrder);
                }
                for pair in &pairs {
                    self.follow_lease(zxid, pair);
                    self.versions.copy_key(pair);
                }
                Ok(Done::Nothing)
            }
            Step::Events(pairs) => {
                if !pairs.is_sorted_by_key(|pair| pair.mod_revision)
                    || !pairs
                        .iter()
                        .all(|pair| fits(pair) && pair.mod_revision >= now.max(first_event))
                {
                    return Err(Error::ImportOutOfOrder);
                }
                for pair in &pairs {
                    self.follow_lease(zxid, pair);
                    self.versions.copy_event(pair);
                }
                Ok(Done::Nothing)
            }
            Step::Leases(leases) => {
                for (id, ttl_s) in leases.into_iter().filter(|(id, _)| *id != 0) {
                    self.renew(zxid, id, ttl_s.clamp(TTL_MIN, TTL_MAX));
                }
                Ok(Done::Nothing)
            }
            Step::Finish { revision } if is_sound(revision) => {
                self.versions.counters.revision = revision.max(now).max(first_event);
                for (id, lease) in self.leases.clone() {
                    self.renew(zxid, id, lease.ttl_s);
                }
                self.change_settings(|settings| settings.import = None);
                Ok(Done::Imported)
            }
            Step::Begin { .. } | Step::Finish { .. } => Err(Error::ImportOutOfOrder),
        }
    }

    pub(super) fn compact_import(&mut self, compaction: &ImportCompaction) -> Result<Done, Error> {
        self.auth().check_root(&compaction.caller)?;
        self.check_import(compaction.import_id)?;
        let revision = i64::try_from(compaction.revision).unwrap_or(i64::MAX);
        match self.versions.compact(revision.min(self.revision())) {
            Ok(()) | Err(Error::Compacted) => Ok(Done::Nothing),
            Err(error) => Err(error),
        }
    }

    /// A lease that is never told of has ended in etcd, and ends here as soon as it can.
    fn follow_lease(&mut self, zxid: Zxid, pair: &Pair) {
        let lease = if pair.version > 0 { pair.lease } else { 0 };
        if lease != 0 && !self.leases.contains_key(&lease) {
            self.renew(zxid, lease, TTL_MIN);
        }
        let before = self.versions.get(&pair.key).map_or(0, |old| old.lease);
        self.move_key(&pair.key, before, lease);
    }
}
