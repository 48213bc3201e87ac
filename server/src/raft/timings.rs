//! The times that several modules of consensus share, and the relations between them. The others stand with their owners.
//!
//! Liveness depends on none of them. A pause or an interval only paces a retry or a check. A timeout is either extended by the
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

/// So many heartbeats of the default length.
const fn heartbeats(count: u32) -> Duration {
    ms(50).saturating_mul(count)
}

// Leaders and elections.

/// A follower stands by its leader for so many heartbeats.
/// Heartbeats are pipelined, so their interval does not grow with the distance.
pub(crate) const LEASE_HEARTBEATS: u32 = 6;
/// So long a silence, in heartbeats, has the others elect: their leases end, and they wait for as long again at most.
/// The measured time of an election is added.
pub(crate) const SILENCE_HEARTBEATS: u32 = 14;
/// The Raft library delays an election by N more heartbeats on a server that has seen a longer log than its own.
pub(crate) const SHORTER_LOG_HEARTBEATS: u32 = 2 * LEASE_HEARTBEATS;
/// A leader that has heard no majority for so long, or was not heard for so long, is none, and a follower that has not
/// answered for so long is not there. The others have elected another leader by then, if they can.
/// A distant follower's response counts for at least two of its round trips.
const CONFIRMED_WITHIN: Duration = heartbeats(20);
/// The same with other heartbeats, which make it longer, and never shorter.
pub(crate) fn confirmed_within(heartbeat: Duration) -> Duration {
    CONFIRMED_WITHIN.max(heartbeat * 20)
}
/// How often to look whether that time is over, which is no event.
pub(crate) const LEADER_LOOK: Duration = heartbeats(5);
/// How long followers try to replace a leader whose process has ended. Then timeouts have taken over.
/// A pre-vote that is granted later still counts.
pub(crate) const REPLACE_PATIENCE: Duration = heartbeats(20);
/// A process that ends closes its port and its connections one after the other, so the port may be found open at
/// first. The pause between two looks begins with this, and doubles.
pub(crate) const PORT_LOOK: Duration = ms(2);
/// The others take turns of this length, so that two do not stand at once and share the votes.
/// Between distant servers, `election_pause` separates the candidates instead.
pub(crate) const VOTE_TURN: Duration = ms(20);
/// How often one asks for votes in its turn: the others may not have noticed yet.
pub(crate) const VOTE_AGAIN: Duration = ms(5);
/// The limit for a vote, a read index and opening a stream of writes. It only bounds the requests in flight: a dead peer is noticed
/// earlier by its connection, and a late response is as good as a timely one.
pub(crate) const RESPONSE_TIMEOUT: Duration = seconds(10);
/// After so long without a leader several elections have failed, and any leader is better than none.
/// If an election is merely slow, this only adds candidates.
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

// Leadership that is handed over.

/// How long the other servers leave the election to the target of a transfer.
/// The target's round trip and sync times are added.
pub(crate) const TRANSFER_HEAD_START: Duration = heartbeats(5);
/// Time for one candidate to write the last entries to its disk and win an election.
/// The measured delays are added.
pub(crate) const TRANSFER_ATTEMPT: Duration = heartbeats(10);
/// How long a leader tries one candidate after the other.
/// The measured delays are added.
pub(crate) const TRANSFER_PATIENCE: Duration = heartbeats(40);
/// How long the leader may take to hand over because another server has asked for it.
/// The measured delays are added.
pub(crate) const HAND_OVER_PATIENCE: Duration = heartbeats(80);
/// How long a server may take to hear of a new leader that the old one has made.
/// The measured delays are added.
pub(crate) const NEWS_PATIENCE: Duration = heartbeats(40);
/// Disk write latency at which a leader transfers leadership, if a majority of the other disks is faster.
pub(crate) const DISK_PATIENCE: Duration = seconds(1);
/// After that the server does not stand for election for so long, and does not hand over again.
pub(crate) const HOLD_OFF: Duration = seconds(30);

const _: () = assert!(
    exceeds(HAND_OVER_PATIENCE, TRANSFER_ATTEMPT.saturating_mul(2)),
    "the server that requested a transfer learns its outcome"
);

// Reads, and contact to a majority.

/// How long a leader waits for a majority to confirm a read index. After that it is requested again.
/// Two measured round trips are added.
pub(crate) const READ_INDEX_PATIENCE: Duration = heartbeats(20);
/// The pause before a read index is requested again from the same leader.
pub(crate) const READ_INDEX_PAUSE: Duration = ms(10);
/// Read indexes that a follower requests within the time for which it serves without a majority. One or two may fail.
pub(crate) const READ_INDEXES_PER_LIMIT: u32 = 4;
/// It requests them as often as every N heartbeats, to notice soon that it makes no progress.
pub(crate) const PROBE_HEARTBEATS: u32 = 10;
/// An operator who tolerates a long time without a quorum gets fewer probes.
pub(crate) const PROBES_PER_LIMIT_MAX: u32 = 32;

const _: () = assert!(
    exceeds(READ_INDEX_PATIENCE, heartbeats(LEASE_HEARTBEATS)),
    "a heartbeat can be answered meanwhile"
);

// Snapshots.

/// After a snapshot could not be stored, no other is accepted for so long: it would fail again, and
/// each attempt costs the leader the whole file.
pub(crate) const SNAPSHOT_PAUSE: Duration = seconds(2);
/// If little is written for so long, there is time for a snapshot.
pub(crate) const LULL: Duration = seconds(1);
/// Pause before the next snapshot is written to a full disk.
pub(crate) const NO_SPACE_PAUSE: Duration = seconds(5);

// Members.

/// Pause before a failed step is tried again.
pub(crate) const RETRY: Duration = heartbeats(1);
/// How often to look what the members need when nothing has changed.
pub(crate) const MAINTENANCE_INTERVAL: Duration = heartbeats(5);
/// A learner that has caught up for a change that no client requests any more is removed after this time.
pub(crate) const ABANDONED_AFTER: Duration = seconds(30);
/// How long a reconfig waits for a new participant to start before it continues without it.
/// A later participant gets its vote once it has caught up.
pub(crate) const STARTUP_GRACE: Duration = seconds(4);
/// A membership change without progress for this long is reported as stuck.
pub(crate) const STUCK_AFTER: Duration = seconds(30);
/// How long to wait for a leaving server that does not answer.
/// Its removal does not depend on its response.
pub(crate) const LEAVING_PATIENCE: Duration = heartbeats(60);
/// By then a leaving server knows that the change is committed.
pub(crate) const LEAVING_DELAY: Duration = heartbeats(10);
/// Time for the clients of a removed server to read the new members.
pub(crate) const REMOVED_GRACE: Duration = seconds(1);
/// Extra time for the answer of a leader that changes the members.
pub(crate) const ANSWER_SLACK: Duration = heartbeats(10);
/// A client that asks for other members waits for at most this part of its session timeout. Its pings wait as well, and
/// clients close a connection after two thirds of the timeout without an answer.
pub(crate) const RECONFIG_TIMEOUT_SHARE: u32 = 3;
/// Upper bound for sessions with a very long timeout.
/// After a timeout, the client can repeat its request.
pub(crate) const RECONFIG_PATIENCE_MAX: Duration = seconds(15);
/// How long a server may take to apply the change after the leader.
/// The change is committed by then, so only the response is affected.
pub(crate) const APPLY_PATIENCE: Duration = seconds(5);
/// How often to look at a file that has the `server.N` lines.
pub(crate) const LINES_FILE_INTERVAL: Duration = seconds(2);
/// How often the leader compares lines with the others while its own differ from the members.
pub(crate) const LINES_INTERVAL: Duration = seconds(1);
/// How often if only the servers' names or client addresses differ.
pub(crate) const NAMES_INTERVAL: Duration = seconds(10);
/// A leader calls a server that its members list within a fraction of that.
/// The server continues to wait after this time.
pub(crate) const LISTED_WITHIN: Duration = seconds(5);

const _: () = assert!(
    exceeds(LEAVING_PATIENCE, CONFIRMED_WITHIN),
    "a leaving server that answers is told"
);

// Servers without data, and other ensembles.

/// Pause between two rounds of questions to all servers.
pub(crate) const FORMATION_PAUSE: Duration = heartbeats(2);
/// How long one server may take to say what data it has.
/// The measured round trips are added.
pub(crate) const STATUS_PATIENCE: Duration = heartbeats(60);
/// The pause while a founding ballot is in progress.
pub(crate) const BALLOT_PAUSE: Duration = ms(20);
/// The unit of the delays in `bootstrap::rules::ballot`.
/// Once a ballot has begun, the measured round trips and the time to store a promise are added.
pub(crate) const FOUNDING_TURN: Duration = heartbeats(20);
/// A leader connects to a member's reopened port within this time: it tries at each heartbeat, or after a lane's pause.
/// A later connection still stops a new ensemble to which no client has written.
pub(crate) fn leader_connects_within(heartbeat_ms: u32) -> Duration {
    ms(50 + 2 * u64::from(heartbeat_ms))
}
/// A running member reports its membership to a server that refuses it within this time: see `bootstrap::contact::rollback`.
/// A later report still stops that server.
pub(crate) fn rollback_notice_within(heartbeat_ms: u32) -> Duration {
    ms(400 + 4 * u64::from(heartbeat_ms))
}
/// How often to ask servers that do not answer on the peer port whether they serve clients by themselves.
pub(crate) const STANDALONE_INTERVAL: Duration = heartbeats(20);
/// How long one may take to answer that.
/// The measured round trips are added.
pub(crate) const STANDALONE_PATIENCE: Duration = heartbeats(6);
/// How long one server may take to have this one taken in again.
/// The request is idempotent, and is repeated.
pub(crate) const REJOIN_PATIENCE: Duration = heartbeats(600);
/// How long a new leader may take to apply its log before it takes servers in again.
/// After a timeout, the step is tried again.
pub(crate) const OWN_LOG_PATIENCE: Duration = heartbeats(100);
/// A server founds an ensemble only if no member of another has connected for this long.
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

// What servers compare, and tell people.

/// How long another server may take to say what it knows.
/// The measured round trip is added, and the response needs no sync.
pub(crate) const ANSWER_PATIENCE: Duration = seconds(1);
/// How often the leader looks whether there are states to compare.
pub(crate) const DIGEST_INTERVAL: Duration = seconds(1);
/// A server that serves no clients for so long looks for the reason, and says it after as long again.
pub(crate) const EXPLAIN_AFTER: Duration = seconds(5);
/// How often a lasting problem is logged.
pub(crate) const REPORT_INTERVAL: Duration = seconds(30);
/// How often a server that is still starting says what it waits for.
pub(crate) const START_REPORT: Duration = seconds(10);
/// Questions whether the Raft library answers say nothing about the time between them if they come further apart.
pub(crate) const SILENCE_GAP_MAX: Duration = seconds(60);

const _: () = assert!(
    exceeds(EXPLAIN_AFTER, LEADERLESS_MAX),
    "an election is no reason to explain anything"
);

const fn exceeds(one: Duration, other: Duration) -> bool {
    one.as_micros() > other.as_micros()
}
