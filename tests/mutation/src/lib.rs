//! Mutations: deliberate bugs that verify that the checks can detect real ones. Each is modelled on a bug
//! that a server of this kind has had.
//!
//! The product's sources do not refer to this crate. The mutated lines are in `patches`, one patch per
//! file, and `plant` applies them to a copy of the sources.

use std::cell::Cell;

/// A mutation. Where a bug was observed in another system, its comment cites the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Canary {
    // Storage.
    /// The log reports a batch as durable before it is synced.
    AckBeforeSync,
    /// A vote is reported as durable before it is written.
    VoteBeforeSync,
    /// A failed log sync is retried, and the retry's success is trusted.
    SyncRetried,
    /// The name of a new segment is not made durable.
    SegmentNameNotSynced,
    /// The name of a new snapshot is not made durable.
    SnapshotNameNotSynced,
    /// A snapshot gets its final name before its contents are durable.
    SnapshotNotSynced,
    /// A snapshot is accepted, and older ones are deleted, without being read back.
    SnapshotNotReadBack,
    /// If the newest snapshot is damaged, an older one is used even though the log does not continue from
    /// it.
    OlderSnapshotAnyway,
    /// The name of the identity file is not made durable.
    IdentityNameNotSynced,
    /// A damaged batch at the end of the log is treated as an incomplete write.
    DamageCutOff,
    /// A batch's checksum is not verified.
    ChecksumIgnored,
    /// Startup uses the first vote that it reads instead of the last.
    VoteRolledBack,
    /// Startup trusts the last batch because it is readable, and does not rewrite it.
    LastBatchNotRewritten,
    /// Startup leaves stale segments behind.
    StaleSegmentsLeft,
    /// All-zero sectors are written unmasked.
    ZerosNotMasked,
    /// A snapshot claims to cover one more entry than it does (etcd #13766).
    SnapshotClaimsMore,
    /// A snapshot is taken while entries are applied (ZooKeeper's fuzzy snapshots).
    FuzzySnapshot,
    // Raft.
    /// A vote is granted to any candidate, however short its log.
    VoteForShorterLog,
    /// A minority counts as a quorum (OpenRaft #1802).
    QuorumOffByOne,
    /// A response from the previous round confirms the next one (etcd #20418).
    ReusedReadIndex,
    /// A leader confirms reads without contacting a quorum.
    ReadIndexWithoutQuorum,
    /// A conflicting log suffix is kept instead of being replaced by appended entries.
    ConflictNotTruncated,
    /// A server that has lost its disk counts as a voter before it has caught up.
    EmptyDiskVotes,
    // Gray failures. Each was a bug in a release.
    /// A new election interrupts one that is still in progress.
    NoElectionPause,
    /// A vote that takes longer than the election timeout is ignored.
    LateVotesIgnored,
    /// A leader with a slow disk resigns although its peers are no faster.
    ResignsOnAnySlowDisk,
    /// A leader whose entries reach no majority keeps leading.
    LostEntriesIgnored,
    /// Damage in a message between servers is not detected.
    PeerChecksumIgnored,
    /// A follower that makes no progress keeps its clients.
    StallIgnored,
    /// A connection that delivers slowly is replaced like one that delivers nothing.
    SlowDeliveryIsOverdue,
    /// A new leader bisects its log for each follower, with one round trip per step.
    LogSearchBisects,
    // Sessions.
    /// Reads served by a follower do not keep the session alive.
    FollowerReadsDoNotTouch,
    /// An expiry is accepted although another leader has since been elected (etcd #12528).
    ExpiryByOldLeader,
    /// A new leader keeps the old session deadlines.
    NoPardonAfterElection,
    /// A client that reconnects after expiry silently gets a new session (ClickHouse Keeper #116690).
    SilentNewSession,
    /// A wrong password ends the session.
    WrongPasswordClosesSession,
    /// An ephemeral is created although its session has ended (ZooKeeper 1208).
    EphemeralAfterClose,
    /// A session leaves its last ephemeral behind (ZooKeeper 5010).
    EphemeralLeftBehind,
    /// The sessions' ephemerals are missing from snapshots.
    EphemeralsNotInSnapshot,
    /// Requests are applied from a connection whose session has moved.
    MovedSessionMayWrite,
    // The tree.
    /// Sequence numbers come from the number of children.
    SequenceFromChildCount,
    /// A znode's child version is missing from snapshots.
    ChildVersionNotInSnapshot,
    /// A failed multi leaves its first parts applied.
    MultiAppliedInPart,
    /// A set with the wrong version is applied.
    VersionNotChecked,
    /// The result of applying an entry depends on the server.
    ServerDependentApply,
    // Watches.
    /// An event arrives after a response that shows the change.
    EventAfterData,
    /// Watches are lost when a snapshot is installed, while the connection stays open.
    WatchesLostOnInstall,
    /// A one-time watch fires twice.
    WatchFiredTwice,
    /// Changes made while a client was disconnected are not reported (ZooKeeper 1412).
    SetWatchesIgnoresPast,
    /// When many watches are restored, the last ones are dropped (ZooKeeper 706).
    SetWatchesForgetsTail,
    /// An event is sent to a client without read permission (CVE-2024-23944).
    EventWithoutAcl,
    /// A retried write is applied twice.
    RetriedWriteDoneTwice,
    // Locks.
    /// A holder continues its work after its lease has ended.
    HolderGoesOn,
    /// The zxid that created the first contender is its token, although another was granted the lock since.
    CreationAlwaysGrants,
    /// A ping is acknowledged before the leader learns of it, so a holder assumes for too long that its
    /// session is alive.
    PingNotCounted,
    /// A session ends before it has been silent for its timeout.
    ExpiryTooEarly,
    // etcd's API.
    /// A progress notification precedes the events that it covers (etcd #15220).
    ProgressBeforeEvents,
    /// An event is lost in the transition from historical to live events (Xline #677).
    EventLostBeforeLive,
    /// A watch from exactly the compacted revision is refused (kine #747).
    StartAtCompactedRefused,
    /// A read at a compacted revision gets the newest keys (kine #215).
    CompactedReadAnswered,
    /// The header of a read at an old revision has that revision (kine #771).
    OldRevisionInHeader,
    /// A server reads without having caught up.
    RangeWithoutReadIndex,
    /// A lease expires half a second early.
    LeaseEndsEarly,
    // Operator actions. All except the last two were bugs in the first release.
    /// Addresses in the log are dialled although no configuration file lists them.
    AddressesOfTheLog,
    /// A server whose data lists only itself serves regardless of its `server.N` lines.
    AloneWhateverTheLines,
    /// A recovered or empty server starts standalone without checking whether former peers still connect to
    /// it.
    AloneWithoutListening,
    /// A new ensemble reuses its predecessor's ID.
    SameEnsembleAgain,
    /// A new ensemble reuses zxids that clients have seen in its predecessor.
    SameZxidsAgain,
    /// Empty servers bootstrap an ensemble without checking whether a peer has data.
    FoundedWithoutAsking,
    /// A second process with a copy of a server's data is accepted as that server.
    TwinAdmitted,
    /// A server that was restored to an older state continues as if it had lost nothing.
    OlderDataGoOn,
    /// The membership follows `server.N` lines that only a minority has.
    LinesOfMinority,
    /// A server that does not serve does not log why.
    SilentOutOfService,
    /// Servers with another ensemble's data are admitted.
    OtherEnsembleAdmitted,
    /// Data that clients have used is discarded in favour of another server's.
    UsedDataGiveWay,
    /// Servers whose ensemble has been replaced continue with their old data.
    GivenUpGoOn,
    // Membership changes. Each was a bug in a release.
    /// Votes and acknowledgements count by server id, whichever data directory sends them.
    VotesCountById,
    /// A majority of empty servers bootstraps without the other voters, although no operator has asked for that.
    MajorityBootstraps,
    /// Deletes and ACL changes do not count as use, so a server discards them when it yields to another ensemble.
    DeletesAreNoUse,
    /// A resumed membership change keeps a server's `Joining` or `Leaving` stage.
    StageKeptOnResume,
    /// Empty servers bootstrap an ensemble while a member that they do not list is connecting to them.
    FoundsWhileCalled,
    /// A restored copy fences the original wherever it runs.
    CopyElsewhereFences,
    /// A server exits if any server with its id responds at a member's address.
    StrangerIsTwin,
    /// A second migration serves the data of the first, although ZooKeeper has written since.
    FirstMigrationKept,
    /// Empty servers wait for another ensemble that only answers at a listed address.
    StrangerHoldsUpBootstrap,
    /// A server that has joined a single voter votes only once its own log names it.
    JoinerNeverVotesEarly,
}

impl Canary {
    /// The mutations of the log and the snapshots.
    pub const STORAGE: [Self; 15] = [
        Self::AckBeforeSync,
        Self::VoteBeforeSync,
        Self::SyncRetried,
        Self::SegmentNameNotSynced,
        Self::SnapshotNameNotSynced,
        Self::SnapshotNotSynced,
        Self::SnapshotNotReadBack,
        Self::OlderSnapshotAnyway,
        Self::IdentityNameNotSynced,
        Self::DamageCutOff,
        Self::ChecksumIgnored,
        Self::VoteRolledBack,
        Self::LastBatchNotRewritten,
        Self::StaleSegmentsLeft,
        Self::ZerosNotMasked,
    ];
}

/// Whether this build contains the mutations. Only a build of the copy in `target/planted` does.
pub const HAS_SITES: bool = cfg!(feature = "sites");

thread_local! {
    static PLANTED: Cell<Option<Canary>> = const { Cell::new(None) };
}

/// Returns true if a mutation is active: `planted!(AckBeforeSync)`.
#[macro_export]
macro_rules! planted {
    ($canary:ident) => {
        $crate::is_planted($crate::Canary::$canary)
    };
}

/// See [`planted!`].
pub fn is_planted(canary: Canary) -> bool {
    PLANTED.get() == Some(canary)
}

/// Sets or clears this thread's active mutation.
pub fn plant(canary: Option<Canary>) {
    PLANTED.set(canary);
}
