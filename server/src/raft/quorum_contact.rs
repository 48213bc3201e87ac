//! Tracks contact with a majority. Reads, client admission, health, metrics, logging and elections
//! all use this one source.
//!
//! The inputs are heartbeat responses, closed connections, messages from another leader and
//! confirmed read indexes. The module has no clock: callers pass the time and the Raft library's
//! view of the leader and membership.
//!
//! The Raft library also tracks responses, but may attribute a follower's response to a newer
//! request that ends at the same entry. After a pause, a deposed leader could then confirm a read
//! with an old response and return stale data. Here, each response counts only for its own
//! heartbeat.
//!
//! A closed connection immediately marks its follower as out of contact, but does not invalidate
//! the majority. Otherwise, on a network that resets connections, the leader would restart all
//! session timeouts each time it was reconfirmed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::confirmations::Confirmations;
use super::handle::View;
use super::leadership::Leadership;
use super::timings::confirmed_within;

/// Confirmed read indexes that are remembered until they are applied. At the limit, the newest one is replaced.
const UNAPPLIED_MAX: usize = 64;
/// Of the read indexes requested within this fraction of the isolation limit, only the first and
/// the last are remembered.
const SPACING_PER_LIMIT: u32 = 16;

/// One server's record of its contact with a majority.
#[derive(Debug)]
pub(crate) struct QuorumContact {
    /// How long clients are served without a majority.
    pub(crate) isolation_limit: Duration,
    /// Maximum age of a response that still confirms leadership or a follower's liveness.
    confirmed_within: Duration,
    /// Each server's latest heartbeat response.
    answered: Mutex<BTreeMap<u64, Answer>>,
    pub(crate) confirmations: Confirmations,
    /// The time of the last message from another leader. Lock-free, because every batch of entries
    /// updates it.
    leader: Latest,
    /// The last moment at which a majority followed some leader. It survives a change of role.
    majority: Latest,
    /// Read indexes from another leader, each with the time of its request.
    unapplied: Mutex<VecDeque<(u64, Instant)>>,
    is_kept: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct Answer {
    term: u64,
    /// When the heartbeat was sent.
    asked_at: Instant,
    /// The estimated round trip to the follower.
    round_trip: Duration,
    /// Whether the heartbeat connection is still open.
    is_open: bool,
}

impl QuorumContact {
    pub(crate) fn new(isolation_limit: Duration, heartbeat: Duration, now: Instant) -> Self {
        Self {
            isolation_limit,
            confirmed_within: confirmed_within(heartbeat),
            answered: Mutex::default(),
            confirmations: Confirmations::default(),
            leader: Latest::since(now),
            majority: Latest::since(now),
            unapplied: Mutex::default(),
            is_kept: AtomicBool::new(false),
        }
    }

    /// Records a follower's response to a heartbeat of `term`, which shows that it follows this
    /// leader.
    pub(crate) fn on_answer(
        &self,
        server: u64,
        term: u64,
        asked_at: Instant,
        round_trip: Duration,
    ) {
        let answer = Answer {
            term,
            asked_at,
            round_trip,
            is_open: true,
        };
        self.answered.lock().insert(server, answer);
    }

    /// Records that the heartbeat connection to a follower has closed.
    pub(crate) fn on_closed(&self, server: u64) {
        if let Some(answer) = self.answered.lock().get_mut(&server) {
            answer.is_open = false;
        }
    }

    /// Records that this server has accepted a message from another leader.
    pub(crate) fn on_leader(&self, now: Instant) {
        self.leader.note(now);
    }

    /// Records that another leader has confirmed the read index `index`. The index counts as
    /// contact only once it is applied locally, because contact bounds the staleness of this
    /// server's reads.
    pub(crate) fn on_confirmed(&self, index: u64, asked_at: Instant) {
        let mut unapplied = self.unapplied.lock();
        // On a lagging server, the remembered indexes must span the whole isolation limit, however
        // often clients request them.
        if let Some((_, earlier)) = unapplied.iter().nth_back(1)
            && asked_at < *earlier + self.isolation_limit / SPACING_PER_LIMIT
        {
            unapplied.pop_back();
        }
        unapplied.truncate(UNAPPLIED_MAX - 1);
        unapplied.push_back((index, asked_at));
    }

    /// Counts the confirmed read indexes up to the last applied entry as contact with a majority and with its leader.
    /// `applied` is called only if there are any.
    pub(crate) fn count_applied(&self, applied: impl FnOnce() -> Option<u64>) {
        let mut unapplied = self.unapplied.lock();
        if unapplied.is_empty() {
            return;
        }
        let applied = applied();
        unapplied.retain(|(index, asked_at)| {
            let is_applied = Some(*index) <= applied;
            if is_applied {
                self.on_leader(*asked_at);
                self.on_read_index(*asked_at);
            }
            !is_applied
        });
    }

    /// Records that this server has applied everything that was committed at `asked_at`.
    pub(crate) fn on_read_index(&self, asked_at: Instant) {
        self.majority.note(asked_at);
    }

    /// Returns the latest time at which a majority is known to have followed this server as leader.
    /// Returns `None` if this server does not lead or too few voters have responded.
    pub(crate) fn followed_since(&self, raft: &View, now: Instant) -> Option<Instant> {
        let followed = self.of_majority(raft, now, |answer| answer.asked_at)?;
        self.majority.note(followed);
        Some(followed)
    }

    /// Returns the time from which a response's age is measured. A response is already one round
    /// trip old on arrival, so it stays valid for at least two.
    fn fresh_at(&self, answer: &Answer) -> Instant {
        answer.asked_at + (2 * answer.round_trip).saturating_sub(self.confirmed_within)
    }

    /// The round trip to the most distant follower that has answered.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let answered = self.answered.lock();
        let open = answered.values().filter(|answer| answer.is_open);
        open.map(|answer| answer.round_trip)
            .max()
            .unwrap_or_default()
    }

    /// Returns the latest time that `moment` reaches for a majority of the responses in this
    /// leader's term.
    fn of_majority(
        &self,
        raft: &View,
        now: Instant,
        moment: impl Fn(&Answer) -> Instant,
    ) -> Option<Instant> {
        let Leadership::Mine { term } = raft.leadership else {
            return None;
        };
        let answered = self.answered.lock();
        let at = |server: &u64| match answered.get(server) {
            _ if *server == raft.server => Some(now),
            Some(answer) if answer.term == term => Some(moment(answer)),
            _ => None,
        };
        let of_half = |voters: &BTreeSet<u64>| {
            let mut at: Vec<Option<Instant>> = voters.iter().map(at).collect();
            at.sort_unstable_by(|a, b| b.cmp(a));
            at.get(voters.len() / 2).copied().flatten()
        };
        // A joint configuration needs a majority of each voter set.
        let halves = raft.members().get_joint_config().iter();
        halves.map(of_half).min()?
    }

    /// Whether `server` is in contact with this leader, or is this leader.
    pub(crate) fn hears(&self, server: u64, raft: &View, now: Instant) -> bool {
        server == raft.server
            || self
                .last_answer(server, raft, now)
                .is_some_and(|last| last.is_open)
    }

    /// Returns true if `server` may be running: it is this server or has responded recently, even
    /// if its connection has since closed.
    pub(crate) fn may_run(&self, server: u64, raft: &View, now: Instant) -> bool {
        server == raft.server || self.last_answer(server, raft, now).is_some()
    }

    /// Returns the last heartbeat response of `server`, if it is recent and from the current term.
    fn last_answer(&self, server: u64, raft: &View, now: Instant) -> Option<Answer> {
        let Leadership::Mine { term } = raft.leadership else {
            return None;
        };
        let answer = self.answered.lock().get(&server).copied()?;
        let counts = answer.term == term
            && is_within(Some(self.fresh_at(&answer)), self.confirmed_within, now);
        counts.then_some(answer)
    }

    /// Returns the leadership if it was recently confirmed: by a majority if this server leads,
    /// otherwise by a message from the leader.
    pub(crate) fn leadership(&self, raft: &View, now: Instant) -> Leadership {
        let confirmed = match raft.leadership {
            Leadership::Mine { .. } => {
                self.followed_since(raft, now);
                self.of_majority(raft, now, |answer| self.fresh_at(answer))
            }
            Leadership::Other { .. } => self.leader.at(),
            Leadership::Unknown => None,
        };
        match is_within(confirmed, self.confirmed_within, now) {
            true => raft.leadership,
            false => Leadership::Unknown,
        }
    }

    /// Returns true if there was a leader within `limit`. Contact with the previous leader also
    /// counts for a new leader that has not heard from its followers yet.
    pub(crate) fn was_led_within(&self, limit: Duration, raft: &View, now: Instant) -> bool {
        self.followed_since(raft, now);
        is_within(self.led_at(), limit, now)
    }

    /// The last moment at which this server is known to have had a leader, which may be itself.
    pub(crate) fn led_at(&self) -> Option<Instant> {
        self.leader.at().max(self.majority.at())
    }

    /// Returns true if contact with a majority is recent enough to serve clients. Contact before an
    /// election counts, or every election would disconnect clients. Heartbeats from another leader
    /// do not count, because that leader may have lost its majority.
    ///
    /// Contact is lost after the isolation limit, and is restored only by a response younger than
    /// half the limit. An older response would admit clients only to disconnect them shortly
    /// afterwards.
    pub(crate) fn is_kept(&self, raft: &View, now: Instant) -> bool {
        self.followed_since(raft, now);
        let limit = match self.is_kept.load(Relaxed) {
            true => self.isolation_limit,
            false => self.isolation_limit / 2,
        };
        let is_kept = is_within(self.majority.at(), limit, now);
        self.is_kept.store(is_kept, Relaxed);
        is_kept
    }

    /// The last moment at which a majority is known to have followed some leader.
    pub(crate) fn majority_at(&self) -> Option<Instant> {
        self.majority.at()
    }
}

fn is_within(at: Option<Instant>, limit: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now.saturating_duration_since(at) < limit)
}

/// The latest of several instants, which many tasks can update without a lock.
#[derive(Debug)]
struct Latest {
    begun: Instant,
    /// Nanoseconds from `begun`, plus one; 0 means never.
    after_ns: AtomicU64,
}

impl Latest {
    fn since(begun: Instant) -> Self {
        Self {
            begun,
            after_ns: AtomicU64::new(0),
        }
    }

    fn note(&self, at: Instant) {
        let after = at.saturating_duration_since(self.begun).as_nanos();
        // Enough for 584 years.
        let after_ns = u64::try_from(after).unwrap_or(u64::MAX - 1);
        self.after_ns.fetch_max(after_ns + 1, Relaxed);
    }

    fn at(&self) -> Option<Instant> {
        let after_ns = self.after_ns.load(Relaxed).checked_sub(1)?;
        Some(self.begun + Duration::from_nanos(after_ns))
    }
}

#[cfg(test)]
pub(super) mod tests;
