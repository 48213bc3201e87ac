//! Delivery of watch events, from the change that fires them to the outboxes.
//!
//! When many events fire, most are queued ([`super::pending_events`]) and delivered in batches, with other work in
//! between.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering::Release;

use parking_lot::MutexGuard;
use quorate_protocol::{EventType, Zxid};
use quorate_state::{Change, Event, WatchTable};
use tokio_util::sync::CancellationToken;

use super::Replica;
use super::outbox::Inner;
use super::pending_events::PendingEvents;
use crate::metrics::Summary;
use crate::system::threads;

/// The number of events delivered under one lock, or while applying the entries that fired them: a few dozen
/// microseconds of work. With debug assertions nearly all events are deferred, so that tests and simulations exercise
/// that path.
pub(super) const EVENTS_AT_ONCE: usize = if cfg!(debug_assertions) { 2 } else { 1_000 };

/// The maximum number of pending events, at eight bytes each. Above it, the task that applies an entry delivers them
/// before it continues.
const PENDING_EVENTS_MAX: usize = 4_000_000;
/// The limit for their encoded size, with the same effect.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// The watches of this server's clients, with their pending events and statistics.
#[derive(Debug)]
pub(super) struct Watches {
    pub(super) table: WatchTable,
    pub(super) pending: PendingEvents,
    told: WatchersTold,
}

/// The number of clients notified of each watched change, by event type, and the total bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchersTold {
    pub(crate) created: Summary,
    pub(crate) deleted: Summary,
    pub(crate) changed: Summary,
    pub(crate) children: Summary,
    pub(crate) bytes: u64,
}

impl WatchersTold {
    fn record(&mut self, event: &Event<'_>) {
        let of_this_kind = match event.kind {
            EventType::NodeCreated => &mut self.created,
            EventType::NodeDeleted => &mut self.deleted,
            EventType::NodeDataChanged => &mut self.changed,
            EventType::NodeChildrenChanged => &mut self.children,
        };
        of_this_kind.record(event.connections.len() as u64);
    }
}

impl Watches {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            table: WatchTable::with_seed(seed),
            pending: PendingEvents::default(),
            told: WatchersTold::default(),
        }
    }
}

impl Replica {
    /// Returns the statistics of fired watches.
    pub(crate) fn watchers_told(&self) -> WatchersTold {
        let watches = self.lock_watches();
        WatchersTold {
            bytes: watches.pending.bytes_given(),
            ..watches.told
        }
    }

    /// Queues the events of one command for the watching connections.
    pub(super) fn fire(&self, watches: &mut Watches, zxid: Zxid, changes: &[Change]) {
        if watches.table.watch_count() == 0 {
            return;
        }
        for change in changes {
            let Watches {
                table,
                pending,
                told,
            } = watches;
            table.trigger(slice::from_ref(change), &mut |event| {
                told.record(&event);
                pending.add(zxid, &event);
            });
            if pending.count() > PENDING_EVENTS_MAX || pending.bytes() > PENDING_BYTES_MAX {
                self.deliver(watches, usize::MAX);
            }
        }
    }

    /// Moves at most `max` events into outboxes. Returns true if more are pending.
    pub(super) fn deliver(&self, watches: &mut Watches, max: usize) -> bool {
        let pending = &mut watches.pending;
        if pending.count() > 0 {
            // A notified client usually reads next.
            threads::on_reader();
        }
        let (mut room, bytes_max) = (max, self.overflow_bytes_max());
        while room > 0
            && let Some(number) = pending.next()
        {
            let Some(outbox) = self.outboxes.get(&number).map(|it| Arc::clone(&it)) else {
                pending.forget(number);
                continue;
            };
            let mut inner = outbox.lock();
            room -= pending.give(number, &mut inner, room, bytes_max, |acl, inner| {
                self.may_hear_of(acl, inner)
            });
            outbox.signal(&mut inner);
            drop(inner);
            self.limit_overflow(&outbox);
        }
        let has_more = pending.count() > 0;
        self.has_pending_events.store(has_more, Release);
        has_more
    }

    /// Delivers the events that were left pending when their entry was applied, until `stop`. Yields between batches.
    pub(crate) async fn deliver_events(&self, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = self.events_pending.notified() => {}
                () = stop.cancelled() => return,
            }
            while self.deliver_some() && !stop.is_cancelled() {
                tokio::task::yield_now().await;
            }
        }
    }

    fn deliver_some(&self) -> bool {
        let mut watches = self.lock_watches();
        let has_more = self.deliver(&mut watches, EVENTS_AT_ONCE);
        MutexGuard::unlock_fair(watches);
        has_more
    }

    /// Delivers all pending events of one connection.
    pub(super) fn give_events(&self, pending: &mut PendingEvents, number: u64, inner: &mut Inner) {
        let bytes_max = self.overflow_bytes_max();
        pending.give(number, inner, usize::MAX, bytes_max, |acl, inner| {
            self.may_hear_of(acl, inner)
        });
    }
}
