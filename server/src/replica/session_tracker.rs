//! Tracks which sessions are active and which have timed out.
//!
//! Every request of a session is a *touch*: an atomic store into its [`SessionHeartbeat`]. Only the
//! leader decides that a session has expired, using its monotonic clock, and it proposes the
//! expiry. Applying that entry ends the session. If a timer fires and the heartbeat is more recent
//! than the timeout, the timer is rescheduled, so a touch needs no lock.
//!
//! A session may become active after its expiry is proposed. A write or an attach then either
//! precedes the expiry in the log and voids it, or follows it and is rejected. A ping leaves
//! nothing in the log, so it may be acknowledged only once the outcome of the proposal is known:
//! see [`SessionTracker::expiring`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};

use dashmap::DashMap;
use parking_lot::Mutex;
use quorate_protocol::{SessionId, Zxid};
use quorate_state::{ExpiryQueue, SessionEvent};

use super::long_work::POSTPONED_MS_MAX;

/// When a session was last active, and whether its expiry is proposed.
///
/// A touch stores `last_ms` and then reads `is_ending`. An expiry stores `is_ending` and then reads
/// `last_ms`. So at least one of the two sees the other.
#[derive(Debug)]
pub(crate) struct SessionHeartbeat {
    /// In milliseconds of the monotonic clock.
    last_ms: AtomicU64,
    /// One more than the time of the last touch, without grace periods; 0 if there was none.
    heard_ms: AtomicU64,
    /// The leader knows of the touches up to this time.
    reported_ms: AtomicU64,
    /// This server has proposed the session's expiry, and does not know the outcome yet.
    is_ending: AtomicBool,
    /// A client that is silent for longer than this is close to losing its session.
    near_expiry_ms: AtomicU64,
    /// The total length of the server pauses since the timeout last restarted.
    paused_ms: AtomicU64,
}

impl SessionHeartbeat {
    fn new(now_ms: u64) -> Self {
        Self {
            last_ms: AtomicU64::new(now_ms),
            heard_ms: AtomicU64::new(0),
            reported_ms: AtomicU64::new(0),
            is_ending: AtomicBool::new(false),
            near_expiry_ms: AtomicU64::new(u64::MAX),
            paused_ms: AtomicU64::new(0),
        }
    }

    /// Records client activity. Returns true if the session was close to expiring.
    pub(crate) fn touch(&self, now_ms: u64) -> bool {
        self.heard_ms.store(now_ms + 1, Relaxed);
        self.extend(now_ms)
    }

    /// Restarts the timeout without recording client activity.
    fn extend(&self, now_ms: u64) -> bool {
        self.paused_ms.store(0, Relaxed);
        let last_ms = self.last_ms.fetch_max(now_ms, SeqCst);
        now_ms.saturating_sub(last_ms) > self.near_expiry_ms.load(Relaxed)
    }

    fn last_ms(&self) -> u64 {
        self.last_ms.load(SeqCst)
    }

    /// Records that the proposed expiry will not take effect.
    pub(crate) fn cancel_expiry(&self) {
        self.is_ending.store(false, SeqCst);
    }
}

#[derive(Clone, Debug)]
struct Timer {
    heartbeat: Arc<SessionHeartbeat>,
    timeout_ms: u64,
    attached_at: Zxid,
}

/// A session that has timed out, as far as this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overdue {
    pub session: SessionId,
    /// The zxid of the last attach known to this server. A later attach voids the expiry.
    pub attached_at: Zxid,
}

/// The timers of all sessions.
#[derive(Debug)]
pub struct SessionTracker {
    timers: DashMap<SessionId, Timer>,
    queue: Mutex<ExpiryQueue>,
}

impl SessionTracker {
    /// Deadlines are rounded up to multiples of `tick_ms`, so a session is overdue at most that long after its timeout.
    pub fn new(tick_ms: u64) -> Self {
        Self {
            timers: DashMap::new(),
            queue: Mutex::new(ExpiryQueue::new(tick_ms)),
        }
    }

    /// Starts the full timeout of every session. After startup or a leader change, it is unknown
    /// how long the sessions have been idle.
    pub fn restart(&self, sessions: impl Iterator<Item = (SessionId, i32, Zxid)>, now_ms: u64) {
        for (session, timeout_ms, attached_at) in sessions {
            self.reset_timer(session, timeout_ms, attached_at, now_ms);
        }
    }

    /// Restarts the full timeout of every session. Used after an election, and after this server
    /// was paused or starved and may have missed client activity.
    pub(crate) fn grant_grace(&self, now_ms: u64) {
        for timer in &self.timers {
            timer.heartbeat.extend(now_ms);
        }
    }

    /// Moves every deadline by `ms`, to at most a full timeout from now. Unlike a grace period, repeating this cannot keep a
    /// silent session alive.
    pub(super) fn postpone(&self, ms: u64, now_ms: u64) {
        for timer in &self.timers {
            let heartbeat = &timer.heartbeat;
            if heartbeat.paused_ms.fetch_add(ms, Relaxed) < POSTPONED_MS_MAX {
                let last_ms = now_ms.min(heartbeat.last_ms() + ms);
                heartbeat.last_ms.fetch_max(last_ms, SeqCst);
            }
        }
    }

    /// Clears all proposed expiries when this server leads in a new term. Any read index that it
    /// confirms from now on follows them in the log.
    pub(crate) fn forget_proposals(&self) {
        for timer in &self.timers {
            timer.heartbeat.cancel_expiry();
        }
    }

    /// Notes that these sessions were active on any server.
    pub fn touch(&self, sessions: &[SessionId], now_ms: u64) {
        for session in sessions {
            if let Some(timer) = self.timers.get(session) {
                timer.heartbeat.touch(now_ms);
            }
        }
    }

    /// Returns those of `sessions` that have ended or have an expiry proposed. Call this on the
    /// leader, after recording their touches and applying everything that was committed by then.
    pub(crate) fn expiring(&self, sessions: &[SessionId]) -> Vec<SessionId> {
        let is_unheard = |session: &&SessionId| {
            let timer = self.timers.get(session);
            timer.is_none_or(|timer| timer.heartbeat.is_ending.load(SeqCst))
        };
        sessions.iter().filter(is_unheard).copied().collect()
    }

    /// Records that these sessions were reported to the leader as active after `at_ms`. Reporting
    /// them again would restart their timeouts.
    pub(crate) fn on_reported(&self, sessions: impl Iterator<Item = SessionId>, at_ms: u64) {
        for timer in sessions.filter_map(|session| self.timers.get(&session)) {
            timer.heartbeat.reported_ms.store(at_ms + 1, Relaxed);
        }
    }

    /// Returns the time since this server last saw activity from `session`.
    pub(crate) fn silent_ms(&self, session: SessionId, now_ms: u64) -> Option<u64> {
        let heard_ms = self.timers.get(&session)?.heartbeat.heard_ms.load(Relaxed);
        Some(now_ms.saturating_sub(heard_ms.checked_sub(1)?))
    }

    /// Sessions that were active at `since_ms` or later, in ascending order, unless the leader knows that already.
    pub(crate) fn touched_since(&self, since_ms: u64) -> Vec<SessionId> {
        let mut touched: Vec<_> = self
            .timers
            .iter()
            .filter(|timer| {
                let heartbeat = &timer.heartbeat;
                heartbeat.last_ms() >= since_ms.max(heartbeat.reported_ms.load(Relaxed))
            })
            .map(|timer| *timer.key())
            .collect();
        touched.sort_unstable();
        touched
    }

    /// Forgets all sessions.
    pub fn clear(&self) {
        let mut queue = self.queue.lock();
        for timer in &self.timers {
            queue.remove(*timer.key());
        }
        self.timers.clear();
    }

    /// Updates the timers for a session event from an applied command.
    pub fn on_event(&self, event: &SessionEvent, now_ms: u64) {
        match *event {
            SessionEvent::Attached {
                session,
                timeout_ms,
                attached_at,
                ..
            } => self.reset_timer(session, timeout_ms, attached_at, now_ms),
            SessionEvent::Spared { session } => {
                if let Some(timer) = self.timers.get(&session) {
                    timer.heartbeat.cancel_expiry();
                }
            }
            SessionEvent::Ended {
                session, expired, ..
            } => {
                let ended = self.timers.remove(&session);
                // Only the server that proposed the expiry logs it, and only once it is applied.
                let is_ours = |(_, timer): (_, Timer)| timer.heartbeat.is_ending.load(SeqCst);
                if expired && ended.is_some_and(is_ours) {
                    tracing::info!(%session, "session expired");
                }
                self.queue.lock().remove(session);
            }
        }
    }

    /// The heartbeat that a connection touches; `None` once the session has ended.
    pub(crate) fn heartbeat(&self, session: SessionId) -> Option<Arc<SessionHeartbeat>> {
        self.timers
            .get(&session)
            .map(|timer| Arc::clone(&timer.heartbeat))
    }

    pub fn session_count(&self) -> usize {
        self.timers.len()
    }

    /// Returns the monotonic time, in milliseconds, at which the next timer fires.
    pub(crate) fn next_due_ms(&self) -> Option<u64> {
        self.queue.lock().next_deadline()
    }

    /// Sessions that have timed out at `now_ms`, to be expired. Each is checked again after another
    /// timeout, in case its expiry does not get into the log.
    pub(crate) fn overdue(&self, now_ms: u64) -> Vec<Overdue> {
        let mut queue = self.queue.lock();
        let mut overdue = Vec::new();
        for session in queue.due(now_ms) {
            let Some(timer) = self.timers.get(&session) else {
                continue;
            };
            let was_ending = timer.heartbeat.is_ending.swap(true, SeqCst);
            let deadline_ms = timer.heartbeat.last_ms() + timer.timeout_ms;
            if deadline_ms > now_ms {
                if !was_ending {
                    timer.heartbeat.cancel_expiry();
                }
                queue.schedule(session, deadline_ms);
            } else {
                overdue.push(Overdue {
                    session,
                    attached_at: timer.attached_at,
                });
                queue.schedule(session, now_ms + timer.timeout_ms);
            }
        }
        overdue
    }

    /// Returns the time at which `session` expires unless it is touched.
    pub(crate) fn deadline_ms(&self, session: SessionId) -> Option<u64> {
        let timer = self.timers.get(&session)?;
        Some(timer.heartbeat.last_ms() + timer.timeout_ms)
    }

    /// Every session's deadline, as far as known, for the `dump` command.
    pub(crate) fn deadlines(&self) -> Vec<(u64, SessionId)> {
        let mut deadlines: Vec<_> = self
            .timers
            .iter()
            .map(|timer| (timer.heartbeat.last_ms() + timer.timeout_ms, *timer.key()))
            .collect();
        deadlines.sort_unstable();
        deadlines
    }

    fn reset_timer(&self, session: SessionId, timeout_ms: i32, attached_at: Zxid, now_ms: u64) {
        let timeout_ms = u64::try_from(timeout_ms).unwrap_or(0);
        let (heartbeat, timeout_ms) = match self.timers.get(&session) {
            // The client may rely on the longest timeout that it was granted. A shorter one comes from a server of an
            // earlier release, or from a handshake that did not see a concurrent one.
            Some(timer) => (
                Arc::clone(&timer.heartbeat),
                timeout_ms.max(timer.timeout_ms),
            ),
            None => (Arc::new(SessionHeartbeat::new(now_ms)), timeout_ms),
        };
        heartbeat.extend(now_ms);
        heartbeat.near_expiry_ms.store(timeout_ms * 2 / 3, Relaxed);
        // The attach voids any expiry that was proposed before it.
        heartbeat.cancel_expiry();
        let timer = Timer {
            heartbeat,
            timeout_ms,
            attached_at,
        };
        self.timers.insert(session, timer);
        self.queue.lock().schedule(session, now_ms + timeout_ms);
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{SessionId, Zxid};
    use quorate_state::{Connection, SessionEvent};

    use super::{Overdue, SessionTracker};

    const TICK_MS: u64 = 100;

    fn id(id: i64) -> SessionId {
        SessionId::new(id).expect("not zero")
    }

    fn attached(session: SessionId, timeout_ms: i32, at: i64) -> SessionEvent {
        SessionEvent::Attached {
            session,
            connection: Connection::default(),
            timeout_ms,
            attached_at: Zxid(at),
            from: None,
        }
    }

    #[test]
    fn a_silent_session_is_overdue_after_its_timeout_and_within_a_tick_more() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 50);
        assert_eq!(tracker.overdue(1049), []);
        let overdue = Overdue {
            session: id(1),
            attached_at: Zxid(7),
        };
        assert_eq!(tracker.overdue(1050 + TICK_MS), [overdue]);
    }

    #[test]
    fn a_touch_restarts_the_full_timeout() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        tracker.heartbeat(id(1)).expect("it is tracked").touch(900);
        assert_eq!(tracker.overdue(1899), []);
        assert_eq!(tracker.overdue(1900 + TICK_MS).len(), 1);
    }

    #[test]
    fn a_pause_postpones_expiry_by_its_length_and_no_further_than_a_full_timeout() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        tracker.on_event(&attached(id(2), 1000, 8), 5000);
        tracker.postpone(4500, 5100);
        assert_eq!(tracker.deadlines(), [(5500, id(1)), (6100, id(2))]);
        assert_eq!(tracker.overdue(5499), []);
        assert_eq!(tracker.overdue(5500 + TICK_MS).len(), 1);
    }

    #[test]
    fn repeated_pauses_keep_postponing_only_sessions_touched_between_them() {
        let tracker = SessionTracker::new(TICK_MS);
        for session in [1, 2] {
            tracker.on_event(&attached(id(session), 1000, session), 0);
        }
        for now_ms in [20_000, 40_000, 60_000] {
            tracker.touch(&[id(2)], now_ms - 20_000);
            tracker.postpone(20_000, now_ms);
        }
        assert_eq!(tracker.deadlines(), [(41_000, id(1)), (61_000, id(2))]);
    }

    #[test]
    fn a_session_is_overdue_again_if_its_expiry_is_not_applied() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        assert_eq!(tracker.overdue(2000).len(), 1);
        assert_eq!(tracker.overdue(2000 + 1000 + TICK_MS).len(), 1);
    }

    #[test]
    fn an_attach_keeps_the_heartbeat_that_an_older_connection_touches() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        let heartbeat = tracker.heartbeat(id(1)).expect("it is tracked");
        tracker.on_event(&attached(id(1), 2000, 8), 500);
        heartbeat.touch(600);
        assert_eq!(tracker.overdue(2599), []);
        let overdue = tracker.overdue(2600 + TICK_MS);
        assert_eq!(overdue[0].attached_at, Zxid(8));
    }

    #[test]
    fn an_attach_with_a_shorter_timeout_does_not_shorten_the_timer() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 20_000, 7), 0);
        tracker.on_event(&attached(id(1), 1000, 8), 500);
        assert_eq!(tracker.overdue(20_499), []);
        assert_eq!(tracker.overdue(20_500 + TICK_MS).len(), 1);
    }

    #[test]
    fn a_touch_reported_by_another_server_restarts_the_timeout() {
        let tracker = SessionTracker::new(TICK_MS);
        for session in [1, 2] {
            tracker.on_event(&attached(id(session), 1000, 7), 0);
        }
        assert_eq!(tracker.touched_since(1), []);
        tracker.touch(&[id(1), id(99)], 900);
        assert_eq!(tracker.touched_since(900), [id(1)]);
        let overdue: Vec<_> = tracker.overdue(1800).iter().map(|o| o.session).collect();
        assert_eq!(overdue, [id(2)]);
    }

    #[test]
    fn a_touched_session_stays_expiring_until_its_proposed_expiry_is_voided() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        tracker.touch(&[id(1)], 500);
        assert_eq!(tracker.expiring(&[id(1)]), []);
        assert_eq!(tracker.overdue(1500 + TICK_MS).len(), 1);
        tracker.touch(&[id(1)], 1700);
        assert_eq!(tracker.expiring(&[id(1)]), [id(1)]);
        tracker.on_event(&SessionEvent::Spared { session: id(1) }, 1800);
        assert_eq!(tracker.expiring(&[id(1)]), []);
        // The timeout starts at the touch.
        assert_eq!(tracker.overdue(2699), []);
        assert_eq!(tracker.expiring(&[id(1)]), []);
    }

    #[test]
    fn a_touch_is_reported_once_and_a_grace_period_is_not_a_sign_of_life() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        tracker.touch(&[id(1)], 300);
        tracker.on_reported([id(1)].into_iter(), 300);
        assert_eq!(tracker.touched_since(200), []);
        tracker.touch(&[id(1)], 301);
        assert_eq!(tracker.touched_since(200), [id(1)]);
        tracker.grant_grace(900);
        assert_eq!(tracker.silent_ms(id(1), 1000), Some(699));
    }

    #[test]
    fn an_unknown_session_is_reported_as_expiring() {
        let tracker = SessionTracker::new(TICK_MS);
        assert_eq!(tracker.expiring(&[id(1)]), [id(1)]);
    }

    #[test]
    fn a_session_that_has_ended_is_never_overdue() {
        let tracker = SessionTracker::new(TICK_MS);
        tracker.on_event(&attached(id(1), 1000, 7), 0);
        tracker.on_event(
            &SessionEvent::Ended {
                session: id(1),
                connection: Connection::default(),
                expired: false,
            },
            10,
        );
        assert_eq!(tracker.overdue(1_000_000), []);
        assert!(tracker.heartbeat(id(1)).is_none());
    }
}
