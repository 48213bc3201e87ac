//! The server's counters and histograms.
//!
//! Counters are relaxed atomics: each is exact, but two that are read together may be from slightly
//! different moments. Counts on the request path are first collected in a [`Tally`], which is added
//! once for many requests.

mod answers;
mod disconnect;
mod ends;
mod grpc;
mod history;
mod operations;
pub(crate) mod process;
pub(crate) mod recent;
pub(crate) mod sequential;
mod sizes;
mod tally;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use self::answers::Answers;
pub use self::disconnect::{Disconnect, OutOfService};
use self::ends::ConnectionEnds;
pub use self::grpc::GrpcMethod;
pub(crate) use self::grpc::GrpcMetrics;
use self::history::{BackupStatus, HistoryStatus};
use self::recent::Recent;
use self::sequential::SequenceNumbers;
pub(crate) use self::sequential::{creates_of, creates_sequential};
pub(crate) use self::sizes::{SharedSizes, Sizes};
pub use self::tally::Tally;
pub use crate::locks::observe::Moment;
pub use crate::system::summary::Summary;
pub(crate) use crate::system::times::{SharedTimes, Times};

/// All metrics of a server, counted since startup, or since `srst` for those that it resets.
#[derive(Debug)]
pub struct Metrics {
    pub leaders_seen: AtomicU64,
    /// Writes of etcd clients that timed out or whose outcome is unknown.
    pub kv_writes_failed: AtomicU64,
    /// Counts of gRPC calls by path, whether the call is unary, and status code. All keys are
    /// constants, which bounds the map's size.
    pub grpc_calls: Mutex<BTreeMap<(&'static str, bool, &'static str), u64>>,
    pub grpc: GrpcMetrics,
    pub packets_received: AtomicU64,
    pub bytes_received: AtomicU64,
    pub bytes_sent: AtomicU64,
    pub connections_accepted: AtomicU64,
    pub connections_rejected: AtomicU64,
    pub connections_dropped: AtomicU64,
    pub connection_ends: ConnectionEnds,
    pub sessionless_expired: AtomicU64,
    pub sessions_expired: AtomicU64,
    /// Sessions that a client has resumed.
    pub sessions_resumed: AtomicU64,
    /// Sessions that became active again after most of their timeout had elapsed.
    pub sessions_near_expiry: AtomicU64,
    /// Authentication failures with any scheme; see `Metrics::on_auth_failed`.
    pub auth_failed: AtomicU64,
    pub auth_failed_digest: AtomicU64,
    pub auth_failed_sasl: AtomicU64,
    pub auth_failed_x509: AtomicU64,
    /// Responses that were delayed after many wrong passwords.
    pub auth_delayed: AtomicU64,
    pub commits: AtomicU64,
    /// The total time spent applying commits, during which reads are blocked.
    pub(crate) applying_us: AtomicU64,
    /// The time to apply each batch of commits.
    pub(crate) applying: SharedTimes,
    pub proposals: AtomicU64,
    /// Entries received from another server as leader. The next field counts those applied.
    pub entries_from_leader: AtomicU64,
    pub commits_of_leader: AtomicU64,
    pub snapshots_sent: AtomicU64,
    pub snapshot_errors: AtomicU64,
    pub digest_mismatches: AtomicU64,
    pub answers: Answers,
    pub responses: SharedSizes,
    /// The sizes of applied commands, regardless of which server proposed them.
    pub commands: SharedSizes,
    /// The time from the arrival of a write until it was proposed.
    pub proposed: SharedTimes,
    /// The time from the arrival of a write until its effect was visible on this server.
    pub applied: SharedTimes,
    /// The time from the arrival of a write until its response was sent, for the oldest write of
    /// each system call.
    pub sent: SharedTimes,
    /// The latency of updates, recorded only while this server leads other servers.
    pub quorum_acks: SharedTimes,
    /// The time from the leader's timestamp of a write until it was applied here, by wall clocks.
    pub propagation: SharedTimes,
    pub snapshot_times: SharedTimes,
    /// How often this server was without a leader. The next field records for how long.
    pub searches: AtomicU64,
    pub elections: SharedTimes,
    /// The durations of the elections that this server won.
    pub elections_won: SharedTimes,
    /// The durations for which the process was paused or starved.
    pub pauses: SharedTimes,
    pub loading: OnceLock<Loading>,
    /// On the leader: a lower bound on how far each peer's wall clock is ahead of its own.
    pub clocks_ahead_ms: Mutex<BTreeMap<u64, i64>>,
    /// The most lock and election directories that have contention statistics; 0 disables those.
    pub(crate) lock_directories_max: usize,
    pub(crate) sequence_numbers: SequenceNumbers,
    leads_others: AtomicBool,
    follows: AtomicBool,
    pub(crate) snapshots_rate_limited: AtomicU64,
    pub(crate) archive_errors: AtomicU64,
    pub(crate) archive_gaps: AtomicU64,
    pub(crate) history: Mutex<HistoryStatus>,
    pub(crate) backups: Mutex<BackupStatus>,
    pub(crate) recent: Recent,
    pub(crate) started_ms: OnceLock<i64>,
}

/// The cost of loading the data at startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loading {
    pub snapshot: Duration,
    /// The time to load both the snapshot and the log.
    pub all: Duration,
    /// The number of log entries after the snapshot.
    pub entries: u64,
}

impl Metrics {
    /// Creates metrics that track at most `lock_directories` lock and election directories.
    pub fn new(lock_directories: usize) -> Self {
        Self {
            leaders_seen: AtomicU64::default(),
            kv_writes_failed: AtomicU64::default(),
            grpc_calls: Mutex::default(),
            grpc: GrpcMetrics::default(),
            packets_received: AtomicU64::default(),
            bytes_received: AtomicU64::default(),
            bytes_sent: AtomicU64::default(),
            connections_accepted: AtomicU64::default(),
            connections_rejected: AtomicU64::default(),
            connections_dropped: AtomicU64::default(),
            connection_ends: ConnectionEnds::default(),
            sessionless_expired: AtomicU64::default(),
            sessions_expired: AtomicU64::default(),
            sessions_resumed: AtomicU64::default(),
            sessions_near_expiry: AtomicU64::default(),
            auth_failed: AtomicU64::default(),
            auth_failed_digest: AtomicU64::default(),
            auth_failed_sasl: AtomicU64::default(),
            auth_failed_x509: AtomicU64::default(),
            auth_delayed: AtomicU64::default(),
            commits: AtomicU64::default(),
            applying_us: AtomicU64::default(),
            applying: SharedTimes::default(),
            proposals: AtomicU64::default(),
            entries_from_leader: AtomicU64::default(),
            commits_of_leader: AtomicU64::default(),
            snapshots_sent: AtomicU64::default(),
            snapshots_rate_limited: AtomicU64::default(),
            snapshot_errors: AtomicU64::default(),
            archive_errors: AtomicU64::default(),
            archive_gaps: AtomicU64::default(),
            history: Mutex::default(),
            backups: Mutex::default(),
            digest_mismatches: AtomicU64::default(),
            answers: Answers::default(),
            responses: SharedSizes::default(),
            commands: SharedSizes::default(),
            proposed: SharedTimes::default(),
            applied: SharedTimes::default(),
            sent: SharedTimes::default(),
            quorum_acks: SharedTimes::default(),
            propagation: SharedTimes::default(),
            snapshot_times: SharedTimes::default(),
            searches: AtomicU64::default(),
            elections: SharedTimes::default(),
            elections_won: SharedTimes::default(),
            pauses: SharedTimes::default(),
            clocks_ahead_ms: Mutex::default(),
            loading: OnceLock::new(),
            lock_directories_max: lock_directories,
            sequence_numbers: SequenceNumbers::default(),
            leads_others: AtomicBool::default(),
            follows: AtomicBool::default(),
            recent: Recent::default(),
            started_ms: OnceLock::new(),
        }
    }

    /// Clears the metrics that the `srst` command resets.
    pub fn reset(&self) {
        self.packets_received.store(0, Relaxed);
        self.answers.reset();
    }

    /// Counts a failed authentication attempt.
    pub(crate) fn on_auth_failed(&self, scheme: &str) {
        self.auth_failed.fetch_add(1, Relaxed);
        let by_scheme = match scheme {
            "digest" => &self.auth_failed_digest,
            "sasl" => &self.auth_failed_sasl,
            "x509" => &self.auth_failed_x509,
            _ => return,
        };
        by_scheme.fetch_add(1, Relaxed);
    }

    /// Summarizes the latency of all responses since startup or the last reset.
    pub(crate) fn latency(&self) -> Summary {
        let reads = self.answers.reads().summary;
        reads.with(self.answers.updates().summary)
    }

    /// Adds the responses counted in `tally`.
    pub fn add(&self, tally: &Tally) {
        if let Some(responses) = tally.responses {
            self.answers.add(tally);
            self.responses.note(responses);
        }
    }

    /// Records whether this server leads peers or follows one. Both are false if it is standalone
    /// or has no leader.
    pub(crate) fn set_role(&self, leads_others: bool, follows: bool) {
        self.leads_others.store(leads_others, Relaxed);
        self.follows.store(follows, Relaxed);
    }

    /// Adds the counts from a batch of `commits` entries, which took `took_us` to apply.
    pub(crate) fn add_applied(&self, tally: &Tally, commits: u64, took_us: u64) {
        self.add(tally);
        self.commits.fetch_add(commits, Relaxed);
        self.applying_us.fetch_add(took_us, Relaxed);
        self.applying.record(took_us);
        if self.follows.load(Relaxed) {
            self.commits_of_leader.fetch_add(commits, Relaxed);
        }
        if tally.has_updates() {
            self.applied.add(&tally.applied(took_us));
            if self.leads_others.load(Relaxed) {
                self.quorum_acks.add(&tally.updates);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use quorate_protocol::OpCode;

    use super::{Metrics, Sizes, Summary, Tally};

    #[test]
    fn tallies_add_up() {
        let metrics = Metrics::new(0);
        let mut tally = Tally::default();
        tally.on_read(Some(OpCode::GetData), 10, 100);
        tally.on_update(OpCode::Create, 30, 20);
        metrics.add(&tally);
        metrics.add(&Tally::default());
        let mut tally = Tally::default();
        tally.on_read(None, 50, 60);
        metrics.add(&tally);
        assert_eq!(metrics.latency(), Summary::of(3, 90, 10, 50));
        assert_eq!(metrics.answers.reads().summary.count, 2);
        assert_eq!(metrics.answers.updates().summary.sum, 30);
        assert_eq!(metrics.answers.operations()["op_count_create"], 1);
        let sizes = Sizes {
            last: 60,
            min: 20,
            max: 100,
        };
        assert_eq!(metrics.responses.read(), Some(sizes));
    }

    #[test]
    fn tallies_from_several_threads_are_summed() {
        const THREADS: u64 = 20;
        let metrics = Metrics::new(0);
        std::thread::scope(|scope| {
            for us in 1..=THREADS {
                let metrics = &metrics;
                scope.spawn(move || {
                    let mut tally = Tally::default();
                    tally.on_read(Some(OpCode::Ping), us, 1);
                    metrics.add(&tally);
                });
            }
        });
        let sum = THREADS * (THREADS + 1) / 2;
        assert_eq!(metrics.latency(), Summary::of(THREADS, sum, 1, THREADS));
        assert_eq!(metrics.answers.operations()["op_count_ping"], THREADS);
    }

    #[test]
    fn add_applied_includes_apply_time_and_counts_by_role() {
        let metrics = Metrics::new(0);
        let mut tally = Tally::default();
        tally.on_update(OpCode::Create, 30, 20);
        metrics.add_applied(&tally, 1, 5);
        assert_eq!(metrics.applied.read().summary, Summary::of(1, 35, 35, 35));
        assert_eq!(metrics.quorum_acks.read().summary, Summary::NONE);
        metrics.set_role(true, false);
        metrics.add_applied(&tally, 1, 5);
        assert_eq!(metrics.quorum_acks.read().summary.count, 1);
        assert_eq!(metrics.commits_of_leader.load(Relaxed), 0);
        metrics.set_role(false, true);
        metrics.add_applied(&tally, 7, 5);
        assert_eq!(metrics.commits_of_leader.load(Relaxed), 7);
    }

    #[test]
    fn reset_clears_latencies() {
        let metrics = Metrics::new(0);
        let mut tally = Tally::default();
        tally.on_read(None, 10, 100);
        metrics.add(&tally);
        metrics.reset();
        assert_eq!(metrics.latency(), Summary::NONE);
    }
}
