//! Data directories of a stopped ZooKeeper ensemble or etcd cluster, in their real formats.
//!
//! Neither program runs in the simulation. [`Source`] draws logs that their replication protocols can leave behind, and writes
//! them as files that the server's own readers load.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use bytes::BytesMut;
use quorate_etcd_files::Snapshot;
use quorate_protocol::jute;
use quorate_state::{State, kv};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

/// The program that has written a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    ZooKeeper,
    Etcd,
}

/// A write that creates one znode or key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    /// The leader that proposed it: 1 or 2, or a later one after [`Source::resume`].
    epoch: u32,
    /// Counts from 1 in each epoch.
    counter: u32,
}

impl Entry {
    fn name(self) -> String {
        format!("/source-{}-{}", self.epoch, self.counter)
    }

    fn zxid(self) -> i64 {
        i64::from(self.epoch) << 32 | i64::from(self.counter)
    }
}

#[derive(Debug)]
struct Log {
    entries: Vec<Entry>,
    /// How many of them the member knows to be committed.
    committed: usize,
}

/// The logs of all members. A majority has every acknowledged write.
#[derive(Debug)]
pub(super) struct Source {
    format: Format,
    logs: Vec<Log>,
    acknowledged: Vec<Entry>,
    /// Entries of a deposed leader, which its successor has overwritten.
    overwritten: Vec<Entry>,
}

impl Source {
    /// Some members lag, some have entries that were in flight, and some still follow a deposed leader.
    pub(super) fn draw(format: Format, members: usize, random: &mut SmallRng) -> Self {
        let run = |epoch, first, count| -> Vec<Entry> {
            let counters = first..first + count;
            counters.map(|counter| Entry { epoch, counter }).collect()
        };
        let (old, new) = (random.random_range(1..6), random.random_range(0..3));
        let acknowledged = [run(1, 1, old), run(2, 1, new)].concat();
        let (in_flight, overwritten) = match new {
            0 => (run(1, old + 1, 2), Vec::new()),
            _ => (run(2, new + 1, 2), run(1, old + 1, 4)),
        };
        let current = [&acknowledged[..], &in_flight].concat();
        let deposed = [run(1, 1, old), overwritten.clone()].concat();
        let draw_log = |member| {
            let (all, least, agreed) = match member <= members / 2 {
                true => (&current, acknowledged.len(), acknowledged.len()),
                false if random.random_bool(0.5) => (&current, 1, acknowledged.len()),
                false => (&deposed, 1, deposed.len() - overwritten.len()),
            };
            let length = random.random_range(least..=all.len());
            Log {
                entries: all[..length].to_vec(),
                committed: random.random_range(0..=length.min(agreed)),
            }
        };
        let mut logs: Vec<Log> = (0..members).map(draw_log).collect();
        logs.shuffle(random);
        Self {
            format,
            logs,
            acknowledged,
            overwritten,
        }
    }

    /// The operator continues with the log of one member, whatever the rest have.
    pub(super) fn keep_only(&mut self, member: usize) {
        self.acknowledged.clone_from(&self.logs[member].entries);
        self.overwritten.clear();
    }

    /// ZooKeeper runs again without its first `absent` members: the newest log wins the election, and the members store one more write.
    pub(super) fn resume(&mut self, absent: usize) {
        let logs = self.logs[absent..].iter().map(|log| &log.entries);
        let newest = logs.max_by_key(|it| it.last().map(|last| last.zxid()));
        self.acknowledged = newest.cloned().unwrap_or_default();
        let epoch = self.acknowledged.last().map_or(0, |last| last.epoch).max(2) + 1;
        self.acknowledged.push(Entry { epoch, counter: 1 });
        for log in &mut self.logs[absent..] {
            log.entries.clone_from(&self.acknowledged);
        }
    }

    /// Returns how `state` contradicts what the source's clients were told.
    pub(super) fn contradiction(&self, state: &State) -> Option<String> {
        let has = |entry: &Entry| match self.format {
            Format::ZooKeeper => state.stat(&entry.name()).is_some(),
            Format::Etcd => state.kv().is_some_and(|store| {
                let keys = kv::Keys::with_prefix(entry.name().into());
                store.pairs(&keys).next().is_some()
            }),
        };
        if let Some(lost) = self.acknowledged.iter().find(|it| !has(it)) {
            return Some(format!("lacks {}, which was acknowledged", lost.name()));
        }
        let revived = self.overwritten.iter().find(|it| has(it))?;
        Some(format!("has {}, which was overwritten", revived.name()))
    }

    /// Writes the files of one member. `peer_urls` has those of all members, in order.
    pub(super) fn write(
        &self,
        member: usize,
        peer_urls: &[String],
        (data_dir, log_dir): (&Path, &Path),
    ) -> io::Result<()> {
        let log = &self.logs[member];
        match self.format {
            Format::ZooKeeper => write_zookeeper(log, data_dir, log_dir),
            Format::Etcd => write_etcd(log, member, peer_urls, data_dir),
        }
    }
}

/// Writes a file, and creates its directory.
pub(super) fn write_file(path: &Path, contents: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, contents)
}

/// Transaction logs from the first transaction on, which need no snapshot. Each later run of ZooKeeper begins a new file.
fn write_zookeeper(log: &Log, data_dir: &Path, log_dir: &Path) -> io::Result<()> {
    const SESSION: i64 = 1 << 56;
    const CREATE: i32 = 1;
    // ZooKeeper runs again only if the operator removes the fence, or if an earlier release has migrated.
    let theirs = data_dir.join("version-2");
    if theirs.is_symlink() {
        fs::remove_file(&theirs)?;
        fs::rename(data_dir.join("version-2-before-migration"), theirs)?;
    }
    let mut files = BTreeMap::new();
    for (entry, children) in log.entries.iter().zip(1_i32..) {
        let first_epoch = if entry.epoch > 2 { entry.epoch } else { 1 };
        let file = files.entry(first_epoch);
        let file = file.or_insert_with(|| BytesMut::from(&b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0"[..]));
        let header = (SESSION, children, entry.zxid(), 0_i64, CREATE);
        let acl = vec![(31_i32, "world", "anyone")];
        let create = (entry.name(), "data", acl, false, children);
        let mut transaction = BytesMut::new();
        jute::encode(&(header, create), &mut transaction).map_err(io::Error::other)?;
        let checksum = i64::from(simd_adler32::adler32(&&transaction[..]));
        let length = i32::try_from(transaction.len()).map_err(io::Error::other)?;
        jute::encode(&(checksum, length), file).map_err(io::Error::other)?;
        file.extend_from_slice(&transaction);
        file.extend_from_slice(b"B");
    }
    for (epoch, file) in files {
        write_file(
            &log_dir.join(format!("version-2/log.{epoch:x}00000001")),
            &file,
        )?;
    }
    let epoch = log.entries.last().map_or(1, |last| last.epoch).to_string();
    write_file(&data_dir.join("version-2/currentEpoch"), epoch.as_bytes())?;
    write_file(&data_dir.join("version-2/acceptedEpoch"), epoch.as_bytes())
}

/// An empty database, and a WAL that adds the members in term 1 and has the puts in later terms.
fn write_etcd(log: &Log, member: usize, peer_urls: &[String], data_dir: &Path) -> io::Result<()> {
    const CLUSTER_ID: u64 = 0xc1;
    const CONF_CHANGE: u64 = 1;
    let empty = kv::Builder::new(kv::Secret::drawn(|_| {}));
    let (snapshot, mut database) = (Snapshot::new(empty.store().view()), Vec::new());
    let length = snapshot.database_bytes();
    snapshot.take(length).read_to_end(&mut database)?;
    write_file(&data_dir.join("member/snap/db"), &database)?;

    let mut wal = Wal::default();
    wal.add(Wal::CRC, &Message::default());
    let metadata = Message::default().number(1, member as u64 + 1);
    wal.add(Wal::METADATA, &metadata.number(2, CLUSTER_ID));
    let (mut term, mut index) = (1, 0);
    for url in peer_urls {
        index += 1;
        let json = format!(r#"{{"id":{index},"peerURLs":["{url}"]}}"#);
        let change = Message::default().number(3, index).bytes(4, json);
        let entry = Message::default().number(1, CONF_CHANGE).number(2, term);
        wal.add(Wal::ENTRY, &entry.number(3, index).bytes(4, change.0));
    }
    let commit = index + log.committed as u64;
    for entry in &log.entries {
        (term, index) = (u64::from(entry.epoch) + 1, index + 1);
        let put = Message::default().bytes(1, entry.name()).bytes(2, "value");
        let request = Message::default().bytes(4, put.0);
        let entry = Message::default().number(2, term).number(3, index);
        wal.add(Wal::ENTRY, &entry.bytes(4, request.0));
    }
    let hard_state = Message::default().number(1, term).number(3, commit);
    wal.add(Wal::HARD_STATE, &hard_state);
    // Stands for the space that etcd preallocates.
    wal.bytes.extend([0; 8]);
    let name = "member/wal/0000000000000000-0000000000000000.wal";
    write_file(&data_dir.join(name), &wal.bytes)
}

/// A file of etcd's write-ahead log.
#[derive(Default)]
struct Wal {
    bytes: Vec<u8>,
    crc: u32,
}

impl Wal {
    const METADATA: u64 = 1;
    const ENTRY: u64 = 2;
    const HARD_STATE: u64 = 3;
    const CRC: u64 = 4;

    fn add(&mut self, kind: u64, data: &Message) {
        self.crc = crc32c::crc32c_append(self.crc, &data.0);
        let record = Message::default().number(1, kind);
        let mut record = record.number(2, self.crc.into()).bytes(3, &data.0).0;
        let length = record.len() as u64;
        record.resize(record.len().next_multiple_of(8), 0);
        let top = match record.len() as u64 - length {
            0 => 0,
            padding => 0x80 | padding,
        };
        self.bytes.extend((top << 56 | length).to_le_bytes());
        self.bytes.extend(record);
    }
}

/// A protobuf message. The field numbers are those in `server/etcd-files/src/proto.rs`.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn number(self, field: u64, value: u64) -> Self {
        self.varint(field << 3).varint(value)
    }

    fn bytes(self, field: u64, value: impl AsRef<[u8]>) -> Self {
        let value = value.as_ref();
        let mut message = self.varint(field << 3 | 2).varint(value.len() as u64);
        message.0.extend(value);
        message
    }

    fn varint(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
        self
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd_files::StoppedMember;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn the_newest_log_of_any_majority_passes_the_check_and_stale_logs_fail_it() {
        let urls = ["a", "b", "c"].map(|host| format!("http://{host}:2380"));
        let mut failures = 0;
        for seed in 0..20 {
            let source = Source::draw(Format::Etcd, 3, &mut SmallRng::seed_from_u64(seed));
            let members = [0, 1, 2].map(|member| {
                let dir = tempfile::tempdir().unwrap();
                let dirs = (dir.path(), dir.path());
                source.write(member, &urls, dirs).unwrap();
                let stopped = StoppedMember::open(dir.path()).unwrap();
                let state = stopped.load().unwrap();
                (stopped.last_entry(), source.contradiction(&state))
            });
            for (one, other) in [(0, 1), (0, 2), (1, 2)] {
                let (_, contradiction) = (&members[one]).max(&members[other]);
                assert_eq!(*contradiction, None, "seed {seed}");
            }
            failures += members.iter().filter(|(_, it)| it.is_some()).count();
        }
        assert!(failures > 0);
    }
}
