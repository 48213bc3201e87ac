//! An in-memory ensemble that uses the server's state machine and watches, without network or disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{
    Acl, ErrorCode, EventType, Id, Password, Perms, Request as Wire, Response, SessionId, Zxid,
};
use quorate_state::{
    Action, Command, Connection, Event, OpError, Origin, Query, Reader, Reply as Answer, Rules,
    State, WatchKind, WatchTable, WatcherType, Write, rearm,
};

use crate::History;
use crate::history::{
    Data, DigestAt, EventKind, FinalTree, FinalZnode, Header, Log, LogEntry, Operation, Outcome,
    Path, Reply, Request, SessionRecord, SessionStep, WatchEvent,
};

/// The time of one step.
pub(super) const STEP: u64 = 1_000_000;
const TIMEOUT_MS: u32 = 4_000;

/// A connection.
struct Line {
    client: u32,
    server: u64,
    session: SessionId,
    sequence: u32,
    proposals: u64,
    arrival: u32,
    identities: Arc<[Id]>,
    last_invoked: u64,
    last_returned: u64,
    seen: i64,
}

/// A server whose state may be behind.
struct Server {
    state: State,
    watches: WatchTable,
    /// How many commands it has applied.
    applied: usize,
}

pub(super) struct World {
    /// All committed commands; the first has zxid 1.
    commands: Vec<Command>,
    servers: BTreeMap<u64, Server>,
    pub(super) history: History,
    lines: BTreeMap<u32, Line>,
    pub(super) now: u64,
    /// The maximum time by which an operation starts before its effect, and ends after it.
    pub(super) spread: (u64, u64),
}

impl World {
    pub(super) fn new() -> Self {
        let server = || Server {
            state: State::new(),
            watches: WatchTable::new(),
            applied: 0,
        };
        Self {
            commands: Vec::new(),
            servers: (1..=3).map(|number| (number, server())).collect(),
            history: History {
                header: Header {
                    servers: vec![1, 2, 3],
                    election: 100 * STEP,
                    tick: 100 * STEP,
                    ..Header::default()
                },
                log: Some(Log::default()),
                ..History::default()
            },
            lines: BTreeMap::new(),
            now: 1_000 * STEP,
            spread: (STEP / 4, STEP / 4),
        }
    }

    /// Commits a command and applies it on one server. The other servers lag behind.
    fn commit(&mut self, server: u64, origin: Origin, action: Action) -> (i64, Answer) {
        let command = Command {
            time_ms: (self.now / STEP).cast_signed(),
            origin,
            rules: Rules::default(),
            action,
        };
        self.commands.push(command.clone());
        let zxid = i64::try_from(self.commands.len()).unwrap();
        let entry = LogEntry::of_command(Zxid(zxid), 1, command);
        self.history.log.as_mut().unwrap().entries.push(entry);
        (zxid, self.catch_up(server).unwrap())
    }

    /// Applies all committed commands on a server. Returns the result of the last one.
    pub(super) fn catch_up(&mut self, number: u64) -> Option<Answer> {
        let server = self.servers.get_mut(&number).unwrap();
        let mut last = None;
        while let Some(command) = self.commands.get(server.applied) {
            server.applied += 1;
            let zxid = Zxid(i64::try_from(server.applied).unwrap());
            let applied = server.state.apply(zxid, command.clone());
            let tell = &mut |event: Event<'_>| {
                for connection in event.connections {
                    let connection = u32::try_from(*connection).unwrap();
                    let line = self.lines.get_mut(&connection).unwrap();
                    let told = line.event(connection, event.kind, event.path, event.acl);
                    self.history.events.extend(told.map(|told| WatchEvent {
                        at: told.at.max(self.now),
                        zxid: Some(zxid.0),
                        ..told
                    }));
                }
            };
            server.watches.trigger(&applied.changes, tell);
            self.history.digests.push(DigestAt {
                server: number,
                zxid: zxid.0,
                digest: server.state.digest(),
            });
            last = Some(applied.reply);
        }
        last
    }

    /// Performs a handshake that opens a session, or resumes `session` with its last-seen zxid.
    fn greet(
        &mut self,
        client: u32,
        server: u64,
        session: Option<(SessionId, i64)>,
    ) -> Option<u32> {
        let number = self.lines.keys().last().map_or(1, |last| last + 1);
        let from = self.now;
        self.now += STEP;
        let password = Password::new([7; 16]);
        let timeout_ms = TIMEOUT_MS.cast_signed();
        let action = match session {
            None => Action::OpenSession {
                timeout_ms,
                password,
            },
            Some((session, _)) => Action::AttachSession {
                session,
                password: password.as_bytes().to_vec().into(),
                timeout_ms,
            },
        };
        let (zxid, answer) = self.commit(server, origin(server, number, 0), action);
        let Answer::Session(grant) = answer else {
            panic!("{answer:?} is no answer to a handshake");
        };
        let granted = grant.map(|grant| grant.session);
        let timeout_ms = TIMEOUT_MS;
        let step = match (session, granted) {
            (None, Some(_)) => SessionStep::Opened { timeout_ms },
            (Some((_, seen)), Some(_)) => SessionStep::Resumed { timeout_ms, seen },
            (_, None) => SessionStep::Refused {
                wrong_password: false,
            },
        };
        let named = granted.or(session.map(|(session, _)| session));
        self.history.sessions.push(SessionRecord {
            client,
            connection: number,
            server,
            session: named.map_or(0, SessionId::get),
            from,
            at: self.now,
            step,
        });
        let line = Line {
            client,
            server,
            session: granted?,
            sequence: 0,
            proposals: 1,
            arrival: 0,
            identities: Arc::new([Id::new("world", "anyone")]),
            last_invoked: self.now,
            last_returned: self.now,
            seen: zxid,
        };
        self.lines.insert(number, line);
        self.now += STEP;
        Some(number)
    }

    /// Opens a session and returns its connection number.
    pub(super) fn open(&mut self, client: u32, server: u64) -> u32 {
        self.greet(client, server, None).unwrap()
    }

    /// Resumes the session on `server`. Returns `None` if the session has ended.
    pub(super) fn resume(&mut self, connection: u32, server: u64) -> Option<u32> {
        let line = &self.lines[&connection];
        let (client, session, seen) = (line.client, line.session, line.seen);
        let watches = &mut self.servers.get_mut(&line.server).unwrap().watches;
        watches.remove_connection(connection.into());
        self.greet(client, server, Some((session, seen)))
    }

    /// Expires the connection's session, as the leader does after a timeout.
    pub(super) fn expire(&mut self, connection: u32) {
        let session = self.lines[&connection].session;
        let known = self
            .servers
            .values()
            .filter_map(|it| it.state.session(session));
        let action = Action::ExpireSession {
            session,
            attached_at: known.map(|it| it.attached_at).max().unwrap_or_default(),
            next_sequence: None,
        };
        self.commit(1, Origin::default(), action);
        self.now += STEP;
    }

    pub(super) fn seen(&self, connection: u32) -> i64 {
        self.lines[&connection].seen
    }

    /// Performs a request and returns its index in the history.
    pub(super) fn ask(&mut self, connection: u32, request: Request) -> usize {
        let outcome = self.serve(connection, &request);
        self.record(connection, request, outcome)
    }

    /// Records a request whose connection ends before the response. It is applied if `is_done`.
    pub(super) fn ask_in_vain(&mut self, connection: u32, request: Request, is_done: bool) {
        if is_done {
            self.serve(connection, &request);
        }
        self.record(connection, request, Outcome::Unknown);
    }

    fn record(&mut self, connection: u32, request: Request, outcome: Outcome) -> usize {
        let (before, after) = self.spread;
        let line = self.lines.get_mut(&connection).unwrap();
        line.last_invoked = line.last_invoked.max(self.now - before);
        line.last_returned = line.last_returned.max(self.now + after);
        line.sequence += 1;
        let zxid = outcome.zxid();
        line.arrival += u32::from(zxid.is_some());
        line.seen = line.seen.max(zxid.unwrap_or_default());
        self.history.operations.push(Operation {
            client: line.client,
            connection,
            server: line.server,
            session: line.session.get(),
            sequence: line.sequence,
            invoked: line.last_invoked,
            returned: zxid.map(|_| line.last_returned),
            arrival: zxid.map_or(0, |_| line.arrival),
            request,
            outcome,
        });
        self.now += STEP;
        self.history.header.duration = self.now;
        self.history.operations.len() - 1
    }

    fn serve(&mut self, connection: u32, request: &Request) -> Outcome {
        let line = self.lines.get_mut(&connection).unwrap();
        let (number, session) = (line.server, line.session);
        if let Request::Authenticate { identity } = request {
            let known = line.identities.iter();
            line.identities = known.chain([identity]).cloned().collect();
            return outcome_of(0, Ok(Response::Empty));
        }
        let wire = request.to_wire().unwrap();
        if request.is_write() {
            let origin = origin(number, connection, line.proposals);
            line.proposals += 1;
            let action = action_of(wire, session, &line.identities);
            let (zxid, answer) = self.commit(number, origin, action);
            let Answer::Write(result) = answer else {
                panic!("{answer:?} is no answer to a write");
            };
            return outcome_of(zxid, result.map_err(OpError::code));
        }
        if let Wire::Sync(_) | Wire::Ping = &wire {
            self.catch_up(number);
        }
        let line = self.lines.get_mut(&connection).unwrap();
        let Server { state, watches, .. } = self.servers.get_mut(&number).unwrap();
        let watcher = u64::from(connection);
        let result = match wire {
            Wire::Sync(sync) => Ok(Response::Path(sync.path.into())),
            Wire::Ping => Ok(Response::Empty),
            Wire::AddWatch(add) => {
                let kind = WatchKind::from_add_watch_mode(add.mode).unwrap();
                watches.add(watcher, &add.path, kind);
                Ok(Response::WatchAdded)
            }
            Wire::RemoveWatches(remove) => {
                let kind = WatcherType::from_code(remove.watcher_type).unwrap();
                match watches.remove(watcher, &remove.path, kind) {
                    true => Ok(Response::Empty),
                    false => Err(ErrorCode::NoWatcher),
                }
            }
            Wire::SetWatches2(set) => {
                let tell = |kind, path: &str| {
                    let acl = state.node_acl(path).unwrap_or_default();
                    let told = line.event(connection, kind, path, &acl);
                    self.history.events.extend(told);
                };
                rearm(watches, watcher, &set, |path| state.stat(path), tell);
                Ok(Response::Empty)
            }
            wire => {
                let reader = Reader {
                    identities: &line.identities,
                    session,
                    skip_acl: false,
                };
                let result = state.read(&query_of(wire), &reader).map_err(OpError::code);
                match (request, result.as_ref().err()) {
                    (Request::Exists { path, watch: true }, None | Some(ErrorCode::NoNode))
                    | (Request::GetData { path, watch: true }, None) => {
                        watches.add(watcher, path, WatchKind::Data);
                    }
                    (Request::GetChildren { path, watch: true }, None) => {
                        watches.add(watcher, path, WatchKind::Child);
                    }
                    _ => {}
                }
                result
            }
        };
        outcome_of(state.last_zxid().0, result)
    }

    /// Adds the trees of all servers.
    pub(super) fn finish(mut self) -> History {
        for number in [1, 2, 3] {
            self.catch_up(number);
            let state = &self.servers[&number].state;
            let mut tree = FinalTree {
                server: number,
                zxid: state.last_zxid().0,
                exact: number != 3,
                digest: Some(state.digest()),
                znodes: BTreeMap::new(),
            };
            walk(state, "/".to_owned(), &mut tree.znodes);
            self.history.trees.push(tree);
        }
        self.history.header.duration = self.now;
        self.history
    }
}

impl Line {
    /// Returns the event to deliver, or `None` if `acl` does not let the client read.
    fn event(
        &mut self,
        connection: u32,
        kind: EventType,
        path: &str,
        acl: &[Acl],
    ) -> Option<WatchEvent> {
        if !quorate_state::permits(acl, Perms::READ, &self.identities) {
            return None;
        }
        self.arrival += 1;
        Some(WatchEvent {
            client: self.client,
            connection,
            server: self.server,
            session: self.session.get(),
            arrival: self.arrival,
            at: self.last_returned,
            kind: EventKind::from_code(kind.code()).unwrap(),
            path: path.into(),
            zxid: None,
        })
    }
}

fn walk(state: &State, path: String, znodes: &mut BTreeMap<Path, FinalZnode>) {
    let reader = Reader {
        identities: &[],
        session: SessionId::new(1).unwrap(),
        skip_acl: true,
    };
    let names = state.read(&Query::GetChildren { path: path.clone() }, &reader);
    let Ok(Response::Strings(names)) = names else {
        panic!("{path}: {names:?}");
    };
    for name in names {
        walk(
            state,
            format!("{}/{name}", path.trim_end_matches('/')),
            znodes,
        );
    }
    let key = path.as_str().into();
    let Ok(Response::Data { data, stat }) = state.read(&Query::GetData { path }, &reader) else {
        panic!("{key} has no data");
    };
    let data = Data(data.map(|data| data.into_owned().into()));
    znodes.insert(key, FinalZnode { data, stat });
}

fn origin(server: u64, connection: u32, sequence: u64) -> Origin {
    let number = connection.into();
    Origin {
        connection: Connection { server, number },
        sequence,
    }
}

fn outcome_of(zxid: i64, result: Result<Response<'_>, ErrorCode>) -> Outcome {
    match result.map(Reply::of_wire) {
        Ok(reply) => Outcome::Done { zxid, reply },
        Err(code) => Outcome::Refused {
            zxid,
            code: code.code(),
        },
    }
}

fn action_of(wire: Wire, session: SessionId, identities: &Arc<[Id]>) -> Action {
    let write = match wire {
        Wire::Create(it) => Write::Create(it),
        Wire::Create2(it) => Write::Create2(it),
        Wire::CreateContainer(it) => Write::CreateContainer(it),
        Wire::CreateTtl(it) => Write::CreateTtl(it),
        Wire::Delete(it) => Write::Delete(it),
        Wire::SetData(it) => Write::SetData(it),
        Wire::SetAcl(it) => Write::SetAcl(it),
        Wire::Multi(it) => Write::Multi(it),
        Wire::CloseSession => return Action::CloseSession { session },
        other => panic!("{other:?} is no write"),
    };
    Action::Write {
        session,
        identities: Arc::clone(identities),
        write,
        advances_enabled: false,
    }
}

fn query_of(wire: Wire) -> Query {
    match wire {
        Wire::Exists(it) => Query::Exists { path: it.path },
        Wire::GetData(it) => Query::GetData { path: it.path },
        Wire::GetAcl(it) => Query::GetAcl { path: it.path },
        Wire::GetChildren2(it) => Query::GetChildren2 { path: it.path },
        Wire::GetAllChildrenNumber(it) => Query::GetAllChildrenNumber { path: it.path },
        Wire::GetEphemerals(it) => Query::GetEphemerals { prefix: it.prefix },
        Wire::MultiRead(it) => Query::MultiRead(it),
        other => panic!("{other:?} is no read"),
    }
}
