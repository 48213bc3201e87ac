//! The records of a snapshot's buckets. Versions and leases are encoded only when their page is written.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::encoded_len_varint;
use quorate_state::kv::{History, VersionRef, View};

use crate::bolt::Bucket;
use crate::database::Revision;
use crate::proto::{KeyValue, Lease};

pub(super) enum Records {
    Encoded(Vec<(Vec<u8>, Vec<u8>)>),
    /// IDs and times to live.
    Leases(Vec<(i64, i64)>),
    Versions {
        history: History,
        /// The indexes and revisions of the empty records between the versions.
        marks: Vec<(usize, i64)>,
    },
}

enum Record<'a> {
    Encoded(&'a [u8], &'a [u8]),
    Lease(Lease),
    Version(VersionRef<'a>),
    Mark(i64),
}

pub(super) fn revision_key(main: i64) -> Vec<u8> {
    let revision = Revision {
        main,
        ..Revision::default()
    };
    revision.encode()
}

impl Records {
    pub(super) fn sorted(records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Self {
        let mut records = Vec::from_iter(records);
        records.sort_unstable();
        Self::Encoded(records)
    }

    pub(super) fn leases(view: &View) -> Self {
        let mut leases = Vec::from_iter(view.leases().iter().map(|(id, it)| (*id, it.ttl_s)));
        leases.sort_unstable_by_key(|(id, _)| id.to_be_bytes());
        Self::Leases(leases)
    }

    /// etcd takes its revision from the last record or the compaction. An import can have skipped revisions, so the last one
    /// of each such gap gets an empty record, which no client can see.
    pub(super) fn versions(view: &View) -> Self {
        let (history, mut marks, mut last) = (view.history(), Vec::new(), 0);
        for index in 0..=history.len() {
            let next = history.get(index);
            let next = next.map_or(view.revision() + 1, |version| version.mod_revision);
            if next - 1 > last.max(view.compacted()).max(1) {
                marks.push((index + marks.len(), next - 1));
            }
            last = next;
        }
        Self::Versions { history, marks }
    }

    fn get(&self, index: usize) -> Record<'_> {
        match self {
            Self::Encoded(records) => Record::Encoded(&records[index].0, &records[index].1),
            Self::Leases(leases) => {
                let (id, ttl_s) = leases[index];
                Record::Lease(Lease { id, ttl_s })
            }
            Self::Versions { history, marks } => {
                match marks.binary_search_by_key(&index, |(index, _)| *index) {
                    Ok(mark) => Record::Mark(marks[mark].1),
                    Err(marks_before) => {
                        let version = history.get(index - marks_before);
                        Record::Version(version.expect("the index is below the count"))
                    }
                }
            }
        }
    }
}

impl Bucket for Records {
    fn count(&self) -> usize {
        match self {
            Self::Encoded(records) => records.len(),
            Self::Leases(leases) => leases.len(),
            Self::Versions { history, marks } => history.len() + marks.len(),
        }
    }

    fn key(&self, index: usize) -> Vec<u8> {
        match self.get(index) {
            Record::Encoded(key, _) => key.to_vec(),
            Record::Lease(lease) => lease.id.to_be_bytes().into(),
            Record::Version(version) => Revision {
                main: version.mod_revision,
                sub: version.position.into(),
                is_deletion: version.version == 0,
            }
            .encode(),
            Record::Mark(revision) => revision_key(revision),
        }
    }

    fn value_bytes(&self, index: usize) -> usize {
        // A tag of one byte, a length and the bytes, unless they are empty.
        let field_bytes = |bytes: &[u8]| match bytes.len() {
            0 => 0,
            length => 1 + encoded_len_varint(length as u64) + length,
        };
        match self.get(index) {
            Record::Encoded(_, value) => value.len(),
            Record::Lease(lease) => lease.encoded_len(),
            Record::Version(it) => {
                numbers_of(it).encoded_len() + field_bytes(it.key) + field_bytes(it.value)
            }
            Record::Mark(_) => 0,
        }
    }

    fn write_value(&self, index: usize, out: &mut Vec<u8>) {
        match self.get(index) {
            Record::Encoded(_, value) => out.extend(value),
            Record::Lease(lease) => lease.encode(out).expect("a vector can grow"),
            Record::Version(version) => {
                let whole = KeyValue {
                    key: Bytes::copy_from_slice(version.key),
                    value: Bytes::copy_from_slice(version.value),
                    ..numbers_of(version)
                };
                whole.encode(out).expect("a vector can grow");
            }
            Record::Mark(_) => {}
        }
    }
}

/// A version without its key and value.
fn numbers_of(version: VersionRef<'_>) -> KeyValue {
    KeyValue {
        create_revision: version.create_revision,
        mod_revision: if version.version > 0 {
            version.mod_revision
        } else {
            0
        },
        version: version.version,
        lease: version.lease,
        ..KeyValue::default()
    }
}
