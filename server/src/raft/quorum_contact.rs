//! Whether there is a majority: one answer for reads, clients, health, metrics, the log and the next election.
//!
//! It is told of answered heartbeats, of closed connections, of what another leader sends, and of read indexes that were
//! confirmed. It has no clock: whoever tells or asks says when, and what the Raft library says of leader and members.
//!
//! The Raft library keeps answers as well, but may take a follower's answer to an older request for one to a newer request
//! that ends at the same entry. After a pause a leader that was replaced could so confirm a read with an answer from
//! before, and show what is no longer so. Here each answer counts for its own heartbeat.
//!
//! A connection that closes takes a follower away at once, and no majority: a network that resets connections would
//! otherwise have the leader give all sessions their whole timeout again, each time that it is called one anew.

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
/// Of those that were requested within this fraction of the isolation limit, only the first and the last are remembered.
const SPACING_PER_LIMIT: u32 = 16;

/// What one server knows of its majority.
#[derive(Debug)]
pub(crate) struct QuorumContact {
    /// How long clients are served without a majority.
    pub(crate) isolation_limit: Duration,
    /// How old an answer may be that says who leads, and who is there.
    confirmed_within: Duration,
    /// Each server's newest answer to a heartbeat.
    answered: Mutex<BTreeMap<u64, Answer>>,
    pub(crate) confirmations: Confirmations,
    /// What another leader has sent last. Each batch of entries notes it, so without a lock.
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
    /// Whether its connection is still open.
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

    /// A follower has answered a heartbeat of `term`, and follows this leader.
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

    /// The connection for heartbeats to a follower has ended.
    pub(crate) fn on_closed(&self, server: u64) {
        if let Some(answer) = self.answered.lock().get_mut(&server) {
            answer.is_open = false;
        }
    }

    /// Another leader has sent something that this server accepts.
    pub(crate) fn on_leader(&self, now: Instant) {
        self.leader.note(now);
    }

    /// Another leader has confirmed the read index `index`. It counts as contact once it is applied here, because
    /// contact bounds how stale this server's reads are.
    pub(crate) fn on_confirmed(&self, index: u64, asked_at: Instant) {
        let mut unapplied = self.unapplied.lock();
        // On a server that lags, the remembered ones must cover the whole limit, however often clients request them.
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

    /// This server has applied everything that a majority had committed at `asked_at`.
    pub(crate) fn on_read_index(&self, asked_at: Instant) {
        self.majority.note(asked_at);
    }

    /// The newest moment since which a majority is certain to have followed this server as the leader. `None` if it does
    /// not lead, or if too few have answered.
    pub(crate) fn followed_since(&self, raft: &View, now: Instant) -> Option<Instant> {
        let followed = self.of_majority(raft, now, |answer| answer.asked_at)?;
        self.majority.note(followed);
        Some(followed)
    }

    /// The moment from which an answer ages. It is a round trip old when it arrives, so it counts for at least two.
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

    /// The newest `moment` that the answers of a majority have reached in this leader's term.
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
        // Of each half, if the members are changing.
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

    /// Whether `server` may be running for all that this leader knows: it has answered a moment ago, if perhaps on a
    /// connection that has closed since.
    pub(crate) fn may_run(&self, server: u64, raft: &View, now: Instant) -> bool {
        server == raft.server || self.last_answer(server, raft, now).is_some()
    }

    /// Its answer to a heartbeat of a moment ago.
    fn last_answer(&self, server: u64, raft: &View, now: Instant) -> Option<Answer> {
        let Leadership::Mine { term } = raft.leadership else {
            return None;
        };
        let answer = self.answered.lock().get(&server).copied()?;
        let counts = answer.term == term
            && is_within(Some(self.fresh_at(&answer)), self.confirmed_within, now);
        counts.then_some(answer)
    }

    /// Who leads, if that was confirmed a moment ago: this server by a majority, another one by what it sends.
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

    /// Whether there was a leader within `limit`. The last one counts for the next one as well, which has yet to hear from
    /// its followers.
    pub(crate) fn was_led_within(&self, limit: Duration, raft: &View, now: Instant) -> bool {
        self.followed_since(raft, now);
        is_within(self.led_at(), limit, now)
    }

    /// The last moment at which this server is known to have had a leader, which may be itself.
    pub(crate) fn led_at(&self) -> Option<Instant> {
        self.leader.at().max(self.majority.at())
    }

    /// Whether contact to a majority is recent enough to serve clients. Contact before an election counts as well, or every
    /// election would cost clients their connections. The heartbeats of another leader do not: it may have lost its
    /// majority.
    ///
    /// Contact is lost after the limit, and is back only with an answer that is younger than half of it: an older one would
    /// let clients in and have them disconnected a moment later.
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

/// The latest of several moments, which many tasks may note without a lock.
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
mod tests;
