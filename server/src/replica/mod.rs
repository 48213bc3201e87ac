//! This server's copy of the state, and the only place where its clients access that state.
//!
//! Applying a committed command, firing its watches and responding to its client happen in one critical section; so do
//! a read, the registration of its watch and its response. This guarantees read-your-writes, the order of a session's
//! responses, and that an event precedes any response that reflects its change. When many events fire, most are queued
//! (`pending_events`), and a connection receives its queued events before any further response.
//!
//! Lock order: state, then watches, then one outbox at a time. No code waits while holding these locks. Work that holds
//! the state for a long time runs on a separate thread (`long_work`).

mod apply;
pub mod budget;
pub(crate) mod checkpoints;
pub(crate) mod defragmentation;
mod events;
pub(crate) mod extensions;
mod handshake_facts;
mod kv;
mod listing;
mod long_work;
mod memory;
mod observers;
pub mod outbox;
mod overflow;
mod pending_events;
mod responder;
pub(crate) mod session_tracker;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use quorate_protocol::{Acl, Id, Perms, SessionId, Zxid};
use quorate_state::{Command, Configuration, Origin, State, StateView, WatchTable, permits};
use tokio::sync::{Notify, Semaphore};

pub use self::witness::Witness;
use crate::locks::Locks;
use crate::metrics::{Metrics, Tally};
use crate::replica::outbox::{
    Disconnect, Inner, LocalReply, LocalRequest, Outbox, PendingReply, ReplyHandle,
};
use crate::replica::session_tracker::SessionTracker;
use crate::security::audit::AuditLog;
use crate::system::clock::Clock;
use crate::system::pause::Pause;

use checkpoints::{Checkpoints, Digests};
use events::Watches;
use extensions::Extensions;
use handshake_facts::HandshakeFacts;
use kv::Kv;
use responder::Responder;

/// How many watches of a closed connection are removed under one lock: about a millisecond of work.
const FORGOTTEN_AT_ONCE: usize = 2_000;

/// How long one connection's responses may hold the state lock and the thread. The remaining responses are parked until
/// other connections have had a turn. Most batches take a tenth of this.
const TURN_MAX_US: u64 = 1_000;

/// The memory that a contender takes in the lock index, averaged over shared and distinct locks.
pub(crate) const CONTENDER_BYTES: u64 = 1 << 10;
/// The lock index always has capacity for this many contenders. Dropping a smaller index would gain too little.
pub(crate) const CONTENDERS_KEPT: usize = 1_000;

/// A committed log entry that is ready to be applied.
#[derive(Debug)]
pub(crate) struct CommittedEntry {
    pub(crate) zxid: Zxid,
    /// The term of the leader that appended it.
    pub(crate) term: u64,
    /// `None` for the Raft library's own entries.
    pub(crate) command: Option<Command>,
    /// The membership that an entry of the Raft library sets.
    pub(crate) configuration: Option<Configuration>,
}

/// The outcome of one `Replica::apply_entries` call for the commands that this server's connections proposed.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Commands that were applied in sequence. Any waiting client has been answered.
    pub applied: Vec<Origin>,
    /// Commands that were out of sequence for their connection and had no effect.
    pub void: Vec<Origin>,
}

impl Outcome {
    fn clear(&mut self) {
        self.applied.clear();
        self.void.clear();
    }
}

/// The state, the watches of this server's clients, and their outboxes.
#[derive(Debug)]
pub struct Replica {
    server: u64,
    skip_acl: bool,
    state: RwLock<State>,
    pause: Arc<Pause>,
    handshake_facts: HandshakeFacts,
    watches: Mutex<Watches>,
    /// Whether any connection has pending events, readable without locking the watches. Set to true only under the
    /// state lock.
    has_pending_events: AtomicBool,
    /// Wakes the task that delivers pending events.
    events_pending: Notify,
    outboxes: DashMap<u64, Arc<Outbox>>,
    /// The limit for the overflow of all outboxes together.
    overflow_bytes_max: AtomicUsize,
    /// Limits the number of child lists that are being built incrementally.
    listings: Arc<Semaphore>,
    /// Locked only while holding the state lock.
    checkpoints: Mutex<Checkpoints>,
    sessions: Arc<SessionTracker>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// Wakes tasks that wait for a zxid to be applied.
    applied: Notify,
    witness: Option<Arc<dyn Witness>>,
    audit: AuditLog,
    locks: Arc<Locks>,
    extensions: Extensions,
    kv: Kv,
    /// The connection number that key-value commands carry during this run of the server.
    kv_connection: u64,
    stored_bytes: AtomicU64,
    pub(crate) affordable: memory::Affordable,
}

impl Replica {
    /// `seed` keeps clients from choosing paths that collide in the watch table: it must be random.
    #[expect(
        clippy::too_many_arguments,
        reason = "called once, where everything is wired up"
    )]
    pub fn new(
        server: u64,
        seed: u64,
        skip_acl: bool,
        state: State,
        sessions: Arc<SessionTracker>,
        metrics: Arc<Metrics>,
        clock: Arc<dyn Clock>,
        witness: Option<Arc<dyn Witness>>,
    ) -> Self {
        let pause = Arc::<Pause>::default();
        let locks = Locks::new(CONTENDERS_KEPT, metrics.lock_directories_max);
        let locks = Arc::new(locks.with_pause(Arc::clone(&pause)));
        locks.rebuild(&state);
        Self {
            server,
            skip_acl,
            pause,
            handshake_facts: HandshakeFacts::of(&state),
            kv: Kv::new(&state, clock.monotonic_ms()),
            kv_connection: 0,
            stored_bytes: state.footprint().total_bytes().into(),
            affordable: memory::Affordable::default(),
            locks,
            extensions: Extensions::default(),
            state: RwLock::new(state),
            watches: Mutex::new(Watches::new(seed)),
            has_pending_events: AtomicBool::new(false),
            events_pending: Notify::new(),
            outboxes: DashMap::new(),
            overflow_bytes_max: usize::MAX.into(),
            listings: Arc::new(Semaphore::new(listing::LISTINGS_MAX)),
            checkpoints: Mutex::default(),
            sessions,
            metrics,
            clock,
            applied: Notify::new(),
            witness,
            audit: AuditLog::default(),
        }
    }

    /// Records the changes made by this server's clients in `audit`.
    #[must_use]
    pub(crate) fn with_audit(self, audit: AuditLog) -> Self {
        Self { audit, ..self }
    }

    /// Sets the connection number of the key-value commands whose waiters this replica answers.
    #[must_use]
    pub(crate) fn with_kv_connection(self, kv_connection: u64) -> Self {
        Self {
            kv_connection,
            ..self
        }
    }

    #[must_use]
    pub(crate) fn with_extensions(mut self, extensions: Extensions) -> Self {
        self.state.get_mut().keep_history(extensions.history_bytes);
        Self { extensions, ..self }
    }

    pub(crate) fn extensions(&self) -> &Extensions {
        &self.extensions
    }

    pub(crate) fn handshake_facts(&self) -> &HandshakeFacts {
        &self.handshake_facts
    }

    pub(crate) fn locks(&self) -> &Arc<Locks> {
        &self.locks
    }

    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    pub fn last_zxid(&self) -> Zxid {
        self.read_state().last_zxid()
    }

    /// Returns an immutable view of the current state, for a snapshot.
    pub fn view(&self) -> StateView {
        self.read_state().view()
    }

    /// Replaces the state with a snapshot from another server. Connections are closed, because this server has not seen
    /// the changes between the two states. When clients reconnect, their watches are compared with the new state.
    pub fn replace(&self, state: State) {
        self.replace_with(|_| state);
    }

    /// Like [`Replica::replace`]. `load` may empty the old state, which no reader sees again.
    pub(crate) fn replace_with(&self, load: impl FnOnce(&mut State) -> State) {
        {
            let mut current = self.state.write();
            self.drop_lock_index();
            let state = load(&mut current);
            let now_ms = self.clock.monotonic_ms();
            self.locks.reset_contention();
            self.metrics.sequence_numbers.clear();
            self.locks.rebuild(&state);
            self.sessions.clear();
            self.checkpoints.lock().clear();
            *current = state;
            self.handshake_facts.update(&current);
            self.publish_size(&current);
            current.keep_history(self.extensions.history_bytes);
            if let Some(witness) = &self.witness {
                witness.on_replace(&current);
            }
            let open = current
                .sessions()
                .map(|(id, session)| (id, session.timeout_ms, session.attached_at));
            self.sessions.restart(open, now_ms);
            self.kv.restart(&current, now_ms);
            // Before anybody reads: a client that is told the new zxid would set its watches again as of that.
            self.cut_all(Disconnect::StateReplaced);
        }
        self.applied.notify_waiters();
    }

    /// Returns the connections that have requested a session. Four-letter words are answered in every state.
    fn client_connections(&self) -> impl Iterator<Item = Arc<Outbox>> {
        let connections = self.connections().into_values();
        connections.filter(|outbox| !outbox.lock().may_be_probe)
    }

    /// Closes all connections that have requested a session, without sending anything more.
    pub(crate) fn cut_all(&self, reason: Disconnect) {
        for outbox in self.client_connections() {
            outbox.cut(reason);
        }
    }

    /// Closes the connections with read-only sessions (served without a quorum) if `read_only` is true, and those with
    /// regular sessions otherwise.
    pub(crate) fn cut_sessions(&self, read_only: bool, reason: Disconnect) {
        for outbox in self.client_connections() {
            if outbox.lock().is_read_only() == read_only {
                outbox.cut(reason);
            }
        }
    }

    /// Closes connections with a request that has waited too long for the log or the leader. `limit` maps the session
    /// timeout to the longest allowed wait.
    pub(crate) fn cut_overdue(&self, limit: impl Fn(Duration) -> Duration, reason: Disconnect) {
        let now_us = self.clock.monotonic_us();
        for outbox in self.client_connections() {
            let inner = outbox.lock();
            let timeout_ms = inner.session().map_or(0, |it| it.timeout_ms.unsigned_abs());
            let since_us = inner.pending.waiting_since_us();
            drop(inner);
            let waited =
                since_us.map(|since_us| Duration::from_micros(now_us.saturating_sub(since_us)));
            if waited >= Some(limit(Duration::from_millis(timeout_ms.into()))) {
                outbox.cut(reason);
            }
        }
    }

    /// Closes the given connections without sending anything more.
    pub(crate) fn cut_those(&self, numbers: &[u64], reason: Disconnect) {
        for number in numbers {
            if let Some(outbox) = self.outboxes.get(number) {
                outbox.cut(reason);
            }
        }
    }

    /// Changes the state without a log entry, to simulate divergence.
    #[cfg(test)]
    pub(crate) fn corrupt(&self) {
        let mut state = self.state.write();
        let zxid = state.last_zxid();
        let wrong = Configuration {
            members: "server.7=nowhere:1:2:participant\n".to_owned(),
            changed_ms: i64::MAX,
            servers: (0..=u64::from(u8::MAX)).collect(),
        };
        state.configure(zxid, &wrong);
    }

    /// Returns the digests of the state at the recent checkpoints and at the current zxid.
    pub fn digests(&self) -> Digests {
        let state = self.read_state();
        let now = (state.last_zxid(), state.digest());
        self.checkpoints.lock().iter().chain([now]).collect()
    }

    /// Calls `look` with the state locked, for status pages and timers.
    pub fn inspect<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.read_state())
    }

    /// Calls `look` with the watch table locked, for status pages.
    pub(crate) fn inspect_watches<T>(&self, look: impl FnOnce(&WatchTable) -> T) -> T {
        look(&self.lock_watches().table)
    }

    /// Waits until `zxid` has been applied here. Returns false if the timeout `patience` elapses first. Cancel safe.
    pub(crate) async fn wait_applied(&self, zxid: Zxid, patience: Duration) -> bool {
        tokio::time::timeout(patience, self.reach(zxid))
            .await
            .is_ok()
    }

    /// Waits until `zxid` has been applied here. Cancel safe.
    pub async fn reach(&self, zxid: Zxid) {
        self.when(|| self.last_zxid() >= zxid).await;
    }

    /// Waits until `session` has ended, or was attached after `attached_at`. Cancel safe.
    pub(crate) async fn until_changed(&self, session: SessionId, attached_at: Zxid) {
        let is_as_it_was = |state: &State| {
            let session = state.session(session);
            session.is_some_and(|session| session.attached_at == attached_at)
        };
        self.when(|| !self.inspect(is_as_it_was)).await;
    }

    /// Waits for a condition that only applying entries can make true.
    async fn when(&self, is_so: impl Fn() -> bool) {
        loop {
            self.pause.over().await;
            let woken = self.applied.notified();
            tokio::pin!(woken);
            woken.as_mut().enable();
            if is_so() {
                return;
            }
            woken.await;
        }
    }

    pub fn register(&self, outbox: Arc<Outbox>) {
        self.outboxes.insert(outbox.number(), outbox);
    }

    /// Removes a closed connection and its watches.
    pub(crate) fn unregister(&self, number: u64) {
        if let Some((_, outbox)) = self.outboxes.remove(&number) {
            outbox.lock().discard();
        }
        // Watches that remain between two batches notify no client, because the outbox is gone.
        loop {
            let mut watches = self.lock_watches();
            watches.pending.forget(number);
            let is_done = watches.table.remove_some_of(number, FORGOTTEN_AT_ONCE);
            MutexGuard::unlock_fair(watches);
            if is_done {
                return;
            }
        }
    }

    pub fn is_connected(&self, number: u64) -> bool {
        self.outboxes.contains_key(&number)
    }

    /// Returns all connections, ordered by number.
    pub fn connections(&self) -> BTreeMap<u64, Arc<Outbox>> {
        self.outboxes
            .iter()
            .map(|entry| (*entry.key(), Arc::clone(entry.value())))
            .collect()
    }

    pub(crate) fn connection_count(&self) -> usize {
        self.outboxes.len()
    }

    /// Answers one connection's requests in order, or parks them behind its outstanding requests. Responses that were
    /// parked for lack of capacity or time go first; the connection calls this again as long as any of them are ready.
    pub fn answer(&self, outbox: &Outbox, requests: &mut Vec<LocalReply>) {
        // A parked response may touch watches. Responses that are parked after this check wait for the next call.
        let has_ready = outbox.lock().has_ready_reply();
        if requests.is_empty() && !has_ready {
            return;
        }
        let state = self.read_state();
        let touches_watches = has_ready
            || self.has_pending_events.load(Acquire)
            || requests.iter().any(|local| local.request.touches_watches());
        let mut watches = touches_watches.then(|| self.lock_watches());
        let mut tally = Tally::default();
        let now_us = self.clock.monotonic_us();
        let mut responder =
            self.responder(&state, watches.as_deref_mut(), outbox, now_us, &mut tally);
        let mut is_over = false;
        while has_ready
            && !is_over
            && responder.inner.has_ready_reply()
            && let Some(local) = responder.inner.pending.pop_ready()
        {
            is_over = !responder.give(local) || self.clock.monotonic_us() - now_us > TURN_MAX_US;
        }
        for local in requests.drain(..) {
            if !matches!(local.request, LocalRequest::SetWatchesPart(_)) {
                responder.inner.count_received(local.op, local.xid);
            }
            if is_over
                || responder.inner.pending.count() > 0
                || responder.inner.holds_back_replies()
            {
                responder.inner.pending.push(PendingReply::Local(local));
            } else {
                is_over =
                    !responder.give(local) || self.clock.monotonic_us() - now_us > TURN_MAX_US;
            }
        }
        drop(responder);
        self.limit_overflow(outbox);
        drop(watches);
        drop(state);
        self.metrics.add(&tally);
    }

    /// Replaces the contents of a deferred reply with `request`, then sends it like [`Replica::confirm`].
    pub fn settle(&self, reply: &ReplyHandle, request: LocalRequest) {
        let mut inner = reply.outbox.lock();
        inner.pending.replace(reply.ticket, request);
        drop(inner);
        self.confirm(reply);
    }

    /// Waits until all writes that the connection has proposed before this reply was deferred have been
    /// applied. Cancel safe.
    pub(crate) async fn writes_applied(&self, reply: &ReplyHandle) {
        let has_writes = || {
            let inner = reply.outbox.lock();
            inner.pending.has_writes_before(reply.ticket)
        };
        self.when(|| !has_writes()).await;
    }

    /// Sends a deferred reply, and the replies behind it, as soon as all earlier replies have been sent.
    pub fn confirm(&self, ReplyHandle { outbox, ticket }: &ReplyHandle) {
        let mut tally = Tally::default();
        let state = self.read_state();
        let mut watches = self.lock_watches();
        let now_us = self.clock.monotonic_us();
        let mut responder = self.responder(&state, Some(&mut watches), outbox, now_us, &mut tally);
        responder.inner.pending.confirm(*ticket);
        responder.give_ready_replies();
        outbox.signal(&mut responder.inner);
        drop(responder);
        self.limit_overflow(outbox);
        drop(watches);
        drop(state);
        self.metrics.add(&tally);
    }

    /// Sets the connection's authenticated identities, which determine the events it may receive from now on.
    pub(crate) fn set_identities(&self, outbox: &Outbox, identities: Arc<[Id]>) {
        let mut watches = self.lock_watches();
        let mut inner = outbox.lock();
        self.give_events(&mut watches.pending, outbox.number(), &mut inner);
        inner.set_identities(identities);
        drop(inner);
        self.limit_overflow(outbox);
    }

    /// Delivers a connection's pending events, then returns its responder. If `watches` is `None`, the connection must
    /// have no pending events.
    fn responder<'a>(
        &'a self,
        state: &'a State,
        watches: Option<&'a mut Watches>,
        outbox: &'a Outbox,
        now_us: u64,
        tally: &'a mut Tally,
    ) -> Responder<'a> {
        let number = outbox.number();
        let mut inner = outbox.lock();
        let watches = watches.map(|watches| {
            self.give_events(&mut watches.pending, number, &mut inner);
            &mut watches.table
        });
        Responder {
            replica: self,
            state,
            watches,
            number,
            inner,
            now_us,
            tally,
        }
    }

    /// Whether an event may be sent to the connection.
    fn may_hear_of(&self, acl: &[Acl], inner: &Inner) -> bool {
        self.skip_acl || permits(acl, Perms::READ, inner.identities())
    }

    /// Whether an event for a change that the client missed may be sent: the znode is gone, or its ACL allows a read.
    fn may_hear(&self, state: &State, path: &str, identities: &[Id]) -> bool {
        self.skip_acl
            || state
                .node_acl(path)
                .is_none_or(|acl| permits(&acl, Perms::READ, identities))
    }

    /// The session a connection serves, once its handshake is done.
    pub(crate) fn session_of(&self, outbox: &Outbox) -> Option<SessionId> {
        outbox.lock().session().map(|session| session.id)
    }
}
