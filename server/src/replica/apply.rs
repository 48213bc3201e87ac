//! Applies committed entries: changes the state, fires watches and responds to this server's clients.
//!
//! Everything that only reports on entries is in [`super::observers`].

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_protocol::Zxid;
use quorate_state::{Action, Applied, Command, Connection, Origin, Reply, SessionEvent, State};

use super::checkpoints::Checkpoints;
use super::events::{EVENTS_AT_ONCE, Watches};
use super::observers::Observers;
use super::outbox::{Disconnect, Outbox};
use super::{CommittedEntry, Outcome, Replica};
use crate::metrics::Tally;

/// A smaller batch has too few cache misses to overlap.
const PREFETCHED_ENTRIES_MIN: usize = 4;

/// The responses that one batch has queued.
#[derive(Default)]
struct Responses {
    tally: Tally,
    /// The outbox of each run of responses to one connection. Waking a task can take a system call, so these are signalled
    /// after the state is released.
    outboxes: Vec<Arc<Outbox>>,
}

impl Replica {
    /// Applies committed entries in log order, and records the outcomes of this server's own commands in `outcome`.
    pub(crate) fn apply_entries(
        &self,
        entries: impl IntoIterator<Item = CommittedEntry>,
        outcome: &mut Outcome,
    ) {
        outcome.clear();
        let now_us = self.clock.monotonic_us();
        let entries: Vec<CommittedEntry> = entries.into_iter().collect();
        let mut observers = Observers::new(self, &entries, now_us);
        let mut queued = Responses::default();
        if entries.len() >= PREFETCHED_ENTRIES_MIN {
            let commands = entries.iter().flat_map(|entry| &entry.command);
            self.read_state().prefetch(commands);
        }
        let mut state = self.state.write();
        let mut watches = self.lock_watches();
        observers.begin(&state);
        for entry in entries {
            let (zxid, previous) = (entry.zxid, state.last_zxid());
            if Checkpoints::is_one(previous) {
                self.checkpoints.lock().note(previous, state.digest());
            }
            let Some(command) = entry.command else {
                match &entry.configuration {
                    None => state.skip(zxid),
                    Some(configuration) => {
                        let changes = state.configure(zxid, configuration);
                        self.fire(&mut watches, zxid, &changes);
                    }
                }
                observers.after_raft_entry(&entry, &state);
                continue;
            };
            let origin = command.origin;
            let observation = observers.before_command(&command, &state);
            let applied = self.execute(&mut state, zxid, command, now_us);
            observers.after_command(observation, (zxid, entry.term), &applied, &state);
            if origin.connection.server == self.server && origin.connection.number != 0 {
                if matches!(applied.reply, Reply::Void) {
                    outcome.void.push(origin);
                    continue;
                }
                outcome.applied.push(origin);
            }
            if self.is_awaited(origin) && !matches!(applied.reply, Reply::Kv(_)) {
                // The command was replaced, because a member cannot apply it.
                let rejected = Err(quorate_state::kv::Error::NotOpen);
                self.kv
                    .on_applied(&state, Some(origin.sequence), rejected, now_us / 1000);
            }
            if let Reply::Kv(answer) = applied.reply {
                let sequence = self.is_awaited(origin).then_some(origin.sequence);
                self.kv.on_applied(&state, sequence, answer, now_us / 1000);
                continue;
            }
            self.fire(&mut watches, zxid, &applied.changes);
            let locked = (&*state, &mut *watches);
            self.reply(
                locked,
                zxid,
                origin.connection,
                applied,
                now_us,
                &mut queued,
            );
        }
        self.handshake_facts.update(&state);
        self.publish_size(&state);
        self.kv.publish(&state);
        if self.deliver(&mut watches, EVENTS_AT_ONCE) {
            self.events_pending.notify_one();
        }
        drop(watches);
        observers.unlock_and_finish(state, &queued.tally);
        for outbox in queued.outboxes {
            outbox.signal(&mut outbox.lock());
        }
        self.applied.notify_waiters();
    }

    fn execute(&self, state: &mut State, zxid: Zxid, command: Command, now_us: u64) -> Applied {
        // A connection of this server has already touched its session, when the request arrived.
        if let Action::Write { session, .. } = &command.action
            && command.origin.connection.server != self.server
        {
            self.sessions.touch(&[*session], now_us / 1000);
        }
        match self.is_awaited(command.origin) {
            true => state.apply(zxid, command),
            false => state.apply_unawaited(zxid, command),
        }
    }

    /// Returns true if this process proposed the command for an etcd client.
    fn is_awaited(&self, origin: Origin) -> bool {
        origin.connection.server == self.server && origin.connection.number == self.kv_connection
    }

    /// Responds to the origin if it is a connection of this server, and closes the connections that a session event ends.
    fn reply(
        &self,
        (state, watches): (&State, &mut Watches),
        zxid: Zxid,
        origin: Connection,
        applied: Applied,
        now_us: u64,
        Responses { tally, outboxes }: &mut Responses,
    ) {
        if let Some(event) = applied.session {
            self.on_session_event(event, origin);
        }
        if origin.server != self.server || origin.number == 0 {
            return;
        }
        let is_origin = |outbox: &&Arc<Outbox>| outbox.number() == origin.number;
        if outboxes.last().filter(is_origin).is_none() {
            let registered = self.outboxes.get(&origin.number);
            outboxes.extend(registered.map(|entry| Arc::clone(&entry)));
        }
        let Some(outbox) = outboxes.last().filter(is_origin) else {
            return;
        };
        let mut responder = self.responder(state, Some(watches), outbox, now_us, tally);
        responder.give_reply(zxid, applied.reply);
        responder.give_ready_replies();
        // An outbox that is filling up must drain during the batch.
        if responder.inner.holds_back_replies() {
            outbox.signal(&mut responder.inner);
        }
        drop(responder);
        self.limit_overflow(outbox);
    }

    fn on_session_event(&self, event: SessionEvent, origin: Connection) {
        self.sessions.on_event(&event, self.clock.monotonic_ms());
        match event {
            SessionEvent::Attached {
                from: Some(from),
                connection,
                ..
            } if from != connection => {
                self.cut(from, Disconnect::SessionMoved);
            }
            SessionEvent::Ended {
                connection,
                expired,
                ..
            } if expired && origin.number != 0 => {
                // An administrator's request. The client learns of it when it reconnects.
                self.cut(connection, Disconnect::SessionRefused);
            }
            SessionEvent::Ended {
                connection,
                expired,
                ..
            } if expired => {
                self.metrics.sessions_expired.fetch_add(1, Relaxed);
                self.cut(connection, Disconnect::SessionExpired);
            }
            // A session that its own client closes gets a response first.
            SessionEvent::Ended { connection, .. } if connection != origin => {
                self.cut(connection, Disconnect::SessionClosed);
            }
            _ => {}
        }
    }

    fn cut(&self, connection: Connection, reason: Disconnect) {
        if connection.server == self.server
            && let Some(outbox) = self.outboxes.get(&connection.number)
        {
            outbox.cut(reason);
        }
    }
}
