//! The catalogue of all metrics: the name, type, help text and source of each.
//!
//! ZooKeeper 3.9's metrics come first, under ZooKeeper's names. Metrics of components that this
//! server lacks are in [`absent`]. This server's own metrics follow, and begin with `quorate_` or
//! `process_`.
//!
//! Collection holds a lock only long enough to copy a few numbers, regardless of the number of
//! sessions, watches and znodes.

mod absent;
mod etcd;
mod own;
mod traffic;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_state::State;

use super::family::{Family, Number, Samples};
use crate::admin::visitor::Visitor;
use crate::metrics::{Loading, SharedSizes, process};
use crate::replica::outbox::Disconnect;
use crate::serving::node::Node;
use crate::system::summary::Summary;
use crate::system::times::Times;

/// Collects the current values of all metrics, with aliases for the paths that `visitor` may not
/// read.
pub(crate) fn families(server: &Node, visitor: &Visitor) -> Vec<Family> {
    let mut sheet = Sheet::default();
    gauges(server, &mut sheet);
    if server.is_ensemble() {
        ensemble(server, &mut sheet);
    }
    counters(server, &mut sheet);
    summaries(server, &mut sheet);
    absent::add(&mut sheet);
    own::add(server, &mut sheet);
    traffic::add(server, &mut sheet);
    etcd::add(server, &mut sheet);
    archive(server, &mut sheet);
    backups(server, &mut sheet);
    visitor.filter(server, |filter| {
        for family in &mut sheet.0 {
            family.hide_protected_paths(filter);
        }
    });
    sheet.0
}

fn backups(server: &Node, sheet: &mut Sheet) {
    if server.config.backup_dir.is_none() {
        return;
    }
    let newest_ms = server.metrics.backups.lock().newest_ms;
    sheet.gauge(
        "quorate_backup_last_success_seconds",
        "Time of this server's newest scheduled backup in quorate.backupDir, in seconds since the Unix epoch; 0 if it has none.",
        Number::Whole(newest_ms.unwrap_or(0) / 1000),
    );
    sheet.gauge(
        "quorate_backup_interval_seconds",
        "Time between two scheduled backups.",
        server.config.backup_interval_ms / 1000,
    );
}

fn archive(server: &Node, sheet: &mut Sheet) {
    sheet.counter(
        "quorate_archive_errors_total",
        "Failed attempts to write to quorate.archiveDir.",
        &server.metrics.archive_errors,
    );
    sheet.gauge(
        "quorate_archive_gaps",
        "Ranges of log entries that the archive lacks and that this server no longer has.",
        server.metrics.archive_gaps.load(Relaxed),
    );
}

/// The metrics collected so far.
#[derive(Default)]
struct Sheet(Vec<Family>);

impl Sheet {
    fn add(&mut self, name: &'static str, help: &'static str, samples: Samples) {
        self.0.push(Family {
            name,
            help,
            samples,
        });
    }

    fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Into<Number>) {
        self.add(name, help, Samples::Gauge(value.into()));
    }

    fn counter(&mut self, name: &'static str, help: &'static str, value: &AtomicU64) {
        self.add(name, help, Samples::Counter(value.load(Relaxed)));
    }

    fn times(&mut self, name: &'static str, help: &'static str, times: Times) {
        self.add(name, help, Samples::Times(Box::new(times)));
    }

    fn numbers(&mut self, name: &'static str, help: &'static str, numbers: Summary) {
        self.add(name, help, Samples::Numbers(numbers));
    }

    /// Adds gauges for the last, maximum and minimum size. Each is -1 before the first sample.
    fn sizes(&mut self, names: [&'static str; 3], help: &'static str, sizes: &SharedSizes) {
        let sizes = sizes.read();
        let sizes = sizes.map(|sizes| [sizes.last, sizes.max, sizes.min].map(Number::from));
        let sizes = sizes.unwrap_or([Number::Whole(-1); 3]);
        for (name, size) in names.into_iter().zip(sizes) {
            self.gauge(name, help, size);
        }
    }
}

fn gauges(server: &Node, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let latency = metrics.latency();
    sheet.gauge(
        "avg_latency",
        "Mean request latency in milliseconds, since startup or the last srst.",
        Number::Real(latency.mean() / 1000.0),
    );
    sheet.gauge(
        "max_latency",
        "Maximum request latency in milliseconds, since startup or the last srst.",
        latency.max() / 1000,
    );
    sheet.gauge(
        "min_latency",
        "Minimum request latency in milliseconds, since startup or the last srst.",
        latency.min() / 1000,
    );
    sheet.gauge(
        "packets_received",
        "Requests received since startup or the last srst.",
        metrics.packets_received.load(Relaxed),
    );
    sheet.gauge(
        "packets_sent",
        "Responses sent since startup or the last srst.",
        latency.count,
    );
    sheet.gauge(
        "num_alive_connections",
        "Clients connected to this server.",
        server.replica.connection_count(),
    );
    sheet.gauge(
        "outstanding_requests",
        "Writes from this server's clients that are in flight.",
        server.proposal_budget.outstanding(),
    );
    sheet.gauge(
        "uptime",
        "Milliseconds since this server started.",
        server.clock.monotonic_ms(),
    );
    let counts = |state: &State| {
        [
            state.node_count(),
            state.ephemeral_count(),
            state.approximate_data_size(),
            state.session_count(),
        ]
    };
    let [znodes, ephemerals, bytes, sessions] = server.replica.inspect(counts);
    sheet.gauge(
        "znode_count",
        "Number of znodes; the root is counted twice.",
        znodes,
    );
    let watches = server
        .replica
        .inspect_watches(quorate_state::WatchTable::watch_count);
    sheet.gauge(
        "watch_count",
        "Watches registered by this server's clients.",
        watches,
    );
    sheet.gauge(
        "ephemerals_count",
        "Ephemeral znodes across all sessions.",
        ephemerals,
    );
    sheet.gauge(
        "approximate_data_size",
        "Total size of all znode paths and data, in bytes.",
        bytes,
    );
    sheet.gauge(
        "global_sessions",
        "Open sessions in the ensemble.",
        sessions,
    );
    sheet.gauge(
        "local_sessions",
        "Always 0: there are no local sessions; every session is replicated.",
        Number::Whole(0),
    );
    if let Some(open) = process::open_descriptors() {
        sheet.gauge("open_file_descriptor_count", "Open file descriptors.", open);
    }
    if let Some(max) = process::max_descriptors() {
        let help = "Limit on open file descriptors.";
        sheet.gauge("max_file_descriptor_count", help, max);
    }
    sheet.sizes(
        [
            "last_client_response_size",
            "max_client_response_size",
            "min_client_response_size",
        ],
        "Size of a client response in bytes (last, maximum or minimum); -1 before the first response.",
        &metrics.responses,
    );
    sheet.gauge(
        "connection_drop_probability",
        "Probability that the connection throttle (connection_throttle_*) rejects a client.",
        Number::Real(server.session_throttle.drop_probability()),
    );
    sheet.gauge(
        "auth_failed_count",
        "Failed client authentication attempts.",
        metrics.auth_failed.load(Relaxed),
    );
}

/// Adds the metrics of an ensemble member. Most exist only on the leader.
fn ensemble(server: &Node, sheet: &mut Sheet) {
    sheet.gauge(
        "quorum_size",
        "Number of voting servers; a majority of them must be up.",
        server.membership.quorum_size(),
    );
    let Some(followers) = server.leadership.followers() else {
        return;
    };
    sheet.gauge(
        "learners",
        "Peers in contact with this leader.",
        followers.connected,
    );
    sheet.gauge(
        "synced_followers",
        "Voting followers that have caught up with this leader.",
        followers.synced_voters,
    );
    sheet.gauge(
        "synced_non_voting_followers",
        "Joining or leaving servers that have caught up with this leader.",
        followers.synced_others,
    );
    sheet.gauge(
        "synced_observers",
        "Observers that have caught up with this leader.",
        followers.synced_observers,
    );
    sheet.gauge(
        "pending_syncs",
        "Always 0: a sync request waits on the server that received it, not on the leader.",
        Number::Whole(0),
    );
    sheet.gauge(
        "leader_uptime",
        "Milliseconds since this server became the leader.",
        followers.leader_uptime_ms,
    );
    sheet.sizes(
        [
            "last_proposal_size",
            "max_proposal_size",
            "min_proposal_size",
        ],
        "Size of a proposal in bytes (last, maximum or minimum); -1 before the first proposal.",
        &server.metrics.commands,
    );
}

fn counters(server: &Node, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    for (name, help, value) in [
        (
            "digest_mismatches_count",
            "Times that this server's state digest differed from the majority's.",
            &metrics.digest_mismatches,
        ),
        ("commit_count", "Log entries applied.", &metrics.commits),
        (
            "proposal_count",
            "Writes proposed by this server, for its clients or for internal tasks.",
            &metrics.proposals,
        ),
        (
            "learner_proposal_received_count",
            "Log entries received from a leader.",
            &metrics.entries_from_leader,
        ),
        (
            "learner_commit_received_count",
            "Log entries applied while another server was the leader.",
            &metrics.commits_of_leader,
        ),
        (
            "snap_count",
            "Snapshots sent to servers that were too far behind to catch up from the log.",
            &metrics.snapshots_sent,
        ),
        (
            "snapshot_error_count",
            "Snapshots that could not be written.",
            &metrics.snapshot_errors,
        ),
        (
            "snapshot_rate_limited_count",
            "Admin snapshot commands rejected by admin.rateLimiterIntervalInMS.",
            &metrics.snapshots_rate_limited,
        ),
        (
            "looking_count",
            "Times that this server was without a leader.",
            &metrics.searches,
        ),
        (
            "connection_request_count",
            "Sessions opened or resumed on this server.",
            &metrics.connections_accepted,
        ),
        (
            "connection_revalidate_count",
            "Sessions resumed by reconnecting clients.",
            &metrics.sessions_resumed,
        ),
        (
            "connection_rejected",
            "Connections rejected because a connection limit was reached.",
            &metrics.connections_rejected,
        ),
        (
            "connection_drop_count",
            "Connections closed, for any reason.",
            &metrics.connections_dropped,
        ),
        (
            "sessionless_connections_expired",
            "Connections closed because they did not request a session in time.",
            &metrics.sessionless_expired,
        ),
        (
            "stale_sessions_expired",
            "Sessions expired across the ensemble.",
            &metrics.sessions_expired,
        ),
        (
            "bytes_received_count",
            "Bytes received from clients.",
            &metrics.bytes_received,
        ),
        (
            "response_bytes",
            "Bytes sent to clients.",
            &metrics.bytes_sent,
        ),
    ] {
        sheet.counter(name, help, value);
    }
    let log = server.log.stats();
    sheet.add(
        "sync_processor_request_queued",
        "Log entries written to this server's disk.",
        Samples::Counter(log.entries.sum),
    );
    sheet.add(
        "unsuccessful_handshake",
        "Connections that did not use TLS where it is required, or whose TLS handshake failed.",
        Samples::Counter(metrics.connection_ends.of(Disconnect::NoTls)),
    );
    sheet.add(
        "ensemble_auth_fail",
        "Connections closed because the client named another ensemble.",
        Samples::Counter(metrics.connection_ends.of(Disconnect::OtherEnsemble)),
    );
    let by_name = metrics.answers.operations();
    sheet.add(
        "op_count_total",
        "Requests completed.",
        Samples::Counter(by_name.values().sum()),
    );
    for (name, number) in by_name {
        let help = "Requests of this type completed.";
        sheet.add(name, help, Samples::Counter(number));
    }
}

fn summaries(server: &Node, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let log = server.log.stats();
    let (reads, updates) = (metrics.answers.reads(), metrics.answers.updates());
    let elections = metrics.elections.read();
    for (name, help, times) in [
        (
            "readlatency",
            "Latency of requests that this server handled locally, such as reads, in milliseconds.",
            reads,
        ),
        (
            "updatelatency",
            "Time from the arrival of a write until a quorum had it on disk, in milliseconds.",
            updates,
        ),
        (
            "quorum_ack_latency",
            "Time from the arrival of a write until a quorum had it on disk, while this server led an ensemble, \
             in milliseconds.",
            metrics.quorum_acks.read(),
        ),
        (
            "propagation_latency",
            "Time from the leader's proposal until this server applied it, in milliseconds; includes clock skew \
             between the two.",
            metrics.propagation.read(),
        ),
        (
            "fsynctime",
            "Duration of a log fsync, in milliseconds.",
            log.syncs,
        ),
        (
            "sync_processor_queue_flush_time_ms",
            "Equal to fsynctime: all queued entries are written and synced together.",
            log.syncs,
        ),
        (
            "snapshottime",
            "Time to write a snapshot, in milliseconds.",
            metrics.snapshot_times.read(),
        ),
        (
            "election_time",
            "Time from losing a leader until a leader was known again, in milliseconds.",
            elections,
        ),
        (
            "unavailable_time",
            "Equal to election_time: a server has no separate sync phase before it serves.",
            elections,
        ),
        (
            "leader_unavailable_time",
            "Duration of the elections that this server won, in milliseconds.",
            metrics.elections_won.read(),
        ),
        (
            "jvm_pause_time_ms",
            "Duration of process pauses longer than one tick, in milliseconds.",
            metrics.pauses.read(),
        ),
    ] {
        sheet.times(name, help, times);
    }
    sheet.numbers(
        "sync_processor_batch_size",
        "Log entries per fsync.",
        log.entries,
    );
    let loading = metrics.loading.get().copied();
    loaded(loading, sheet);
    let watchers = server.replica.watchers_told();
    for (name, numbers) in [
        ("node_created_watch_count", watchers.created),
        ("node_deleted_watch_count", watchers.deleted),
        ("node_changed_watch_count", watchers.changed),
        ("node_children_watch_count", watchers.children),
    ] {
        let help = "Clients notified per change of this type.";
        sheet.numbers(name, help, numbers);
    }
    sheet.add(
        "watch_bytes",
        "Bytes of watch events fired.",
        Samples::Counter(watchers.bytes),
    );
}

/// Adds the metrics that are recorded once, at startup.
fn loaded(loading: Option<Loading>, sheet: &mut Sheet) {
    let time = |of: fn(&Loading) -> std::time::Duration| {
        let mut times = Times::default();
        if let Some(loading) = &loading {
            times.record(u64::try_from(of(loading).as_micros()).unwrap_or(u64::MAX));
        }
        times
    };
    sheet.times(
        "dbinittime",
        "Time to load the snapshot and the log at startup, in milliseconds.",
        time(|loading| loading.all),
    );
    sheet.times(
        "startup_snap_load_time",
        "Time to load the snapshot at startup, in milliseconds.",
        time(|loading| loading.snapshot),
    );
    sheet.times(
        "startup_txns_load_time",
        "Time to load the log at startup, in milliseconds.",
        time(|loading| loading.all.saturating_sub(loading.snapshot)),
    );
    let mut entries = Summary::NONE;
    if let Some(loading) = &loading {
        entries.record(loading.entries);
    }
    let help = "Log entries found after the snapshot at startup.";
    sheet.numbers("startup_txns_loaded", help, entries);
}
