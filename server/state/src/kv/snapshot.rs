//! The store as bytes: a header with all that is small, then the versions in the order in which they were made.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Write};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

use super::partial::Prefix;
use super::versions::{BeforeCompaction, Counters, Version};
use super::{Auth, Error, History, Keys, Lease, Pair, Settings, Store, sizes};
use crate::pages::Pages;
use crate::partial::Allowance;
use crate::snapshot::{RecordReader, RecordWriter, SnapshotError};

/// An immutable view of a store.
#[derive(Clone, Debug)]
pub struct View {
    header: Header,
    slots: Pages<Option<Version>>,
    before_compaction: Option<BeforeCompaction>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Header {
    counters: Counters,
    settings: Arc<Settings>,
    leases: BTreeMap<i64, Lease>,
    /// So many of the last versions are events.
    events: usize,
    written_at: Zxid,
}

impl Store {
    /// It costs a reference count per page of versions, and a copy of the leases.
    pub fn view(&self) -> View {
        View {
            header: Header {
                counters: self.versions.counters,
                settings: Arc::clone(&self.settings),
                leases: self.leases.clone(),
                events: self.versions.event_count(),
                written_at: self.written_at,
            },
            slots: self.versions.slots.clone(),
            before_compaction: self.versions.before_compaction,
        }
    }

    /// Returns a copy of the store that was written to a snapshot and loaded again.
    pub(super) fn reloaded(&self) -> Result<Self, SnapshotError> {
        let mut stored = Vec::new();
        let mut out = RecordWriter::new(&mut stored);
        self.view().write(&mut out)?;
        out.flush()?;
        drop(out);
        let mut stored = stored.as_slice();
        let mut records = RecordReader::new(BufReader::new(&mut stored));
        Self::load_filtered(&mut records, None, &mut Allowance(u64::MAX))
    }

    pub(crate) fn load_filtered(
        records: &mut RecordReader<'_>,
        mut prefix: Option<&mut Prefix>,
        allowance: &mut Allowance,
    ) -> Result<Self, SnapshotError> {
        let (header, versions) = <(Header, u64)>::deserialize(&mut *records)?;
        let mut store = Self::new(Arc::unwrap_or_clone(header.settings));
        store.written_at = header.written_at;
        for (id, lease) in header.leases {
            store.set_lease(id, Some(lease));
        }
        for _ in 0..versions {
            let mut version = Version::deserialize(&mut *records)?;
            if let Some(prefix) = prefix.as_mut().filter(|_| version.has_whole_key()) {
                prefix.reduce_version(&mut version);
            }
            allowance.take(version.bytes())?;
            if !store.versions.restore(version) {
                return Err(SnapshotError::Contradiction(
                    "a key's versions are out of order",
                ));
            }
        }
        if !store
            .versions
            .restore_counters(header.counters, header.events)
        {
            return Err(SnapshotError::Contradiction(
                "the revision does not match the keys",
            ));
        }
        let all = store
            .versions
            .at(&Keys::with_prefix([].as_slice().into()), i64::MAX);
        let leased = all
            .map(|version| version())
            .filter(|version| version.lease != 0);
        for version in leased {
            if !store.leases.contains_key(&version.lease) {
                return Err(SnapshotError::Contradiction(
                    "a key refers to a lease that does not exist",
                ));
            }
            let keys = store.lease_keys.entry(version.lease).or_default();
            keys.insert(Bytes::copy_from_slice(version.key()));
            store.leased_bytes += sizes::leased_bytes(version.key());
        }
        Ok(store)
    }
}

impl View {
    /// As [`Store::revision`].
    pub fn revision(&self) -> i64 {
        self.header.counters.revision
    }

    /// As [`Store::compacted`].
    pub fn compacted(&self) -> i64 {
        self.header.counters.compacted
    }

    /// As [`Store::leases`].
    pub fn leases(&self) -> &BTreeMap<i64, Lease> {
        &self.header.leases
    }

    /// As [`Store::auth`].
    pub fn auth(&self) -> &Auth {
        &self.header.settings.auth
    }

    /// As [`Store::is_full`].
    pub fn is_full(&self) -> bool {
        self.header.settings.is_full
    }

    /// Returns all versions that a read or a watch can reach, oldest first. A deletion has the version 0.
    ///
    /// The result does not depend on how far the store has swept. Keys and values share their memory with the store.
    pub fn versions(&self) -> impl ExactSizeIterator<Item = Pair> {
        let history = self.history();
        (0..history.len()).map(move |index| {
            let version = history.version(index);
            version.expect("the index is below the length").pair()
        })
    }

    /// Returns the same versions as [`View::versions`], for random access. This visits and sorts them.
    pub fn history(&self) -> History {
        History::new(&self.slots, self.compacted())
    }

    pub(crate) fn write(&self, out: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
        let mut versions = Vec::with_capacity(self.slots.iter().flatten().count());
        versions.extend(self.slots.iter().flatten());
        versions.sort_unstable_by_key(|version| (version.mod_revision, version.position));
        rmp_serde::encode::write(out, &(&self.header, versions.len() as u64))?;
        for version in versions {
            rmp_serde::encode::write(out, version)?;
        }
        Ok(())
    }

    /// A hash of all that can be read up to a revision: the same on all servers with the same compacted revision,
    /// however far they have swept. It looks at all versions.
    ///
    /// # Errors
    ///
    /// The revision cannot be read.
    pub fn hash_up_to(&self, revision: i64) -> Result<u64, Error> {
        let counters = self.header.counters;
        if revision > counters.revision {
            return Err(Error::FutureRevision);
        }
        if revision < counters.compacted {
            return Err(Error::Compacted);
        }
        Ok(self.hash_between(counters.compacted, revision))
    }

    /// Returns what [`Self::hash_up_to`] the compacted revision was before the last compaction, and the compacted revision
    /// of that time. `None` if the store was loaded after that compaction.
    pub fn hash_before_compaction(&self) -> Option<(u64, i64)> {
        let BeforeCompaction { compacted, freed } = self.before_compaction?;
        let kept = self.hash_between(compacted, self.header.counters.compacted);
        Some((kept.wrapping_add(freed), compacted))
    }

    fn hash_between(&self, compacted: i64, revision: i64) -> u64 {
        let is_old = |version: &&Version| version.mod_revision <= compacted;
        let old = self.slots.iter().flatten().filter(is_old);
        let replaced: BTreeSet<u32> = old.filter_map(|version| version.previous).collect();
        let readable = self.slots.iter().zip(0..).filter_map(|(version, slot)| {
            let version = version.as_ref()?;
            let is_gone = replaced.contains(&slot) || is_old(&version) && !version.is_live();
            (version.mod_revision <= revision && !is_gone).then(|| version.fingerprint())
        });
        readable.fold(0, u64::wrapping_add)
    }
}
