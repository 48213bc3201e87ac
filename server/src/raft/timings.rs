//! Timing constants shared by the consensus modules, and the relations between them. A constant
//! used by a single module is defined there.
//!
//! Liveness depends on none of them. A pause or an interval only paces a retry or a check. A
//! timeout is either extended by the
//! measured delays, or its comment explains why a late response is harmless. Round trips are estimated in
//! [`crate::peers::traffic`], and the timeout of every request to a peer is extended by that estimate.
//!
//! `quorate.heartbeatMs` sets the lease and the election timeout (`settings` in [`super::start`]); `heartbeats` here are multiples
//! of its default. `tickTime` and `syncLimit` set how long clients are served without a majority.

use std::time::Duration;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the duration of `count` heartbeats at the default interval.
const fn heartbeats(count: u32) -> Duration {
    ms(50).saturating_mul(count)
}

// Leaders and elections.

/// The length of a follower's lease on its leader, in heartbeats. Heartbeats are pipelined, so
/// their interval does not grow with network latency.
pub(crate) const LEASE_HEARTBEATS: u32 = 6;
/// The silence, in heartbeats, within which followers start an election: their leases expire, and
/// they wait at most as long again. The measured election time is added.
pub(crate) const SILENCE_HEARTBEATS: u32 = 14;
/// The Raft library delays an election by N more heartbeats on a server that has seen a longer log than its own.
pub(crate) const SHORTER_LOG_HEARTBEATS: u32 = 2 * LEASE_HEARTBEATS;
/// How long contact confirms a leader or a follower.
///
/// A leader that has not heard from a majority, or has not been heard from, for this long no longer
/// counts as the leader. Its peers have elected another by then, if they can. A follower that has
/// not responded for this long counts as unreachable, but a distant follower's response stays valid
/// for at least two of its round trips.
const CONFIRMED_WITHIN: Duration = heartbeats(20);
/// Returns `CONFIRMED_WITHIN` scaled to `heartbeat`. The result is never shorter than the default.
pub(crate) fn confirmed_within(heartbeat: Duration) -> Duration {
    CONFIRMED_WITHIN.max(heartbeat * 20)
}
/// How often to poll whether leadership is still confirmed, since no event signals its expiry.
pub(crate) const LEADER_LOOK: Duration = heartbeats(5);
/// How long followers try to replace a leader whose process has exited. After that, the election
/// timeouts take over. A pre-vote that is granted later still counts.
pub(crate) const REPLACE_PATIENCE: Duration = heartbeats(20);
/// The initial pause between probes of a lost leader's port, which doubles each time. An exiting
/// process closes its port and its connections sequentially, so the port may still be open at
/// first.
pub(crate) const PORT_LOOK: Duration = ms(2);
/// The length of each follower's turn to campaign, so that two candidates do not split the vote.
/// Between distant servers, `election_pause` separates the candidates instead.
pub(crate) const VOTE_TURN: Duration = ms(20);
/// How often a candidate requests votes during its turn, since its peers may not have noticed the
/// leader's exit yet.
pub(crate) const VOTE_AGAIN: Duration = ms(5);
/// The timeout for a vote, a read index and opening a write stream. It only bounds the requests in
/// flight: a dead peer is detected earlier through its connection, and a late response is as valid
/// as a timely one.
pub(crate) const RESPONSE_TIMEOUT: Duration = seconds(10);
/// After this long without a leader, several elections have failed, and any leader is better than
/// none. If an election is merely slow, this only adds candidates.
pub(crate) const LEADERLESS_MAX: Duration = heartbeats(40);

const _: () = assert!(
    SILENCE_HEARTBEATS > 2 * LEASE_HEARTBEATS,
    "a silent leader is replaced"
);
const _: () = assert!(
    exceeds(CONFIRMED_WITHIN, heartbeats(SILENCE_HEARTBEATS)),
    "a leader is called one until the others can have another"
);
const _: () = assert!(
    exceeds(LEADERLESS_MAX, CONFIRMED_WITHIN),
    "who is not to lead leaves time for an election"
);
const _: () = assert!(
    exceeds(VOTE_TURN, VOTE_AGAIN),
    "a turn has room for a second question"
);

// Leadership transfer.

/// How long the other servers leave the election to the target of a transfer.
/// The target's round trip and sync times are added.
pub(crate) const TRANSFER_HEAD_START: Duration = heartbeats(5);
/// Time for one candidate to write the last entries to its disk and win an election.
/// The measured delays are added.
pub(crate) const TRANSFER_ATTEMPT: Duration = heartbeats(10);
/// How long a leader keeps trying successive candidates. The measured delays are added.
pub(crate) const TRANSFER_PATIENCE: Duration = heartbeats(40);
/// The timeout for a leadership transfer that another server has requested. The measured delays are
/// added.
pub(crate) const HAND_OVER_PATIENCE: Duration = heartbeats(80);
/// How long a server waits to learn of the new leader after a transfer. The measured delays are
/// added.
pub(crate) const NEWS_PATIENCE: Duration = heartbeats(40);
/// Disk write latency at which a leader transfers leadership, if a majority of the other disks is faster.
pub(crate) const DISK_PATIENCE: Duration = seconds(1);
/// After stepping down for a slow disk, a server neither campaigns nor transfers leadership again
/// for this long.
pub(crate) const HOLD_OFF: Duration = seconds(30);

const _: () = assert!(
    exceeds(HAND_OVER_PATIENCE, TRANSFER_ATTEMPT.saturating_mul(2)),
    "the server that requested a transfer learns its outcome"
);

// Reads and quorum contact.

/// How long a leader waits for a majority to confirm a read index. After that it is requested again.
/// Two measured round trips are added.
pub(crate) const READ_INDEX_PATIENCE: Duration = heartbeats(20);
/// The pause before a read index is requested again from the same leader.
pub(crate) const READ_INDEX_PAUSE: Duration = ms(10);
/// The minimum number of read indexes that a follower requests per isolation limit, so that one or
/// two may fail.
pub(crate) const READ_INDEXES_PER_LIMIT: u32 = 4;
/// The interval, in heartbeats, at which a follower requests read indexes to detect quickly that it
/// makes no progress.
pub(crate) const PROBE_HEARTBEATS: u32 = 10;
/// The maximum number of probes per isolation limit, so that a long limit results in less frequent
/// probes.
pub(crate) const PROBES_PER_LIMIT_MAX: u32 = 32;

const _: () = assert!(
    exceeds(READ_INDEX_PATIENCE, heartbeats(LEASE_HEARTBEATS)),
    "a heartbeat can be answered meanwhile"
);

// Snapshots.

/// How long a server rejects snapshots after failing to store one. An immediate retry would fail
/// again, and each attempt makes the leader send the whole file.
pub(crate) const SNAPSHOT_PAUSE: Duration = seconds(2);
/// A period of this length with few writes is an opportunity to take a snapshot.
pub(crate) const LULL: Duration = seconds(1);
/// Pause before the next snapshot is written to a full disk.
pub(crate) const NO_SPACE_PAUSE: Duration = seconds(5);

// Membership.

/// Pause before a failed step is tried again.
pub(crate) const RETRY: Duration = heartbeats(1);
/// How often to run membership maintenance when nothing has changed.
pub(crate) const MAINTENANCE_INTERVAL: Duration = heartbeats(5);
/// A learner that has caught up for a change that no client requests any more is removed after this time.
pub(crate) const ABANDONED_AFTER: Duration = seconds(30);
/// How long a reconfig waits for a new participant to start before it continues without it.
/// A later participant gets its vote once it has caught up.
pub(crate) const STARTUP_GRACE: Duration = seconds(4);
/// A membership change without progress for this long is reported as stuck.
pub(crate) const STUCK_AFTER: Duration = seconds(30);
/// How long to wait for an unresponsive server that is leaving. Its removal does not depend on its
/// response.
pub(crate) const LEAVING_PATIENCE: Duration = heartbeats(60);
/// Time for a leaving server to learn that the change is committed.
pub(crate) const LEAVING_DELAY: Duration = heartbeats(10);
/// Time for the clients of a removed server to read the new membership.
pub(crate) const REMOVED_GRACE: Duration = seconds(1);
/// Extra time for the leader's response to a membership change.
pub(crate) const ANSWER_SLACK: Duration = heartbeats(10);
/// A reconfig request waits at most 1/N of its session timeout. The client's pings queue behind it,
/// and clients close a connection after two thirds of the timeout without a response.
pub(crate) const RECONFIG_TIMEOUT_SHARE: u32 = 3;
/// The maximum wait of a reconfig request, for sessions with a very long timeout. After a timeout,
/// the client can repeat its request.
pub(crate) const RECONFIG_PATIENCE_MAX: Duration = seconds(15);
/// How long a server may take to apply the change after the leader.
/// The change is committed by then, so only the response is affected.
pub(crate) const APPLY_PATIENCE: Duration = seconds(5);
/// How often to poll the file that contains the `server.N` lines.
pub(crate) const LINES_FILE_INTERVAL: Duration = seconds(2);
/// How often the leader compares `server.N` lines with its peers while its own differ from the
/// membership.
pub(crate) const LINES_INTERVAL: Duration = seconds(1);
/// How often the leader compares `server.N` lines if only server names or client addresses differ.
pub(crate) const NAMES_INTERVAL: Duration = seconds(10);
/// How long a new server waits to be added before it reports that it is unlisted. A leader contacts
/// a listed server much sooner. The server continues to wait after this time.
pub(crate) const LISTED_WITHIN: Duration = seconds(5);

const _: () = assert!(
    exceeds(LEAVING_PATIENCE, CONFIRMED_WITHIN),
    "a leaving server that answers is told"
);

// Servers without data, and other ensembles.

/// Pause between two rounds of polling all servers.
pub(crate) const FORMATION_PAUSE: Duration = heartbeats(2);
/// The timeout for one server to report which data it has. The measured round trips are added.
pub(crate) const STATUS_PATIENCE: Duration = heartbeats(60);
/// The pause while a bootstrap ballot is in progress.
pub(crate) const BALLOT_PAUSE: Duration = ms(20);
/// The unit of the delays in `membership::bootstrap::rules::ballot`.
/// Once a ballot has begun, the measured round trips and the time to store a promise are added.
pub(crate) const FOUNDING_TURN: Duration = heartbeats(20);
/// A leader connects to a member's reopened port within this time: it tries at each heartbeat, or after a lane's pause.
/// A later connection still stops a new ensemble to which no client has written.
pub(crate) fn leader_connects_within(heartbeat_ms: u32) -> Duration {
    ms(50 + 2 * u64::from(heartbeat_ms))
}
/// A running member reports its membership to a server that refuses it within this time: see `membership::bootstrap::contact::rollback`.
/// A later report still stops that server.
pub(crate) fn rollback_notice_within(heartbeat_ms: u32) -> Duration {
    ms(400 + 4 * u64::from(heartbeat_ms))
}
/// How often to check whether servers that do not respond on the peer port are serving clients
/// standalone.
pub(crate) const STANDALONE_INTERVAL: Duration = heartbeats(20);
/// The timeout for one server to respond to the standalone check. The measured round trips are
/// added.
pub(crate) const STANDALONE_PATIENCE: Duration = heartbeats(6);
/// The timeout for a rejoin request to one server. The request is idempotent and is retried.
pub(crate) const REJOIN_PATIENCE: Duration = heartbeats(600);
/// How long a new leader may take to apply its log before it lets servers rejoin. After a timeout,
/// the step is retried.
pub(crate) const OWN_LOG_PATIENCE: Duration = heartbeats(100);
/// A server bootstraps an ensemble only if no member of another has connected for this long.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// How often to compare with a server of another ensemble.
pub(crate) const RIVAL_INTERVAL: Duration = heartbeats(20);

const _: () = assert!(
    exceeds(FOUNDING_TURN, FORMATION_PAUSE),
    "all peers are polled again before the next server begins a ballot"
);
const _: () = assert!(
    exceeds(
        REJOIN_PATIENCE,
        OWN_LOG_PATIENCE.saturating_add(STATUS_PATIENCE)
    ),
    "whoever asks a new leader learns how it went"
);

// Consistency checks and diagnostics.

/// The timeout for a peer to report its status. The measured round trip is added, and the response
/// needs no sync.
pub(crate) const ANSWER_PATIENCE: Duration = seconds(1);
/// How often the leader checks for state digests to compare.
pub(crate) const DIGEST_INTERVAL: Duration = seconds(1);
/// How often a server checks whether it serves clients. If it does not, and still does not after
/// another such interval, it logs the reason.
pub(crate) const EXPLAIN_AFTER: Duration = seconds(5);
/// How often a lasting problem is logged.
pub(crate) const REPORT_INTERVAL: Duration = seconds(30);
/// How often a starting server logs what it is waiting for.
pub(crate) const START_REPORT: Duration = seconds(10);
/// The maximum gap between unanswered liveness queries to the Raft library that still counts as
/// continuous unresponsiveness.
pub(crate) const SILENCE_GAP_MAX: Duration = seconds(60);

const _: () = assert!(
    exceeds(EXPLAIN_AFTER, LEADERLESS_MAX),
    "an election is no reason to explain anything"
);

const fn exceeds(one: Duration, other: Duration) -> bool {
    one.as_micros() > other.as_micros()
}
