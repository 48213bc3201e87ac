//! Mistakes that can be planted, to see whether the checks find them: a check that finds none of them has
//! measured nothing. Each is one that some server of this kind has once made.
//!
//! The product's sources know nothing of this crate. The lines that make the mistakes are in
//! `patches`, one for each file, and `plant` puts them into a copy of the sources.

use std::cell::Cell;

/// What can be planted. The comments name where it was seen, if it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Canary {
    // Storage.
    /// The log tells that a batch is durable before it is synced.
    AckBeforeSync,
    /// A vote is told to be durable before it is written.
    VoteBeforeSync,
    /// A failed sync of the log is tried again, and believed.
    SyncRetried,
    /// The name of a new segment is not made durable.
    SegmentNameNotSynced,
    /// The name of a new snapshot is not made durable.
    SnapshotNameNotSynced,
    /// A snapshot gets its name before its contents are durable.
    SnapshotNotSynced,
    /// A snapshot counts, and older ones go, although nobody has read it back.
    SnapshotNotReadBack,
    /// Where the newest snapshot is damaged an older one is used, although the log does not go on from
    /// there.
    OlderSnapshotAnyway,
    /// The name of the identity is not made durable.
    IdentityNameNotSynced,
    /// A damaged batch at the end of the log is taken for one that was never finished.
    DamageCutOff,
    /// A batch's checksum is not looked at.
    ChecksumIgnored,
    /// A start takes the first vote it reads for the last one.
    VoteRolledBack,
    /// A start believes the last batch because it can read it.
    LastBatchNotRewritten,
    /// A start leaves segments behind that hold nothing that counts.
    StaleSegmentsLeft,
    /// Sectors full of zeros are written as they are.
    ZerosNotMasked,
    /// A snapshot says that it covers one entry more than it does (etcd #13766).
    SnapshotClaimsMore,
    /// A snapshot is taken while entries are applied (ZooKeeper's fuzzy snapshots).
    FuzzySnapshot,
    // Raft.
    /// A vote is granted to whoever asks, however short its log.
    VoteForShorterLog,
    /// A minority counts as a quorum (OpenRaft #1802).
    QuorumOffByOne,
    /// An answer of the last round confirms the next one (etcd #20418).
    ReusedReadIndex,
    /// A leader confirms reads without asking anybody.
    ReadIndexWithoutQuorum,
    /// A conflicting tail is kept, and what is appended does not replace it.
    ConflictNotTruncated,
    /// A server that has lost its disk counts as before it has caught up.
    EmptyDiskVotes,
    // Gray failures. All were so in a release.
    /// A new election interrupts one that is still in progress.
    NoElectionPause,
    /// A vote that takes longer than the election timeout is ignored.
    LateVotesIgnored,
    /// A leader with a slow disk gives way although its peers are no faster.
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
    /// Reads that a follower answers are no sign of life.
    FollowerReadsDoNotTouch,
    /// An expiry is valid though another leader has been elected since (etcd #12528).
    ExpiryByOldLeader,
    /// A new leader goes on with the old deadlines.
    NoPardonAfterElection,
    /// Whoever comes back too late gets a new session without being told (ClickHouse Keeper #116690).
    SilentNewSession,
    /// A wrong password ends the session.
    WrongPasswordClosesSession,
    /// An ephemeral is created although its session has ended (ZooKeeper 1208).
    EphemeralAfterClose,
    /// A session leaves its last ephemeral behind (ZooKeeper 5010).
    EphemeralLeftBehind,
    /// The sessions' ephemerals are missing from snapshots.
    EphemeralsNotInSnapshot,
    /// Requests of a connection whose session has moved are done.
    MovedSessionMayWrite,
    // The tree.
    /// Sequence numbers come from the number of children.
    SequenceFromChildCount,
    /// A znode's child version is missing from snapshots.
    ChildVersionNotInSnapshot,
    /// A failed multi leaves its first parts done.
    MultiAppliedInPart,
    /// A set with a wrong version is done.
    VersionNotChecked,
    /// What a server applies depends on itself.
    ServerDependentApply,
    // Watches.
    /// The event comes after an answer that shows the change.
    EventAfterData,
    /// Watches are lost when a snapshot is installed, and the connection goes on.
    WatchesLostOnInstall,
    /// A one-time watch fires twice.
    WatchFiredTwice,
    /// What happened while a client was away is not told (ZooKeeper 1412).
    SetWatchesIgnoresPast,
    /// Of many watches that are set again, the last are forgotten (ZooKeeper 706).
    SetWatchesForgetsTail,
    /// An event is sent to whoever may not read (CVE-2024-23944).
    EventWithoutAcl,
    /// A retried write is done twice.
    RetriedWriteDoneTwice,
    // Locks.
    /// A holder goes on with its work though its lease is over.
    HolderGoesOn,
    /// The zxid that created the first contender is its token, although another was granted the lock since.
    CreationAlwaysGrants,
    /// A ping is acknowledged before the leader has heard of it: who holds something believes for too
    /// long that its session lives.
    PingNotCounted,
    /// A session ends before it has been silent for its timeout.
    ExpiryTooEarly,
    // etcd's API.
    /// Progress is told before the events that it covers (etcd #15220).
    ProgressBeforeEvents,
    /// An event is lost between those of the past and those to come (Xline #677).
    EventLostBeforeLive,
    /// A watch from exactly the compacted revision is refused (kine #747).
    StartAtCompactedRefused,
    /// A read at a compacted revision gets the newest keys (kine #215).
    CompactedReadAnswered,
    /// The header of a read at an old revision has that revision (kine #771).
    OldRevisionInHeader,
    /// A server reads without having caught up.
    RangeWithoutReadIndex,
    /// A lease ends half a second before its time.
    LeaseEndsEarly,
    // What operators do. All but the last two were so in the first release.
    /// The addresses in the log are dialled though no file names them.
    AddressesOfTheLog,
    /// A server whose data know only itself serves whatever its lines say.
    AloneWhateverTheLines,
    /// A recovered or empty server that starts alone does not listen whether the others still call.
    AloneWithoutListening,
    /// A new ensemble has the id of the one before.
    SameEnsembleAgain,
    /// A new ensemble has zxids that clients have seen in the one before.
    SameZxidsAgain,
    /// Servers without data found an ensemble without asking who has any.
    FoundedWithoutAsking,
    /// A second process with one server's data is taken for the first.
    TwinAdmitted,
    /// A server that was put back to an older state goes on as if nothing had happened.
    OlderDataGoOn,
    /// The members become those of the lines though only a minority has these.
    LinesOfMinority,
    /// A server that does not serve does not say why.
    SilentOutOfService,
    /// Servers with the data of another ensemble are taken in.
    OtherEnsembleAdmitted,
    /// Data that clients have used give way to those of another server.
    UsedDataGiveWay,
    /// Servers whose ensemble was given up for another go on with their old data.
    GivenUpGoOn,
    // Membership changes. All were so in a release.
    /// Votes and acknowledgements count by server id, whichever data directory sends them.
    VotesCountById,
    /// A majority of empty servers bootstraps without the other voters, although no operator has asked for that.
    MajorityBootstraps,
    /// Deletes and ACL changes do not count as use, so a server discards them when it yields to another ensemble.
    DeletesAreNoUse,
    /// A resumed membership change keeps a server's `Joining` or `Leaving` stage.
    StageKeptOnResume,
    /// Empty servers found an ensemble while a member that they do not list is calling.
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
    /// Those in the log and in the snapshots.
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

/// Whether this build can make the mistakes: only one of the copy in `target/planted` can.
pub const HAS_SITES: bool = cfg!(feature = "sites");

thread_local! {
    static PLANTED: Cell<Option<Canary>> = const { Cell::new(None) };
}

/// Whether a mistake is to be made: `planted!(AckBeforeSync)`.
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

/// Plants a mistake in this thread in place of the one that was, or none.
pub fn plant(canary: Option<Canary>) {
    PLANTED.set(canary);
}
