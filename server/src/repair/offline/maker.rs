//! Data directories for tests, as servers leave them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::request::Create;
use quorate_protocol::{AclEntry, Password, SessionId};
use quorate_state::{Action, Command, Connection, Origin, Rules, State, Write};

use super::{ZxidBase, contents, replay};
use crate::config::Member;
use crate::raft::types::{CommittedLeaderId, LogId, Membership, PeerNode, StoredMembership};
use crate::storage::log::{EntryId, Log, LogEntry, LogOptions, SavedVote};
use crate::storage::memory::MemoryDisk;
use crate::storage::snapshots::SnapshotInfo;
use crate::storage::{DataDir, Identity};

const DATA: &str = "/data";
/// Kinds of entries in the log.
pub(crate) const BLANK: u8 = 0;
pub(crate) const NORMAL: u8 = 1;
pub(crate) const MEMBERSHIP: u8 = 2;

pub(crate) fn data() -> &'static Path {
    Path::new(DATA)
}

pub(crate) fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 8 << 10,
        batch_bytes_max: 1 << 10,
        seal_after: Duration::from_secs(3600),
        ..LogOptions::default()
    }
}

/// A data directory under construction.
pub(crate) struct Maker {
    pub(crate) disk: MemoryDisk,
    folders: DataDir,
    pub(crate) log: Log,
    pub(crate) state: State,
    sequence: u64,
    pub(crate) next: u64,
    membership: StoredMembership,
}

impl Maker {
    pub(crate) fn new(server: u64) -> Self {
        let disk = MemoryDisk::new();
        let mut folders = DataDir::open_on(Arc::new(disk.clone()), data(), data()).unwrap();
        let identity = Identity {
            cluster: 7,
            server,
            incarnation: 5,
        };
        folders.initialize(identity, &options()).unwrap();
        let log = folders.open_log(options(), Arc::new(|_| {})).unwrap();
        let mut maker = Self {
            disk,
            folders,
            log,
            state: State::new(),
            sequence: 0,
            next: 0,
            membership: StoredMembership::default(),
        };
        maker.add(1, MEMBERSHIP, members());
        maker
    }

    /// Adds an entry durably and applies it.
    pub(crate) fn add(&mut self, term: u64, kind: u8, payload: Bytes) {
        let index = self.next;
        self.next += 1;
        let id = EntryId { term, index };
        let entry = LogEntry { id, kind, payload };
        replay::apply(&mut self.state, ZxidBase::new(0), &entry).unwrap();
        if let Some(membership) = contents::membership(&entry).unwrap() {
            let leader_id = CommittedLeaderId::from(term);
            let set_by = LogId { leader_id, index };
            self.membership = StoredMembership::new(Some(set_by), membership);
        }
        self.append(entry);
    }

    /// Adds a command that cannot be decoded.
    pub(crate) fn add_undecodable(&mut self, term: u64) {
        let (index, payload) = (self.next, Bytes::from_static(b"not a command"));
        self.next += 1;
        self.append(LogEntry {
            id: EntryId { term, index },
            kind: NORMAL,
            payload,
        });
    }

    fn append(&self, entry: LogEntry) {
        let (done, durable) = mpsc::channel();
        let tell = move |outcome| done.send(outcome).unwrap_or_default();
        self.log.append([entry], Box::new(tell)).unwrap();
        let durable = durable.recv_timeout(Duration::from_secs(20));
        durable.expect("it is written").unwrap();
    }

    pub(crate) fn command(&mut self, term: u64, action: Action) {
        let command = Command {
            time_ms: 1000,
            origin: Origin {
                connection: Connection {
                    server: 1,
                    number: 1,
                },
                sequence: self.sequence,
            },
            rules: Rules::default(),
            action,
        };
        self.sequence += 1;
        self.add(term, NORMAL, command.encode(0).unwrap());
    }

    pub(crate) fn open_session(&mut self) -> SessionId {
        let password = Password::default();
        let timeout_ms = 4000;
        self.command(
            1,
            Action::OpenSession {
                timeout_ms,
                password,
            },
        );
        self.state.sessions().next().expect("it was opened").0
    }

    pub(crate) fn create(&mut self, term: u64, session: SessionId, path: &str, flags: i32) {
        let create = Create {
            path: path.to_owned(),
            data: Some("data".into()),
            acl: vec![AclEntry::open()],
            flags,
        };
        self.command(
            term,
            Action::Write {
                session,
                identities: Arc::new([]),
                write: Write::Create(create),
                advances_enabled: false,
            },
        );
    }

    pub(crate) fn vote(&self, term: u64, server: u64) {
        let vote = SavedVote {
            term,
            server,
            committed: true,
        };
        let (done, durable) = mpsc::channel();
        let tell = move |outcome| done.send(outcome).unwrap_or_default();
        self.log.save_vote(vote, Box::new(tell)).unwrap();
        durable
            .recv_timeout(Duration::from_secs(20))
            .expect("it is written")
            .unwrap();
    }

    pub(crate) fn commit(&self, index: u64) {
        self.log.save_committed(self.log.id_at(index)).unwrap();
    }

    pub(crate) fn snapshot(&self) {
        let info = SnapshotInfo {
            last: self.log.state().last,
            membership: rmp_serde::to_vec(&self.membership).unwrap(),
        };
        let store = self.folders.open_snapshots().unwrap();
        let mut writer = store.begin(info).unwrap();
        self.state.view().write(&mut writer).unwrap();
        writer.finish().unwrap();
    }

    pub(crate) fn close(self) -> MemoryDisk {
        self.log.close().unwrap();
        self.disk
    }

    /// The disk after a power cut that keeps nothing unsynced.
    pub(crate) fn crash(self) -> MemoryDisk {
        self.disk.crash(|| false)
    }
}

/// Three voters.
pub(crate) fn members() -> Bytes {
    let line = |id| format!("10.0.0.{id}:2888:3888;2181");
    let node = |id: u64| {
        let id = u8::try_from(id).unwrap();
        PeerNode::of(&Member::parse(id, &line(id)).unwrap())
    };
    let voters: BTreeSet<u64> = [1, 2, 3].into();
    let nodes: BTreeMap<u64, PeerNode> = voters.iter().map(|id| (*id, node(*id))).collect();
    let membership = Membership::new(vec![voters], nodes).unwrap();
    rmp_serde::to_vec_named(&membership).unwrap().into()
}

/// A session with znodes, two snapshots, and entries before, between and after them.
pub(crate) fn sound() -> Maker {
    let mut maker = Maker::new(1);
    maker.vote(1, 1);
    maker.add(1, BLANK, Bytes::new());
    let session = maker.open_session();
    for number in 0..20 {
        maker.create(1, session, &format!("/before{number}"), 0);
    }
    maker.snapshot();
    for number in 0..20 {
        maker.create(1, session, &format!("/between{number}"), number % 2);
    }
    maker.snapshot();
    for number in 0..20 {
        maker.create(1, session, &format!("/after{number}"), 0);
    }
    maker.commit(maker.next - 1);
    maker
}
