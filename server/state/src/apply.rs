//! Applies committed commands to the replicated state.
//!
//! [`State::apply`] is the only way to change a [`State`]. It is deterministic: it uses no clock, no randomness and no
//! iteration over unordered maps. A refusal ([`OpError`]) is an ordinary result and consumes its zxid, so that replicas
//! agree on numbering. Failures that can differ between replicas, such as a full disk, never reach this module: the
//! server stops instead.

use std::borrow::Cow;

use quorate_protocol::{Id, Password, Response, SessionId, Zxid, request};

use crate::applied::{Applied, Change, Reply, SessionEvent, SessionGrant};
use crate::command::{Action, Command, Origin, Rules, Write};
use crate::error::OpError;
use crate::kv;
use crate::sessions::{Inadmissible, Session};
use crate::state::State;
use crate::tree::{Author, Decisions, Plan, check_flags};

impl State {
    /// Applies one command. It never fails: a refusal is a reply.
    pub fn apply(&mut self, zxid: Zxid, command: Command) -> Applied {
        let author = match &command.action {
            Action::Write {
                session,
                identities,
                ..
            } => Some((*session, identities.clone())),
            Action::OpenSession { .. }
            | Action::AttachSession { .. }
            | Action::CloseSession { .. }
            | Action::ExpireSession { .. }
            | Action::Reap { .. }
            | Action::Marker { .. }
            | Action::Admit { .. }
            | Action::Kv(_)
            | Action::CompactImport(_) => None,
        };
        let applied = self.run(zxid, command);
        if !applied.changes.is_empty() {
            self.history.note_author(zxid, author);
        }
        self.advance(zxid, &applied.changes);
        applied
    }

    /// Prefetches the znodes that these commands set into the CPU cache, to speed up applying them.
    pub fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a Command>) {
        let writes = commands.filter_map(|command| match &command.action {
            Action::Write {
                write: Write::SetData(request),
                ..
            } => Some(request),
            _ => None,
        });
        self.tree.prefetch(&writes.collect::<Vec<_>>());
    }

    /// Returns the reply that a write would get now, if it fails before passing a permission check to change the tree.
    /// `None` does not mean that the write would succeed.
    pub fn refusal(&self, command: &Command) -> Option<Result<Response<'static>, OpError>> {
        let Action::Write {
            session,
            identities,
            write,
            advances_enabled,
        } = &command.action
        else {
            return None;
        };
        if self.sessions.get(*session)?.connection() != command.origin.connection {
            return None;
        }
        let author = Author {
            zxid: self.last_zxid(),
            time_ms: command.time_ms,
            session: *session,
            identities,
            rules: command.rules,
            advances_enabled: *advances_enabled,
            decisions: &Decisions::default(),
        };
        self.tree.refusal(&author, write)
    }

    /// Like [`State::apply`], for a command whose reply no client waits for. The reply omits the keys that ranges and
    /// deletes would return, so it needs no memory for them. The state changes in the same way.
    pub fn apply_unawaited(&mut self, zxid: Zxid, command: Command) -> Applied {
        match command.action {
            Action::Kv(command) => {
                let outcome = kv::apply_with(&mut self.kv, zxid, *command, kv::Pairs::Omitted);
                self.advance(zxid, &[]);
                told(Reply::Kv(outcome))
            }
            _ => self.apply(zxid, command),
        }
    }

    fn run(&mut self, zxid: Zxid, command: Command) -> Applied {
        let Command {
            time_ms,
            origin,
            rules,
            action,
        } = command;
        match action {
            Action::OpenSession {
                timeout_ms,
                password,
            } => self.open_session(zxid, origin, timeout_ms, password),
            Action::AttachSession {
                session,
                password,
                timeout_ms,
            } => self.attach_session(zxid, origin, session, &password.0, timeout_ms),
            Action::CloseSession { session } => self.close_session(zxid, origin, session),
            Action::ExpireSession {
                session,
                attached_at,
                next_sequence,
            } => self.expire_session(zxid, session, attached_at, next_sequence),
            Action::Write {
                session,
                identities,
                write,
                advances_enabled,
            } => {
                let terms = (zxid, time_ms, rules, advances_enabled);
                self.write(terms, origin, session, &identities, write)
            }
            Action::Reap {
                paths,
                never_used_ms,
            } => self.reap(zxid, time_ms, &paths, never_used_ms),
            Action::Kv(command) => told(Reply::Kv(kv::apply(&mut self.kv, zxid, *command))),
            Action::CompactImport(compaction) => {
                let outcome = kv::compact_import(self.kv.as_deref_mut(), zxid, &compaction);
                told(Reply::Kv(outcome))
            }
            Action::Marker { .. } => told(Reply::Nobody),
            Action::Admit {
                server,
                incarnation,
            } => {
                self.incarnations.insert(server, incarnation);
                told(Reply::Nobody)
            }
        }
    }

    fn open_session(
        &mut self,
        zxid: Zxid,
        origin: Origin,
        timeout_ms: i32,
        password: Password,
    ) -> Applied {
        // Zxids are unique, so session ids are too.
        let id = Session::id_of(origin.connection.server, zxid)
            .filter(|id| self.sessions.get(*id).is_none());
        match id {
            Some(id) => {
                // An empty password requests ZooKeeper's, so that the session survives a migration back to ZooKeeper.
                // That password depends on the id, which is known only here.
                let password = match password == Password::default() {
                    true => Password::of_zookeeper(id),
                    false => password,
                };
                self.grant(Session::new(id, password, timeout_ms, origin, zxid), None)
            }
            None => told(Reply::Session(None)),
        }
    }

    fn attach_session(
        &mut self,
        zxid: Zxid,
        origin: Origin,
        id: SessionId,
        password: &[u8],
        timeout_ms: i32,
    ) -> Applied {
        let known = self.sessions.get(id).copied();
        let Some(before) = known.filter(|session| session.password().matches(password)) else {
            return told(Reply::Session(None));
        };
        if before.connection() == origin.connection {
            return told(Reply::Void);
        }
        self.grant(
            Session::new(id, before.password(), timeout_ms, origin, zxid),
            Some(before),
        )
    }

    /// Attaches the session to its new connection, detaching it from the previous one.
    fn grant(&mut self, session: Session, before: Option<Session>) -> Applied {
        self.sessions.put(session);
        Applied {
            reply: Reply::Session(Some(SessionGrant {
                session: session.id(),
                password: session.password(),
                timeout_ms: session.timeout_ms,
            })),
            changes: Vec::new(),
            session: Some(SessionEvent::Attached {
                session: session.id(),
                connection: session.connection(),
                timeout_ms: session.timeout_ms,
                attached_at: session.attached_at,
                from: before
                    .map(|before| before.connection())
                    .filter(|from| *from != session.connection()),
            }),
        }
    }

    fn close_session(&mut self, zxid: Zxid, origin: Origin, id: SessionId) -> Applied {
        match self.sessions.admit(id, origin) {
            Ok(()) => {}
            Err(Inadmissible::OutOfOrder) => return told(Reply::Void),
            Err(Inadmissible::Refused(error)) => return told(Reply::Write(Err(error))),
        }
        self.end_session(zxid, id, false, Reply::Write(Ok(Response::Empty)))
    }

    /// Expires a session, unless it was reattached or has written since the leader found it timed out. In that case the
    /// client has been, or will be, sent a successful response.
    fn expire_session(
        &mut self,
        zxid: Zxid,
        id: SessionId,
        attached_at: Zxid,
        next_sequence: Option<u64>,
    ) -> Applied {
        let Some(session) = self.sessions.get(id) else {
            return told(Reply::Nobody);
        };
        let was_silent = session.attached_at == attached_at
            && next_sequence.is_none_or(|seen| seen == session.next_sequence());
        if was_silent {
            return self.end_session(zxid, id, true, Reply::Nobody);
        }
        Applied {
            session: Some(SessionEvent::Spared { session: id }),
            ..told(Reply::Nobody)
        }
    }

    fn end_session(&mut self, zxid: Zxid, id: SessionId, expired: bool, reply: Reply) -> Applied {
        let mut changes = Vec::new();
        self.tree.end_session(id, zxid, &mut changes);
        let session = self.sessions.remove(id);
        Applied {
            reply,
            changes,
            session: session.map(|session| SessionEvent::Ended {
                session: id,
                connection: session.connection(),
                expired,
            }),
        }
    }

    fn reap(&mut self, zxid: Zxid, time_ms: i64, paths: &[String], never_used_ms: i64) -> Applied {
        let mut changes = Vec::new();
        for path in paths {
            self.tree
                .reap(path, zxid, time_ms, never_used_ms, &mut changes);
        }
        Applied {
            reply: Reply::Nobody,
            changes,
            session: None,
        }
    }

    fn write(
        &mut self,
        (zxid, time_ms, rules, advances_enabled): (Zxid, i64, Rules, bool),
        origin: Origin,
        session: SessionId,
        identities: &[Id],
        write: Write,
    ) -> Applied {
        let admitted = match self.sessions.admit(session, origin) {
            Ok(()) => Ok(()),
            Err(Inadmissible::OutOfOrder) => return told(Reply::Void),
            Err(Inadmissible::Refused(error @ OpError::SessionMoved)) => {
                return told(Reply::Write(Err(error)));
            }
            Err(Inadmissible::Refused(error)) => Err(error),
        };
        let decisions = Decisions::default();
        let author = Author {
            zxid,
            time_ms,
            session,
            identities,
            rules,
            advances_enabled,
            decisions: &decisions,
        };
        let mut changes = Vec::new();
        let result = self.judge(&author, admitted, write, &mut changes);
        Applied {
            reply: Reply::Write(result),
            changes,
            session: None,
        }
    }

    /// Executes a write. As in ZooKeeper, errors that depend only on the request take precedence over session errors.
    fn judge(
        &mut self,
        author: &Author<'_>,
        admitted: Result<(), OpError>,
        write: Write,
        changes: &mut Vec<Change>,
    ) -> Result<Response<'static>, OpError> {
        let rules = author.rules;
        match write {
            Write::Create(r) => {
                let plan = Plan::of_create(r.flags, rules)?;
                admitted?;
                let (path, _) =
                    self.tree
                        .create(author, plan, r.path, r.data.as_ref(), &r.acl, changes)?;
                Ok(Response::Path(Cow::Owned(path)))
            }
            Write::Create2(r) => {
                let plan = Plan::of_create(r.flags, rules)?;
                admitted?;
                self.create2(author, plan, r, changes)
            }
            Write::CreateContainer(r) => {
                let plan = Plan::of_create_container(r.flags, rules)?;
                admitted?;
                self.create2(author, plan, r, changes)
            }
            Write::CreateTtl(r) => {
                let plan = Plan::of_create_ttl(r.flags, r.ttl_ms, rules)?;
                admitted?;
                let create = request::Create {
                    path: r.path,
                    data: r.data,
                    acl: r.acl,
                    flags: r.flags,
                };
                self.create2(author, plan, create, changes)
            }
            Write::Delete(r) => {
                admitted?;
                self.tree.delete(author, &r.path, r.version, changes)?;
                Ok(Response::Empty)
            }
            Write::SetData(r) => {
                admitted?;
                self.tree
                    .set_data(author, &r.path, r.data.as_ref(), r.version, changes)
                    .map(Response::Stat)
            }
            Write::SetAcl(r) => {
                admitted?;
                self.tree
                    .set_acl(author, &r.path, &r.acl, r.version)
                    .map(Response::Stat)
            }
            Write::Multi(ops) => {
                check_flags(&ops)?;
                admitted?;
                Ok(Response::Multi(self.tree.multi(author, ops, changes)))
            }
            Write::Extended(write) => {
                admitted?;
                self.tree.extended(author, write, changes)
            }
            Write::Reconfig(_) => Err(OpError::ReconfigDisabled),
        }
    }

    fn create2(
        &mut self,
        author: &Author<'_>,
        plan: Plan,
        r: request::Create,
        changes: &mut Vec<Change>,
    ) -> Result<Response<'static>, OpError> {
        let (path, id) =
            self.tree
                .create(author, plan, r.path, r.data.as_ref(), &r.acl, changes)?;
        Ok(Response::PathStat {
            path: Cow::Owned(path),
            stat: self.tree.nodes().stat(id),
        })
    }
}

/// A result that changed nothing.
fn told(reply: Reply) -> Applied {
    Applied {
        reply,
        changes: Vec::new(),
        session: None,
    }
}
