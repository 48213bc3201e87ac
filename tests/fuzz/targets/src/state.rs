//! Fuzz targets for log commands, snapshots, the state machine and the watch table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::extension::{ExtendedWrite, Subtree};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{self, SetWatches2};
use quorate_protocol::{
    AclEntry, EventType, Id, OpCode, Password, Perms, Request, Response, SessionId, Zxid,
};
use quorate_server::clients::dispatch::{Route, route};
use quorate_server::replica::outbox::LocalRequest;
use quorate_state::{
    Action, Applied, Change, ChangeKind, Command, Configuration, Connection, Origin, Query, Reader,
    Rules, SessionEvent, SnapshotError, State, WatchKind, WatchTable, WatcherType, Write,
    last_zxid_of_snapshot, rearm,
};

use crate::cursor::Cursor;

/// Checks that a log entry that decodes also round-trips.
pub fn command(stored: &[u8]) -> bool {
    let Ok(command) = Command::decode(stored) else {
        // The version, the time, and the lengths of three nested arrays.
        return crate::fails_after(12, stored, Command::decode);
    };
    let again = command
        .encode(stored.len())
        .expect("what was decoded encodes");
    assert_eq!(
        Command::decode(&again).expect("what was encoded decodes"),
        command
    );
    true
}

/// Checks that a snapshot that loads also round-trips and holds a consistent tree.
pub fn state_snapshot(contents: &[u8]) -> bool {
    let loaded = match State::load(&mut &*contents) {
        Err(SnapshotError::Digest { computed, .. }) => with_digest(contents, computed)
            .map(|it| State::load(&mut &*it).expect("only its digest was wrong")),
        loaded => loaded.ok(),
    };
    let Some(state) = loaded else {
        return last_zxid_of_snapshot(&mut &*contents).is_ok();
    };
    let again = snapshot_of(&state);
    let loaded = State::load(&mut again.as_slice()).expect("what was written loads");
    assert_eq!(loaded.digest(), state.digest());
    assert_eq!(snapshot_of(&loaded), again, "equal states give equal bytes");
    check_tree(&loaded, false);
    true
}

/// Replaces the digest in a snapshot's header, which a fuzzer cannot guess.
fn with_digest(contents: &[u8], digest: u64) -> Option<Vec<u8>> {
    type Header = (Zxid, u64, u64, u64, u64, BTreeMap<u64, u64>);
    let (version, mut rest) = contents.split_at_checked(1)?;
    let mut header: Header = rmp_serde::from_read(&mut rest).ok()?;
    header.1 = digest;
    Some([version, &rmp_serde::to_vec(&header).ok()?, rest].concat())
}

fn snapshot_of(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = state.view().write(&mut bytes);
    written.expect("a vector takes all");
    bytes
}

/// Applies requests from several sessions as a server does. Compares the results with a second
/// state that is never loaded from a snapshot, and with a naive model of the watches.
pub fn state_machine(input: &[u8]) -> bool {
    let mut input = Cursor::new(input);
    let mut world = World::new();
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        world.step(&mut input);
    }
    world.reload();
    check_tree(&world.state, true);
    // The first command can at most open a session.
    world.zxid > 1
}

/// The maximum steps per input. Longer inputs add no coverage.
const STEPS_MAX: usize = 48;

const CLIENTS: usize = 3;
const PASSWORD: [u8; 16] = [7; 16];

/// Few enough paths for requests to collide, covering every rule of path validation.
const PATHS: [&str; 16] = [
    "/a",
    "/a/b",
    "/a/b/c",
    "/a/bb",
    "/b",
    "/b-",
    "/a/",
    "/",
    "",
    "/zookeeper/config",
    "/zookeeper/quota/a/zookeeper_limits",
    "/zookeeper/quota/a",
    "/zookeeper/quota",
    "/zookeeper/quota/a/zookeeper_stats",
    "//",
    "/é",
];

#[derive(Clone, Copy, Default)]
struct Client {
    session: Option<SessionId>,
    connection: Connection,
    /// The previous connection, which is the source of stale requests.
    old: Connection,
    sequence: u64,
    attached_at: Zxid,
}

struct World {
    state: State,
    twin: State,
    table: WatchTable,
    watches: PlainWatches,
    clients: [Client; CLIENTS],
    connections: u64,
    zxid: i64,
    now_ms: i64,
}

impl World {
    fn new() -> Self {
        Self {
            state: State::new(),
            twin: State::new(),
            table: WatchTable::with_seed(5),
            watches: PlainWatches::default(),
            clients: [Client::default(); CLIENTS],
            connections: 0,
            zxid: 0,
            now_ms: 1_000,
        }
    }

    fn step(&mut self, input: &mut Cursor<'_>) {
        let (what, who) = (input.u8(), input.u8());
        let i = usize::from(who) % CLIENTS;
        match what {
            0..=23 => self.open(i, who),
            24..=39 => self.attach(i, who),
            40..=47 => self.close(i),
            48..=55 => self.expire(i, who),
            56..=63 => self.now_ms = self.now_ms.wrapping_add(input.i64() >> 20),
            64..=71 => self.reap(input),
            72..=75 => self.reload(),
            76..=79 => self.configure(input),
            80..=83 => self.admit(who),
            84..=87 => self.leave(i),
            88..=91 => self.log_entry(input),
            92..=123 => self.request(i, input),
            124..=147 => self.watch(i, input),
            _ => {
                let write = write(input);
                self.write(i, who, write);
            }
        }
    }

    fn connect(&mut self) -> Connection {
        self.connections += 1;
        Connection {
            server: 1,
            number: self.connections,
        }
    }

    fn open(&mut self, i: usize, who: u8) {
        let connection = self.connect();
        let action = Action::OpenSession {
            timeout_ms: i32::from(who) * 1_000,
            password: Password::new(PASSWORD),
        };
        let applied = self.apply(connection, 0, Rules::default(), action);
        if let Some(SessionEvent::Attached { session, .. }) = applied.session {
            self.attached(i, session, connection);
        }
    }

    /// Moves the client to a new connection.
    fn attached(&mut self, i: usize, session: SessionId, connection: Connection) {
        self.leave(i);
        self.clients[i] = Client {
            session: Some(session),
            connection,
            old: self.clients[i].connection,
            sequence: 1,
            attached_at: Zxid(self.zxid),
        };
    }

    fn attach(&mut self, i: usize, who: u8) {
        let Some(session) = self.clients[i].session else {
            return;
        };
        let password = if who < 200 { PASSWORD } else { [8; 16] };
        let connection = self.connect();
        let action = Action::AttachSession {
            session,
            password: password.to_vec().into(),
            timeout_ms: 6_000,
        };
        let applied = self.apply(connection, 0, Rules::default(), action);
        if let Some(SessionEvent::Attached { .. }) = applied.session {
            assert!(who < 200, "a wrong password attaches nobody");
            self.attached(i, session, connection);
        }
    }

    fn close(&mut self, i: usize) {
        if let Some(session) = self.clients[i].session {
            let (connection, sequence) = self.next_origin(i);
            let action = Action::CloseSession { session };
            self.apply(connection, sequence, Rules::default(), action);
            assert_eq!(self.state.ephemeral_count_of(session), 0);
        }
    }

    fn expire(&mut self, i: usize, who: u8) {
        let client = self.clients[i];
        if let Some(session) = client.session {
            let late = i64::from(who > 200);
            let action = Action::ExpireSession {
                session,
                attached_at: Zxid(client.attached_at.0 - late),
                next_sequence: None,
            };
            self.apply(Connection::default(), 0, Rules::default(), action);
        }
    }

    fn reap(&mut self, input: &mut Cursor<'_>) {
        let never_used_ms = i64::from(input.u8());
        let due = |state: &State| {
            let mut due = state.reapable(self.now_ms, never_used_ms, 100);
            due.sort();
            due
        };
        let mut paths = due(&self.state);
        assert_eq!(paths, due(&self.twin));
        paths.push(path(input));
        let action = Action::Reap {
            paths,
            never_used_ms,
        };
        self.apply(Connection::default(), 0, Rules::default(), action);
    }

    fn configure(&mut self, input: &mut Cursor<'_>) {
        self.zxid += 1;
        let servers = BTreeSet::from([1, u64::from(input.u8())]);
        let members = servers
            .iter()
            .map(|id| format!("server.{id}=h:1:2:participant\n"));
        let configuration = Configuration {
            members: members.collect(),
            changed_ms: self.now_ms,
            servers,
        };
        let changes = self.state.configure(Zxid(self.zxid), &configuration);
        assert_eq!(
            self.twin.configure(Zxid(self.zxid), &configuration),
            changes
        );
        self.fire(&changes);
        self.check();
    }

    fn admit(&mut self, who: u8) {
        let action = Action::Admit {
            server: u64::from(who % 4),
            incarnation: u64::from(who),
        };
        self.apply(Connection::default(), 0, Rules::default(), action);
    }

    /// Closes the connection and drops its watches. The session remains.
    fn leave(&mut self, i: usize) {
        let number = self.clients[i].connection.number;
        self.table.remove_connection(number);
        self.watches
            .0
            .retain(|(connection, ..)| *connection != number);
    }

    /// Applies an arbitrary command, because the log may hold anything that decodes.
    fn log_entry(&mut self, input: &mut Cursor<'_>) {
        if let Ok(command) = Command::decode(input.counted()) {
            self.apply_command(command);
        }
    }

    fn next_origin(&mut self, i: usize) -> (Connection, u64) {
        let client = &mut self.clients[i];
        client.sequence += 1;
        (client.connection, client.sequence - 1)
    }

    fn write(&mut self, i: usize, who: u8, write: Write) {
        let Some(session) = self.clients[i].session else {
            return;
        };
        let (connection, sequence) = match who >> 5 {
            // A stale or out-of-order request, which must have no effect.
            7 => (self.clients[i].old, 1),
            6 => (self.clients[i].connection, self.clients[i].sequence + 1),
            _ => self.next_origin(i),
        };
        let rules = Rules {
            skip_acl: who & 4 != 0,
            enforce_quota: who & 8 != 0,
            ttl_disabled: who & 24 == 24,
            x509_enabled: false,
            sasl_enabled: who & 16 != 0,
        };
        let action = Action::Write {
            session,
            identities: identities(i),
            write,
            advances_enabled: false,
        };
        self.apply(connection, sequence, rules, action);
    }

    /// Decodes a request and routes it as the server does.
    fn request(&mut self, i: usize, input: &mut Cursor<'_>) {
        let op = OpCode::every().nth(input.below(OpCode::every().count()));
        let op = op.expect("it is one of them");
        let Ok(request) = Request::decode(op, input.counted()) else {
            return;
        };
        match route(request) {
            Route::Log(write) => self.write(i, 0, write),
            Route::CloseSession => self.close(i),
            Route::Local(ask) => self.answer(i, ask),
            Route::Barrier(_)
            | Route::Touch(_)
            | Route::Auth(_)
            | Route::Sasl(_)
            | Route::WhoAmI => {}
        }
    }

    fn answer(&mut self, i: usize, request: LocalRequest) {
        let number = self.clients[i].connection.number;
        match request {
            LocalRequest::Read { query, watch } => self.read(i, &query, watch),
            LocalRequest::AddWatch { path, kind } => self.add(number, &path, kind),
            LocalRequest::CheckWatches { path, kind } => {
                let expected = self.watches.contains(number, &path, kind);
                assert_eq!(self.table.contains(number, &path, kind), expected);
            }
            LocalRequest::RemoveWatches { path, kind } => {
                let expected = self.watches.remove(number, &path, kind);
                assert_eq!(self.table.remove(number, &path, kind), expected);
                self.check_watches(i);
            }
            LocalRequest::SetWatches(watches) => self.set_watches(i, &watches),
            _ => {}
        }
    }

    fn read(&mut self, i: usize, query: &Query, watch: bool) {
        let identities = identities(i);
        let Some(session) = self.clients[i].session else {
            return;
        };
        let reader = Reader {
            identities: &identities,
            session,
            skip_acl: false,
        };
        let answer = self.state.read(query, &reader);
        // Each state keeps its own change history.
        if !format!("{query:?}").contains("GetChanges") {
            assert_eq!(self.twin.read(query, &reader), answer);
        }
        let exists = answer.is_ok();
        let number = self.clients[i].connection.number;
        let (path, kind) = match query {
            Query::Exists { path } => (path, WatchKind::Data),
            Query::GetData { path } if exists => (path, WatchKind::Data),
            Query::GetChildren { path } | Query::GetChildren2 { path } if exists => {
                (path, WatchKind::Child)
            }
            _ => return,
        };
        if watch {
            self.add(number, path, kind);
        }
    }

    fn watch(&mut self, i: usize, input: &mut Cursor<'_>) {
        let kind = match input.below(4) {
            0 => WatchKind::Data,
            1 => WatchKind::Child,
            2 => WatchKind::Persistent,
            _ => WatchKind::PersistentRecursive,
        };
        self.add(self.clients[i].connection.number, &path(input), kind);
    }

    fn add(&mut self, connection: u64, path: &str, kind: WatchKind) {
        self.table.add(connection, path, kind);
        self.watches.0.insert((connection, path.to_owned(), kind));
    }

    /// Restores a client's watches on a new connection. Some fire immediately; the rest are armed.
    fn set_watches(&mut self, i: usize, watches: &SetWatches2) {
        let number = self.clients[i].connection.number;
        let (state, table) = (&self.state, &mut self.table);
        let mut told = 0;
        rearm(
            table,
            number,
            watches,
            |path| state.stat(path),
            |_, _| told += 1,
        );
        let seen = watches.relative_zxid;
        let mut expected = 0;
        let mut arm = |path: &String, kind: WatchKind, fires: bool| {
            if fires {
                expected += 1;
            } else {
                self.watches.0.insert((number, path.clone(), kind));
            }
        };
        for path in &watches.data {
            let fires = state.stat(path).is_none_or(|stat| stat.mzxid > seen);
            arm(path, WatchKind::Data, fires);
        }
        for path in &watches.exist {
            arm(path, WatchKind::Data, state.stat(path).is_some());
        }
        for path in &watches.child {
            let fires = state.stat(path).is_none_or(|stat| stat.pzxid > seen);
            arm(path, WatchKind::Child, fires);
        }
        for path in &watches.persistent {
            arm(path, WatchKind::Persistent, false);
        }
        for path in &watches.persistent_recursive {
            arm(path, WatchKind::PersistentRecursive, false);
        }
        assert_eq!(told, expected);
        self.check_watches(i);
    }

    fn apply(
        &mut self,
        connection: Connection,
        sequence: u64,
        rules: Rules,
        action: Action,
    ) -> Applied {
        self.apply_command(Command {
            time_ms: self.now_ms,
            origin: Origin {
                connection,
                sequence,
            },
            rules,
            action,
        })
    }

    fn apply_command(&mut self, command: Command) -> Applied {
        self.zxid += 1;
        let before = (self.state.digest(), self.state.node_count());
        let twin_applied = self.twin.apply(Zxid(self.zxid), command.clone());
        let applied = self.state.apply(Zxid(self.zxid), command);
        assert_eq!(twin_applied, applied);
        if let quorate_state::Reply::Void = applied.reply {
            let after = (self.state.digest(), self.state.node_count());
            assert_eq!(after, before, "as if it were not in the log");
            assert!(applied.changes.is_empty());
        }
        self.fire(&applied.changes);
        self.check();
        applied
    }

    fn fire(&mut self, changes: &[Change]) {
        let mut fired = Vec::new();
        self.table.trigger(changes, &mut |event| {
            let each = event.connections.iter();
            fired.extend(each.map(|connection| (*connection, event.kind, event.path.to_owned())));
        });
        let mut expected = Vec::new();
        for change in changes {
            self.watches.fire(change, &mut expected);
        }
        assert_eq!(fired, expected);
    }

    fn check(&self) {
        let facts = |state: &State| {
            let counts = (state.node_count(), state.session_count());
            (state.digest(), counts, state.approximate_data_size())
        };
        assert_eq!(facts(&self.state), facts(&self.twin));
    }

    fn check_watches(&self, i: usize) {
        let number = self.clients[i].connection.number;
        assert_eq!(self.table.watch_count(), self.watches.count());
        assert_eq!(self.table.count_of(number), self.watches.count_of(number));
    }

    /// Reloads the state from a snapshot, which recomputes the digest and compares it with the
    /// incremental one.
    fn reload(&mut self) {
        let bytes = snapshot_of(&self.state);
        assert_eq!(snapshot_of(&self.twin), bytes, "equal states, equal bytes");
        self.state = State::load(&mut bytes.as_slice()).expect("what was written loads");
        self.check();
        (0..CLIENTS).for_each(|i| self.check_watches(i));
    }
}

/// Returns a client's identities. All have an IP address, and two have a digest identity.
fn identities(i: usize) -> Arc<[Id]> {
    let id = |scheme: &str, id: &str| Id {
        scheme: scheme.to_owned(),
        id: id.to_owned(),
    };
    match i {
        0 => Arc::new([id("ip", "127.0.0.1")]),
        1 => Arc::new([id("ip", "127.0.0.1"), id("digest", "u:x")]),
        _ => Arc::new([id("ip", "10.0.0.1"), id("digest", "v:y")]),
    }
}

fn path(input: &mut Cursor<'_>) -> String {
    match input.u8() {
        0xff => String::from_utf8_lossy(input.counted()).into_owned(),
        known => PATHS[usize::from(known) % PATHS.len()].to_owned(),
    }
}

fn data(input: &mut Cursor<'_>) -> Option<Bytes> {
    match input.u8() {
        0 => None,
        1 => Some(Bytes::from_static(b"count=3,bytes=20")),
        2 => Some(Bytes::from_static(
            b"count=2,bytes=-1;bytesHardLimit=9;countHardLimit=2",
        )),
        length @ 3..=40 => Some(Bytes::from(vec![b'x'; usize::from(length)])),
        _ => Some(Bytes::copy_from_slice(input.counted())),
    }
}

fn acl(input: &mut Cursor<'_>) -> Vec<AclEntry> {
    let entry = AclEntry::new;
    let some = |bits: u8| Perms(i32::from(bits));
    match input.u8() {
        0..=160 => vec![AclEntry::open()],
        161..=190 => vec![entry(some(input.u8()), "auth", "")],
        191..=210 => vec![entry(some(input.u8()), "digest", "u:x")],
        211..=225 => vec![entry(some(input.u8()), "ip", "127.0.0.0/8")],
        226..=235 => vec![
            entry(some(input.u8()), "world", "anyone"),
            entry(some(input.u8()), "digest", "v:y"),
        ],
        236..=240 => Vec::new(),
        _ => {
            let text = String::from_utf8_lossy(input.counted()).into_owned();
            let (scheme, id) = text.split_once(':').unwrap_or((&text, ""));
            vec![entry(some(input.u8()), scheme, id)]
        }
    }
}

fn version(input: &mut Cursor<'_>) -> i32 {
    match input.u8() {
        0..=150 => -1,
        small @ 151..=250 => i32::from(small) - 151,
        _ => input.u32().cast_signed(),
    }
}

fn create(input: &mut Cursor<'_>) -> request::Create {
    request::Create {
        path: path(input),
        data: data(input),
        acl: acl(input),
        flags: i32::from(input.u8() % 8),
    }
}

fn create_ttl(input: &mut Cursor<'_>) -> request::CreateTtl {
    let plain = create(input);
    request::CreateTtl {
        path: plain.path,
        data: plain.data,
        acl: plain.acl,
        flags: plain.flags,
        ttl_ms: input.i64() >> (input.u8() % 64),
    }
}

fn write(input: &mut Cursor<'_>) -> Write {
    match input.u8() {
        0..=15 => {
            let count = input.below(6);
            Write::Multi((0..count).map(|_| multi_op(input)).collect())
        }
        16..=31 => Write::SetAcl(request::SetAcl {
            path: path(input),
            acl: acl(input),
            version: version(input),
        }),
        32..=95 => Write::Create(create(input)),
        _ => match multi_op(input) {
            MultiOp::Create(r) => Write::Create(r),
            MultiOp::Create2(r) => Write::Create2(r),
            MultiOp::CreateContainer(r) => Write::CreateContainer(r),
            MultiOp::CreateTtl(r) => Write::CreateTtl(r),
            MultiOp::Delete(r) => Write::Delete(r),
            MultiOp::SetData(r) => Write::SetData(r),
            MultiOp::Check(r) => Write::Multi(vec![MultiOp::Check(r)]),
            MultiOp::Extended(r) => Write::Extended(r),
        },
    }
}

fn multi_op(input: &mut Cursor<'_>) -> MultiOp {
    match input.below(10) {
        8 => MultiOp::Extended(ExtendedWrite::CreateIfNotExists(create(input))),
        9 => MultiOp::Extended(ExtendedWrite::RemoveRecursive(Subtree {
            path: path(input),
            limit: input.u8().into(),
        })),
        0 => MultiOp::Create(create(input)),
        1 => MultiOp::Create2(create(input)),
        2 => MultiOp::CreateContainer(create(input)),
        3 => MultiOp::CreateTtl(create_ttl(input)),
        4 | 5 => MultiOp::Delete(request::Delete {
            path: path(input),
            version: version(input),
        }),
        6 => MultiOp::SetData(request::SetData {
            path: path(input),
            data: data(input),
            version: version(input),
        }),
        _ => MultiOp::Check(request::Check {
            path: path(input),
            version: version(input),
        }),
    }
}

/// Checks that all reads of a tree are consistent. Zxids are checked only if `is_ours`, because a
/// fuzzed snapshot may hold any values.
fn check_tree(state: &State, is_ours: bool) {
    let reader = Reader {
        identities: &[],
        session: SessionId::new(1).expect("it is not zero"),
        skip_acl: true,
    };
    let mut waiting = vec!["/".to_owned()];
    // The root counts twice.
    let mut count = 1;
    let mut ephemerals: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    while let Some(path) = waiting.pop() {
        count += 1;
        let query = Query::GetChildren2 { path: path.clone() };
        let Ok(Response::Children { children, stat }) = state.read(&query, &reader) else {
            panic!("{path} is there");
        };
        assert_eq!(usize::try_from(stat.num_children), Ok(children.len()));
        let query = Query::GetData { path: path.clone() };
        let Ok(Response::Data { data, stat: same }) = state.read(&query, &reader) else {
            panic!("{path} is there");
        };
        assert_eq!(same, stat);
        assert_eq!(
            usize::try_from(stat.data_length),
            Ok(data.map_or(0, |data| data.len()))
        );
        if is_ours {
            assert!(stat.mzxid >= stat.czxid && stat.pzxid >= stat.czxid);
        }
        for child in children {
            let slash = if path == "/" { "" } else { "/" };
            waiting.push(format!("{path}{slash}{child}"));
        }
        if stat.ephemeral_owner > 0
            && let Some(owner) = SessionId::new(stat.ephemeral_owner)
            && state.session(owner).is_some()
        {
            ephemerals
                .entry(stat.ephemeral_owner)
                .or_default()
                .push(path);
        }
    }
    assert_eq!(state.node_count(), count);
    for (session, mut paths) in ephemerals {
        let session = SessionId::new(session).expect("it owns something");
        let known: Vec<String> = state.ephemerals(session).collect();
        paths.sort();
        paths.retain(|path| known.contains(path));
        assert_eq!(known, paths);
    }
}

/// A naive model of the watch table: a set of (connection, path, kind).
#[derive(Debug, Default)]
struct PlainWatches(BTreeSet<(u64, String, WatchKind)>);

impl PlainWatches {
    fn fire(&mut self, change: &Change, out: &mut Vec<(u64, EventType, String)>) {
        use WatchKind::{Child, Data, Persistent};
        let path = &*change.path;
        let (event, kinds): (_, &[WatchKind]) = match change.kind {
            ChangeKind::Created => (EventType::NodeCreated, &[Data, Persistent]),
            ChangeKind::Deleted => (EventType::NodeDeleted, &[Data, Child, Persistent]),
            ChangeKind::DataChanged => (EventType::NodeDataChanged, &[Data, Persistent]),
        };
        self.tell(path, event, kinds, true, out);
        let is_of_parent = change.kind != ChangeKind::DataChanged && path != "/";
        if let Some((parent, _)) = path.rsplit_once('/').filter(|_| is_of_parent) {
            let parent = if parent.is_empty() { "/" } else { parent };
            let event = EventType::NodeChildrenChanged;
            self.tell(parent, event, &[Child, Persistent], false, out);
        }
    }

    fn tell(
        &mut self,
        path: &str,
        event: EventType,
        kinds: &[WatchKind],
        below: bool,
        out: &mut Vec<(u64, EventType, String)>,
    ) {
        let hears = |watched: &str, kind: WatchKind| match kind {
            WatchKind::PersistentRecursive => below && is_at_or_above(watched, path),
            kind => kinds.contains(&kind) && watched == path,
        };
        let heard = self
            .0
            .extract_if(.., |(_, watched, kind)| hears(watched, *kind));
        let heard: Vec<_> = heard.collect();
        let told: BTreeSet<u64> = heard.iter().map(|(connection, ..)| *connection).collect();
        out.extend(told.into_iter().map(|to| (to, event, path.to_owned())));
        let is_once = |kind| matches!(kind, WatchKind::Data | WatchKind::Child);
        self.0
            .extend(heard.into_iter().filter(|(.., kind)| !is_once(*kind)));
    }

    /// Removes the matching watches, and returns whether there were any.
    fn remove(&mut self, connection: u64, path: &str, which: WatcherType) -> bool {
        let count = self.0.len();
        self.0
            .retain(|watch| !is_meant(watch, connection, path, which));
        self.0.len() < count
    }

    fn contains(&self, connection: u64, path: &str, which: WatcherType) -> bool {
        let mut all = self.0.iter();
        all.any(|watch| is_meant(watch, connection, path, which))
    }

    /// Counts as the real table does: once for each connection, path and table.
    fn count(&self) -> usize {
        let table = |is_in: fn(WatchKind) -> bool| {
            let kinds = self.0.iter().filter(|(.., kind)| is_in(*kind));
            let places = kinds.map(|(connection, path, _)| (connection, path));
            places.collect::<BTreeSet<_>>().len()
        };
        table(|kind| kind != WatchKind::Child)
            + table(|kind| matches!(kind, WatchKind::Child | WatchKind::Persistent))
    }

    fn count_of(&self, connection: u64) -> usize {
        let own = self.0.iter().filter(|(who, ..)| *who == connection);
        let paths: BTreeSet<&String> = own.map(|(_, path, _)| path).collect();
        paths.len()
    }
}

/// Returns whether a request to check or remove watches matches this watch.
fn is_meant(watch: &(u64, String, WatchKind), who: u64, path: &str, which: WatcherType) -> bool {
    let is_kind = match which {
        WatcherType::Any => true,
        WatcherType::Children => watch.2 == WatchKind::Child,
        WatcherType::Data => watch.2 == WatchKind::Data,
        WatcherType::Persistent => watch.2 == WatchKind::Persistent,
        WatcherType::PersistentRecursive => watch.2 == WatchKind::PersistentRecursive,
    };
    is_kind && watch.0 == who && watch.1 == path
}

fn is_at_or_above(watched: &str, path: &str) -> bool {
    let rest = path.strip_prefix(watched).filter(|_| !watched.is_empty());
    watched == "/" || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
