//! The observers of applied entries: the audit log, the lock index, metrics and the [`Witness`](super::Witness).
//!
//! None of them affects the state or a response. They prepare before the state is locked, and finish after it is released.
//! Under the lock, they only read what the next entry may change, and queue audit records. A command's record is queued
//! before its response, so that it precedes the records of whatever its client does next.

use std::vec;

use parking_lot::RwLockWriteGuard;
use quorate_protocol::Zxid;
use quorate_state::{Action, Applied, Command, State};

use super::{CommittedEntry, Replica};
use crate::locks::observe::{Actor, Moment, Step};
use crate::metrics::{Tally, Times, creates_sequential};
use crate::security::audit::{Draft, Record};
use crate::system::log_limit::LogLimit;

/// After a command with more changes of locks, the index is updated immediately, so that a batch does not accumulate them.
const DEFERRED_LOCK_FACTS_MAX: usize = 64;

/// A subtree beyond its quota may be written to very often.
static SOFT_QUOTA_WARNINGS: LogLimit = LogLimit::for_retries();

/// Observes one batch of entries.
pub(super) struct Observers<'a> {
    replica: &'a Replica,
    /// The start of the batch by the monotonic clock.
    now_us: u64,
    /// The start of the batch by the wall clock.
    wall_ms: i64,
    commits: u64,
    propagation: Times,
    soft_quotas_exceeded: u64,
    /// The audit drafts of each remaining command, for ZooKeeper and for etcd. Empty without an audit log.
    drafts: vec::IntoIter<(Option<Draft>, Option<Record>)>,
    lock_steps: Vec<Step>,
}

/// What the observers keep of a command, which applying consumes, and of the state before it.
pub(super) struct Observation {
    moment: Moment,
    actor: Actor,
    is_sequential: bool,
    /// The key-value store's revision, and whether it is being imported.
    store: Option<(i64, bool)>,
    /// A copy of the command, only if there is a witness.
    command: Option<Command>,
}

impl<'a> Observers<'a> {
    /// Does the work that needs only the entries. Call it before locking the state.
    pub(super) fn new(replica: &'a Replica, entries: &[CommittedEntry], now_us: u64) -> Self {
        let (audit, server) = (&replica.audit, replica.server);
        let audited = entries.iter().filter(|_| audit.is_on());
        let drafts = audited.filter_map(|entry| {
            let (zxid, command) = (entry.zxid, entry.command.as_ref()?);
            let draft = audit.draft(server, zxid, command);
            Some((draft, audit.draft_kv(server, zxid, command)))
        });
        let mut observers = Self {
            replica,
            now_us,
            wall_ms: replica.clock.wall_ms(),
            commits: entries.len() as u64,
            propagation: Times::default(),
            soft_quotas_exceeded: 0,
            drafts: drafts.collect::<Vec<_>>().into_iter(),
            lock_steps: Vec::new(),
        };
        for command in entries.iter().flat_map(|entry| &entry.command) {
            if let Some(age_ms) = observers.age_ms(command) {
                observers.propagation.record(age_ms * 1000);
            }
        }
        observers
    }

    /// Returns `None` for a command that is older than this process, and so is replayed from the log.
    fn age_ms(&self, command: &Command) -> Option<u64> {
        let age_ms = u64::try_from(self.wall_ms.saturating_sub(command.time_ms)).unwrap_or(0);
        (age_ms <= self.now_us / 1000).then_some(age_ms)
    }

    /// Reads the state before the first entry.
    pub(super) fn begin(&mut self, state: &State) {
        self.soft_quotas_exceeded = state.soft_quota_exceeded_count();
    }

    pub(super) fn before_command(&self, command: &Command, state: &State) -> Observation {
        let moment = Moment {
            time_ms: command.time_ms,
            is_new: self.age_ms(command).is_some(),
        };
        let mut actor = Actor::of(command);
        if let Actor::SessionExpiry {
            session,
            last_heard_ms,
        } = &mut actor
            && moment.is_new
        {
            let silent_ms = self
                .replica
                .sessions
                .silent_ms(*session, self.now_us / 1000);
            *last_heard_ms = silent_ms.map(|ms| self.wall_ms.saturating_sub_unsigned(ms));
        }
        Observation {
            moment,
            actor,
            is_sequential: match &command.action {
                Action::Write { write, .. } => creates_sequential(write),
                _ => false,
            },
            store: state.kv().map(|it| (it.revision(), it.is_importing())),
            command: self.replica.witness.as_ref().map(|_| command.clone()),
        }
    }

    /// Call it once for each command of the batch, in order, and before the command's events and response are queued.
    pub(super) fn after_command(
        &mut self,
        before: Observation,
        (zxid, term): (Zxid, u64),
        applied: &Applied,
        state: &State,
    ) {
        let (replica, changes) = (self.replica, &applied.changes);
        let locks = &replica.locks;
        if !locks.is_suspended()
            && let Some(step) = Step::of_command(
                (before.actor, before.moment),
                changes,
                before.store,
                state,
                locks.capacity(),
            )
        {
            let is_large = step.fact_count() > DEFERRED_LOCK_FACTS_MAX;
            self.lock_steps.push(step);
            if is_large {
                locks.apply(locks.tracker(), self.lock_steps.drain(..));
            }
        }
        let (draft, kv_draft) = self.drafts.next().unwrap_or_default();
        if let Some(draft) = draft {
            replica.audit.add_applied(draft, zxid, applied);
        }
        if let Some(draft) = kv_draft {
            replica.audit.add_applied_kv(draft, &applied.reply);
        }
        if before.is_sequential {
            replica.metrics.sequence_numbers.on_changes(changes);
        }
        if let Some(witness) = &replica.witness {
            witness.on_apply(zxid, term, before.command, None, state);
        }
    }

    /// Observes an entry without a command.
    pub(super) fn after_raft_entry(&self, entry: &CommittedEntry, state: &State) {
        if let Some(witness) = &self.replica.witness {
            let configuration = entry.configuration.as_ref();
            witness.on_apply(entry.zxid, entry.term, None, configuration, state);
        }
    }

    /// Releases the state, and then does the deferred work. `tally` counts the responses to the batch.
    pub(super) fn unlock_and_finish(self, state: RwLockWriteGuard<'_, State>, tally: &Tally) {
        let (locks, metrics) = (&self.replica.locks, &self.replica.metrics);
        let exceeding = state.soft_quota_exceeded_count() - self.soft_quotas_exceeded;
        // Locked first, so that a client that sees the new state finds the index up to date.
        let tracker = (!self.lock_steps.is_empty()).then(|| locks.tracker());
        drop(state);
        if let Some(tracker) = tracker {
            locks.apply(tracker, self.lock_steps);
        }
        if exceeding > 0
            && let Some(left_out) = SOFT_QUOTA_WARNINGS.next()
        {
            tracing::warn!(target: "quorate_server::replica", writes = exceeding, left_out, "a soft quota is exceeded");
        }
        let took_us = self
            .replica
            .clock
            .monotonic_us()
            .saturating_sub(self.now_us);
        metrics.add_applied(tally, self.commits, took_us);
        metrics.propagation.add(&self.propagation);
    }
}
