//! Compares the server's state machine with the checker's replay of the same log, on random commands.
//!
//! After every command, the two must agree on the reply, the changes, the effect on the session and all
//! readable state. A second state machine, which is never reloaded, must produce a byte-identical snapshot.

mod steps;

use std::sync::Arc;

use proptest::prelude::*;
use quorate_checker::history::{self, EventKind, LogCommand, LogEntry, PartResult, Request};
use quorate_checker::replay::{Effect, Replay};
use quorate_checker::tree;
use quorate_protocol::{Acl, ErrorCode, Id, Password, Perms, Response, SessionId, Zxid};
use quorate_state::{
    Action, Applied, Change, ChangeKind, Command, Connection, OpError, Origin, Query, Reader,
    Reply, Rules, SessionEvent, State, StateView, Write,
};

use steps::{CLIENTS, Step, steps};

const PASSWORD: [u8; 16] = [7; 16];

/// One client, as its server sees it.
#[derive(Clone, Default)]
struct Client {
    /// Kept after the session ends, to check that its writes are rejected.
    session: Option<SessionId>,
    connection: Connection,
    old: Connection,
    sequence: u64,
    attached_at: Zxid,
}

#[derive(Default)]
struct World {
    state: State,
    /// Applies the same commands, but is never loaded from a snapshot.
    twin: State,
    replay: Replay,
    clients: [Client; CLIENTS],
    connections: u64,
    zxid: i64,
    now: i64,
    views: Vec<(StateView, Vec<u8>)>,
}

impl World {
    fn step(&mut self, step: Step) {
        match step {
            Step::Open(i) => self.open(i),
            Step::Attach(i) => self.attach(i, PASSWORD),
            Step::Intrude(i) => self.attach(i, [8; 16]),
            Step::Close(i) => self.with_session(i, |session| Action::CloseSession { session }),
            Step::Expire(i, late) => self.expire(i, late),
            Step::Write(i, write) => {
                self.with_session(i, |session| action(session, i, write));
            }
            Step::Late(i, write) => self.late(i, &write),
            Step::Wait(ms) => self.now += ms,
            Step::Reap(never_used_ms) => self.reap(never_used_ms),
            Step::Reload => self.reload(),
        }
        self.compare();
    }

    fn open(&mut self, i: usize) {
        let connection = self.connect();
        let action = Action::OpenSession {
            timeout_ms: 5000,
            password: Password::new(PASSWORD),
        };
        let applied = self.apply(connection, 0, action);
        let Reply::Session(Some(grant)) = applied.reply else {
            panic!("a session opens");
        };
        self.clients[i] = Client {
            session: Some(grant.session),
            connection,
            old: Connection::default(),
            sequence: 1,
            attached_at: Zxid(self.zxid),
        };
    }

    fn attach(&mut self, i: usize, password: [u8; 16]) {
        let Some(session) = self.clients[i].session else {
            return;
        };
        let connection = self.connect();
        let action = Action::AttachSession {
            session,
            password: password.to_vec().into(),
            timeout_ms: 6000,
        };
        let applied = self.apply(connection, 0, action);
        if let Some(event) = applied.session {
            let client = &mut self.clients[i];
            assert_eq!(
                event,
                SessionEvent::Attached {
                    session,
                    connection,
                    timeout_ms: 6000,
                    attached_at: Zxid(self.zxid),
                    from: Some(client.connection),
                }
            );
            client.old = client.connection;
            client.connection = connection;
            client.sequence = 1;
            client.attached_at = Zxid(self.zxid);
        }
    }

    fn expire(&mut self, i: usize, late: bool) {
        let client = &self.clients[i];
        let Some(session) = client.session else {
            return;
        };
        let action = Action::ExpireSession {
            session,
            attached_at: Zxid(client.attached_at.0 - i64::from(late)),
            next_sequence: None,
        };
        let is_alive = self.replay.sessions.contains_key(&session.get());
        let applied = self.apply(Connection::default(), 0, action);
        // A live session is either ended or spared, and both produce an event.
        assert_eq!(applied.session.is_some(), is_alive);
    }

    /// Applies the next command on a client's connection.
    fn with_session(&mut self, i: usize, action: impl FnOnce(SessionId) -> Action) {
        let client = &mut self.clients[i];
        if let Some(session) = client.session {
            client.sequence += 1;
            let (connection, sequence) = (client.connection, client.sequence - 1);
            self.apply(connection, sequence, action(session));
        }
    }

    /// Sends writes that must have no effect: from the previous connection, after a sequence gap, and as a
    /// duplicate.
    fn late(&mut self, i: usize, write: &Write) {
        let client = self.clients[i].clone();
        let Some(session) = client.session else {
            return;
        };
        let digest = self.state.digest();
        for (connection, sequence) in [
            (client.old, client.sequence),
            (client.connection, client.sequence + 1),
            (client.connection, client.sequence.wrapping_sub(1)),
        ] {
            self.apply(connection, sequence, action(session, i, write.clone()));
        }
        assert_eq!(self.state.digest(), digest);
    }

    fn reap(&mut self, never_used_ms: i64) {
        let mut paths = self.state.reapable(self.now, never_used_ms, usize::MAX);
        let all: Vec<history::Path> = self.replay.tree.znodes().map(|it| it.0.clone()).collect();
        let mut tree = self.replay.tree.clone();
        tree.reap((self.zxid, self.now), &all, never_used_ms);
        let mut listed: Vec<&str> = paths.iter().map(String::as_str).collect();
        listed.sort_unstable();
        let due: Vec<&str> = tree.changes.iter().map(|change| &*change.path).collect();
        assert_eq!(listed, due);
        // Znodes that are not due must survive even if the command lists them.
        paths.extend(["/a", "/b", "/a/a", "/a/b", "/nop"].map(str::to_owned));
        let action = Action::Reap {
            paths,
            never_used_ms,
        };
        self.apply(Connection::default(), 0, action);
    }

    /// Reloads the state from a snapshot, and keeps a view to check later that it has not changed.
    fn reload(&mut self) {
        let view = self.state.view();
        let written = written(&view);
        let loaded = State::load(&mut &written[..]).expect("a snapshot loads");
        assert_eq!(loaded.digest(), self.state.digest());
        assert_eq!(loaded.last_zxid(), self.state.last_zxid());
        self.state = loaded;
        self.views.push((self.twin.view(), written));
    }

    fn connect(&mut self) -> Connection {
        self.connections += 1;
        Connection {
            server: 1,
            number: self.connections,
        }
    }

    /// Applies a command to both states and the replay, and compares the results.
    fn apply(&mut self, connection: Connection, sequence: u64, action: Action) -> Applied {
        self.zxid += 1;
        let command = Command {
            time_ms: self.now,
            origin: Origin {
                connection,
                sequence,
            },
            rules: Rules::default(),
            action,
        };
        let entry = LogEntry::of_command(Zxid(self.zxid), 1, command.clone());
        let applied = self.state.apply(Zxid(self.zxid), command.clone());
        assert_eq!(self.twin.apply(Zxid(self.zxid), command), applied);
        let effect = self.replay.apply(&entry);
        let seen: Vec<tree::Change> = applied.changes.iter().map(seen).collect();
        assert_eq!(seen, std::mem::take(&mut self.replay.tree.changes));
        compare_effects(&effect_of(&applied, &entry), &effect, &entry);
        if let Some(SessionEvent::Ended {
            session,
            connection,
            ..
        }) = applied.session
        {
            let mut clients = self.clients.iter();
            let client = clients.find(|client| client.session == Some(session));
            assert_eq!(client.map(|client| client.connection), Some(connection));
        }
        applied
    }

    /// Compares all readable state with the replay.
    fn compare(&self) {
        let (state, tree) = (&self.state, &self.replay.tree);
        assert_eq!(state.audit(1), []);
        let (mut count, mut bytes) = (0, 0);
        let reader = Reader {
            identities: &[],
            session: SessionId::new(1).expect("not zero"),
            skip_acl: true,
        };
        for (path, znode) in tree.znodes() {
            count += 1;
            bytes += path.len() + znode.data.length();
            let acl = state.node_acl(path).expect("a znode has an ACL");
            assert_eq!(unless_open(&acl), znode.acl, "{path}");
            assert_eq!(state.stat(path), Some(znode.stat), "{path}");
            let path = path.to_string();
            let Ok(Response::Strings(names)) =
                state.read(&Query::GetChildren { path: path.clone() }, &reader)
            else {
                panic!("{path} has children, or none");
            };
            let names: Vec<history::Path> = names
                .iter()
                .map(|name| history::Path::from(&**name))
                .collect();
            assert_eq!(names, tree.children(&path));
            let read = state.read(&Query::GetData { path }, &reader);
            let shown = history::Reply::Data {
                data: znode.data.clone(),
                stat: znode.stat,
            };
            assert_eq!(read.map(history::Reply::of_wire), Ok(shown));
        }
        // The root counts twice.
        assert_eq!(state.node_count(), count + 1);
        assert_eq!(state.approximate_data_size(), bytes as u64);
        let mut ephemerals = 0;
        for session in self.clients.iter().filter_map(|client| client.session) {
            let owned = tree.ephemerals_of(session.get());
            let owned: Vec<String> = owned.map(|path| path.to_string()).collect();
            assert_eq!(state.ephemerals(session).collect::<Vec<_>>(), owned);
            assert_eq!(state.ephemeral_count_of(session), owned.len());
            let is_alive = self.replay.sessions.contains_key(&session.get());
            assert_eq!(state.session(session).is_some(), is_alive);
            ephemerals += owned.len() as u64;
        }
        assert!(state.ephemeral_count() >= ephemerals);
        assert_eq!(state.digest(), self.twin.digest());
    }

    fn finish(&self) {
        assert!(written(&self.state.view()) == written(&self.twin.view()));
        for (view, then) in &self.views {
            assert!(written(view) == *then, "a view does not change");
        }
    }
}

/// Converts the state machine's result to the checker's `Effect`.
fn effect_of(applied: &Applied, entry: &LogEntry) -> Effect {
    match (&applied.reply, &applied.session) {
        (Reply::Void, None) => Effect::Void,
        (Reply::Write(Err(OpError::SessionMoved)), None) => Effect::Moved,
        (Reply::Session(None), None) => Effect::AttachRefused,
        (
            Reply::Session(Some(grant)),
            Some(SessionEvent::Attached {
                session,
                connection,
                attached_at,
                from,
                ..
            }),
        ) => {
            assert_eq!(grant.session, *session);
            assert_eq!(connection.number, entry.origin.connection);
            assert_eq!(attached_at.0, entry.zxid);
            let session = session.get();
            match from {
                None => Effect::Opened { session },
                Some(_) => Effect::Attached { session },
            }
        }
        (
            reply,
            Some(SessionEvent::Ended {
                session, expired, ..
            }),
        ) => {
            let expected = match expired {
                true => Reply::Nobody,
                false => Reply::Write(Ok(Response::Empty)),
            };
            assert_eq!(*reply, expected);
            let (session, expired) = (session.get(), *expired);
            Effect::Ended { session, expired }
        }
        (Reply::Nobody, event) => match (&entry.command, event) {
            (LogCommand::Expire { .. }, None) => Effect::NotExpired,
            (
                LogCommand::Expire { session, .. },
                Some(SessionEvent::Spared { session: spared }),
            ) => {
                assert_eq!(spared.get(), *session);
                Effect::NotExpired
            }
            _ => {
                assert_eq!(*event, None);
                Effect::Nothing
            }
        },
        (Reply::Write(answer), None) => {
            let answer = answer.clone().map(history::Reply::of_wire);
            Effect::Written(answer.map_err(OpError::code))
        }
        _ => panic!("{applied:?} makes no sense"),
    }
}

/// Asserts that the state machine's effect for an entry matches the replay's.
fn compare_effects(seen: &Effect, expected: &Effect, entry: &LogEntry) {
    let (Effect::Written(answer), Effect::Written(Err(error))) = (seen, expected) else {
        return assert_eq!(seen, expected);
    };
    let is_nonsense = match &entry.command {
        LogCommand::Write { write, .. } => matches!(write, Request::Other { .. }),
        _ => false,
    };
    match (answer, error) {
        // Validation of the request takes precedence over the session check.
        (Err(ErrorCode::BadArguments), ErrorCode::SessionExpired) => {}
        // Invalid flags. The golden scripts check the exact codes.
        (Err(_), ErrorCode::MarshallingError) if is_nonsense => {}
        (Ok(history::Reply::Results(results)), ErrorCode::MarshallingError) if is_nonsense => {
            let is_failed = |result: &PartResult| matches!(result, PartResult::Failed(_));
            assert!(results.iter().all(is_failed), "{results:?}");
        }
        _ => assert_eq!(seen, expected),
    }
}

/// Converts a change to the checker's type.
fn seen(change: &Change) -> tree::Change {
    tree::Change {
        kind: match change.kind {
            ChangeKind::Created => EventKind::Created,
            ChangeKind::Deleted => EventKind::Deleted,
            ChangeKind::DataChanged => EventKind::DataChanged,
        },
        path: Arc::clone(&change.path),
        parent_acl: match change.kind {
            // Unused for data changes.
            ChangeKind::DataChanged => None,
            _ => unless_open(&change.parent_acl),
        },
        acl: unless_open(&change.acl),
    }
}

fn unless_open(acl: &[Acl]) -> Option<Arc<[Acl]>> {
    (acl != [Acl::world(Perms::ALL)]).then(|| acl.into())
}

fn action(session: SessionId, i: usize, write: Write) -> Action {
    Action::Write {
        session,
        identities: identities(i),
        write,
        advances_enabled: false,
    }
}

/// The first client is unauthenticated. Each of the others has its own digest identity.
fn identities(i: usize) -> Arc<[Id]> {
    match i {
        0 => Arc::new([]),
        i => Arc::new([Id::digest(format!("user{i}:secret").as_bytes())]),
    }
}

fn written(view: &StateView) -> Vec<u8> {
    let mut out = Vec::new();
    view.write(&mut out).expect("a view can be written");
    out
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn state_machine_matches_the_checker_model(steps in steps()) {
        let mut world = World { now: 1000, ..World::default() };
        (0..CLIENTS).for_each(|i| world.open(i));
        for step in steps {
            world.step(step);
        }
        world.finish();
    }
}
