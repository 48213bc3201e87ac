//! The guarantees that the checker verifies. `docs/guarantees.md` uses the same names and explains each for
//! users.
//!
//! A [`Violation`] names the broken guarantee, so that a failing run shows its impact immediately. For each
//! guarantee, the tests include at least one corrupted history that must violate it.

use std::fmt;

crate::listed! {
    /// A server guarantee that can be verified from clients, the log and the replicas. The names match
    /// `docs/guarantees.md`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Promise {
        /// An acknowledged write is in the log at the zxid of its reply, and in the final state.
        AcknowledgedWritesSurvive = "durability.acknowledged-writes-survive",
        /// A write is applied at most once, and never if it was rejected or not requested.
        NothingIsDoneTwice = "durability.nothing-is-done-twice",
        /// Committed entries have a single order: zxids and terms never decrease.
        OneOrder = "durability.one-order",
        /// A multi is applied entirely, at one zxid, or not at all.
        MultiIsAtomic = "consistency.multi-is-atomic",
        /// A write takes effect at one instant between its request and its response.
        WritesAreLinearizable = "consistency.writes-are-linearizable",
        /// A read after a sync is at least as recent as any response that preceded the sync.
        SyncIsABarrier = "consistency.sync-is-a-barrier",
        /// A write's response is the result of applying it at its position in the log.
        WritesAnswerTruly = "consistency.writes-answer-truly",
        /// A read shows the committed state of exactly the zxid in its reply.
        ReadsShowTheirZxid = "consistency.reads-show-their-zxid",
        /// A session's requests are applied and answered in the order in which they were sent.
        SessionOrder = "order.session-order",
        /// A session never sees older state than it has already seen, on any server.
        NoGoingBack = "order.no-going-back",
        /// Sequence numbers under one parent never repeat or decrease.
        NumbersNeverRepeat = "numbers.never-repeat",
        /// An ephemeral znode exists for exactly as long as its session.
        EphemeralsLiveWithTheirSession = "ephemerals.live-with-their-session",
        /// No session expires within its timeout after an acknowledged touch.
        NoEarlyExpiry = "sessions.no-early-expiry",
        /// A session that stays silent eventually expires.
        NoImmortals = "sessions.no-immortals",
        /// A session that has ended cannot be resumed, and none of its requests are applied.
        EndedIsEnded = "sessions.ended-is-ended",
        /// Session IDs never repeat, and resuming a session requires a log entry with the correct password.
        IdsAreUnique = "sessions.ids-are-unique",
        /// A lock's fencing tokens never repeat, and never decrease for one client.
        TokensIncrease = "fencing.tokens-increase",
        /// A write guarded by a token is rejected once a later token has been accepted.
        OldTokensAreRefused = "fencing.old-tokens-are-refused",
        /// A one-shot watch fires exactly once, and a persistent watch fires for every change.
        WatchesFire = "watches.every-change-once",
        /// No event is sent for a change that did not happen or was not watched.
        NoFalseEvents = "watches.nothing-else",
        /// The event comes before any reply that shows the change or a later state.
        EventsComeFirst = "watches.before-the-data",
        /// Events come in the order of their changes.
        EventsInOrder = "watches.in-order",
        /// No event reveals a path to a client that may not read it.
        EventsRespectAcls = "watches.respect-acls",
        /// A watch that is restored after a reconnect reports the changes that the client missed.
        WatchesSurviveReconnects = "watches.survive-reconnects",
        /// Servers that have applied the same entries have the same state.
        ReplicasAgree = "replicas.agree",
        /// No client loses its connection to a server that was unaffected by faults.
        SurvivorsKeepTheirClients = "connections.survivors-keep-their-clients",
        /// Responses arrive and are valid.
        AnswersMakeSense = "connections.answers-make-sense",
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A violated guarantee, with a description of the violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub promise: Promise,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)
    }
}
