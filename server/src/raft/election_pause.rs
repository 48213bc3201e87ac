//! Gives an election time to finish before the next one begins.
//!
//! The Raft library starts a new election after a fixed timeout. If syncs or round trips are slower than that, every
//! election interrupts the one before it. So a server that has voted, for itself or for a peer, neither requests nor grants
//! pre-votes until the election can have finished, by the delays to the fastest quorum that responds, or to the candidate. Elections that fail anyway lengthen
//! the pause. Until then, on a fast disk and network, it is shorter than the library's timeout, and has no effect.
//!
//! Withholding a pre-vote is always safe.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::time::Instant;

use super::handle::View;
use super::quorum_contact::QuorumContact;
use super::timings::TRANSFER_HEAD_START;
use crate::peers::Peers;
use crate::storage::log::Log;
use crate::system::tasks;

/// From the third election in a row without a leader, the pause grows by this, doubling each time.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_millis(3_200);
/// Limits the head start of a transfer's target whose disk is slower than this server's, because no writes commit meanwhile.
/// A leader chooses such a target only if an operator names it, or if it has no better successor.
const TARGET_SYNC_MAX: Duration = Duration::from_secs(2);

/// How long an election takes from its first vote until the voters hear the winner: the votes are synced, the responses
/// return, and the winner connects, perhaps with TLS.
pub(crate) fn election_time(sync: Duration, round_trip: Duration) -> Duration {
    2 * sync + 6 * round_trip
}

/// The decisions, without a clock.
#[derive(Debug, Default)]
struct Rounds {
    last: Option<Round>,
    /// The newest term in which this server has granted a pre-vote, and when it first did.
    granted: FirstGrant,
    /// The same for peers with a lower ID, which prevail if two servers request pre-votes at the same time.
    granted_to_lower: FirstGrant,
    /// The term that the target of a leadership transfer is to win, and the end of its head start.
    transferred: Option<(u64, Instant)>,
}

/// A server that has granted a pre-vote lets that candidate go first, or the two would split the votes. Only the first
/// grant of a term counts, so that a peer that cannot win blocks no election for long.
#[derive(Debug, Default)]
struct FirstGrant(Option<(u64, Instant)>);

impl FirstGrant {
    fn note(&mut self, term: u64, now: Instant) {
        if self.0.is_none_or(|(last, _)| last < term) {
            self.0 = Some((term, now));
        }
    }

    /// A leader that was heard since has ended that attempt. The next one has the same term, and needs its own tie-break.
    fn forget_if_led(&mut self, led_at: Option<Instant>) {
        self.0.take_if(|(_, at)| led_at > Some(*at));
    }

    fn is_within(&self, term: u64, span: Duration, now: Instant) -> bool {
        self.0.is_some_and(|(of, at)| of == term && now < at + span)
    }
}

#[derive(Clone, Copy, Debug)]
struct Round {
    term: u64,
    begun: Instant,
    until: Instant,
    /// The elections directly before this one that produced no leader.
    failures: u32,
}

impl Rounds {
    /// The last election, unless a leader has been heard since.
    fn undecided(&self, led_at: Option<Instant>) -> Option<Round> {
        self.last.filter(|round| led_at < Some(round.begun))
    }

    /// `jitter` is between 1 and 2, so that two candidates that split the votes do not retry together.
    fn on_vote(
        &mut self,
        term: u64,
        needed: Duration,
        jitter: f64,
        led_at: Option<Instant>,
        now: Instant,
    ) {
        if self.last.is_some_and(|round| round.term >= term) {
            return;
        }
        let failures = self
            .undecided(led_at)
            .map_or(0, |it| it.failures.saturating_add(1));
        let backoff = failures.checked_sub(2).map_or(Duration::ZERO, |doublings| {
            BACKOFF_MAX.min(BACKOFF_MIN * (1 << doublings.min(16)))
        });
        self.last = Some(Round {
            term,
            begun: now,
            until: now + (needed + backoff).mul_f64(jitter),
            failures,
        });
    }

    fn is_paused(&self, led_at: Option<Instant>, now: Instant) -> bool {
        self.undecided(led_at)
            .is_some_and(|round| now < round.until)
    }
}

#[derive(Debug)]
pub(crate) struct ElectionPause {
    peers: Peers,
    log: Arc<Log>,
    contact: Arc<QuorumContact>,
    rounds: Mutex<Rounds>,
    /// Held while this server syncs a vote for a peer, until the pause has begun. A pre-vote that was queued behind that
    /// sync waits for it, or it would interrupt the election that the vote decides.
    pub(crate) voting: tokio::sync::Mutex<()>,
}

impl ElectionPause {
    pub(crate) fn new(peers: Peers, log: Arc<Log>, contact: Arc<QuorumContact>) -> Self {
        let rounds = Mutex::default();
        Self {
            peers,
            log,
            contact,
            rounds,
            voting: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn election_time(&self) -> Duration {
        election_time(self.log.sync_time(), self.peers.traffic.quorum_round_trip())
    }

    /// Returns the time of an election that needs the slowest disk and the most distant voter, as one without some server may.
    pub(crate) fn slowest_election_time(&self, now: &View) -> Duration {
        let (mut sync, mut round_trip) = (self.log.sync_time(), Duration::ZERO);
        for voter in now.other_voters() {
            let peer = self.peers.traffic_with(voter);
            sync = sync.max(peer.sync_time());
            round_trip = round_trip.max(peer.round_trip());
        }
        election_time(sync, round_trip)
    }

    /// This server's vote in `term` is on disk. `peer` is the candidate, unless that is this server.
    pub(crate) fn on_vote(&self, term: u64, peer: Option<u64>) {
        let (needed, jitter) = (
            self.election_time(),
            tasks::generator().random_range(1.0..2.0),
        );
        let (led_at, now) = (self.contact.led_at(), Instant::now());
        // The vote returns to a candidate that may be further away than a quorum, and may still have to connect with TLS.
        let round_trip = peer.map(|peer| self.peers.traffic_with(peer).round_trip());
        let heard_by = now + round_trip.unwrap_or_default() * 7 / 2;
        let mut rounds = self.rounds.lock();
        rounds.on_vote(term, needed, jitter, led_at, now);
        if let Some(round) = &mut rounds.last {
            round.until = round.until.max(heard_by);
        }
    }

    pub(crate) fn on_pre_vote_granted(&self, term: u64, is_to_lower_id: bool) {
        let led_at = self.contact.led_at();
        let (mut rounds, now) = (self.rounds.lock(), Instant::now());
        rounds.granted.forget_if_led(led_at);
        rounds.granted_to_lower.forget_if_led(led_at);
        rounds.granted.note(term, now);
        if is_to_lower_id {
            rounds.granted_to_lower.note(term, now);
        }
    }

    /// The leader of `term`, which may be this server, has asked the peer `to` to take over and has stopped its heartbeats.
    /// That peer finishes a sync, and syncs the last entries and its vote, before its vote request arrives here.
    pub(crate) fn on_transfer(&self, term: u64, to: u64) {
        let target = self.peers.traffic_with(to);
        let target_sync = target.sync_time().min(TARGET_SYNC_MAX);
        let sync = target_sync.max(self.log.sync_time());
        let until = Instant::now() + TRANSFER_HEAD_START + target.round_trip() + 4 * sync;
        self.rounds.lock().transferred = Some((term.saturating_add(1), until));
    }

    /// Returns true while an election in which this server has voted may still finish.
    pub(crate) fn is_paused(&self) -> bool {
        let led_at = self.contact.led_at();
        self.rounds.lock().is_paused(led_at, Instant::now())
    }

    pub(super) fn may_request_pre_vote(&self, term: u64) -> bool {
        let (span, is_paused) = (self.election_time(), self.is_paused());
        let (rounds, now) = (self.rounds.lock(), Instant::now());
        let is_transferring = |(of, until)| of == term && now < until;
        !is_paused
            && !rounds.granted.is_within(term, span, now)
            && !rounds.transferred.is_some_and(is_transferring)
    }

    /// `took` is the time of the request. It may be the first sample of a link that has become slow.
    pub(super) fn may_count_pre_vote(&self, term: u64, took: Duration) -> bool {
        let span = self.election_time().max(2 * took);
        !self.is_paused()
            && !self
                .rounds
                .lock()
                .granted_to_lower
                .is_within(term, span, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_pause_ends_after_its_time_or_when_a_leader_is_heard() {
        let (mut rounds, before) = (Rounds::default(), Instant::now());
        let now = before + SECOND;
        rounds.on_vote(2, SECOND, 1.0, Some(before), now);
        rounds.on_vote(2, SECOND, 1.0, Some(before), now + SECOND / 2);
        assert!(rounds.is_paused(Some(before), now + SECOND / 2));
        assert!(!rounds.is_paused(Some(before), now + SECOND));
        assert!(!rounds.is_paused(Some(now), now));
    }

    #[test]
    fn failed_elections_lengthen_the_pause_until_there_is_a_leader() {
        let (mut rounds, start) = (Rounds::default(), Instant::now());
        let mut pause_ms = |term: u32, led_at| {
            let now = start + SECOND * term;
            rounds.on_vote(term.into(), Duration::ZERO, 1.0, led_at, now);
            (rounds.last.unwrap().until - now).as_millis()
        };
        let pauses: Vec<_> = (1..=9).map(|term| pause_ms(term, None)).collect();
        assert_eq!(pauses, [0, 0, 100, 200, 400, 800, 1_600, 3_200, 3_200]);
        assert_eq!(pause_ms(11, Some(start + SECOND * 10)), 0);
    }

    #[test]
    fn only_the_first_grant_of_a_term_counts() {
        let (mut grant, now) = (FirstGrant::default(), Instant::now());
        grant.note(2, now);
        grant.note(2, now + SECOND);
        assert!(grant.is_within(2, SECOND, now) && !grant.is_within(3, SECOND, now));
        assert!(!grant.is_within(2, SECOND, now + SECOND));
    }
}
