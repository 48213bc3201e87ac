//! Every metric, once: its name, its kind, what it means, and where its value comes from.
//!
//! First those of ZooKeeper 3.9, under its names. Those of parts that this server does not have are in
//! [`absent`]. Then this server's own, which begin with `quorate_` or `process_`.
//!
//! Reading them takes no lock for longer than it takes to copy a few numbers, however many sessions, watches
//! and znodes there are.

mod absent;
mod etcd;
mod own;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_state::State;

use super::family::{Family, Number, Samples};
use crate::metrics::{Loading, SharedSizes, process};
use crate::replica::outbox::Disconnect;
use crate::serving::services::Services;
use crate::system::summary::Summary;
use crate::system::times::Times;

/// All metrics of a server, as they are now.
pub(crate) fn families(server: &Services) -> Vec<Family> {
    let mut sheet = Sheet::default();
    gauges(server, &mut sheet);
    if server.is_ensemble() {
        ensemble(server, &mut sheet);
    }
    counters(server, &mut sheet);
    summaries(server, &mut sheet);
    absent::add(&mut sheet);
    own::add(server, &mut sheet);
    etcd::add(server, &mut sheet);
    sheet.0
}

/// What is collected.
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

    /// The last, the largest and the smallest; -1 before the first.
    fn sizes(&mut self, names: [&'static str; 3], help: &'static str, sizes: &SharedSizes) {
        let sizes = sizes.read();
        let sizes = sizes.map(|sizes| [sizes.last, sizes.max, sizes.min].map(Number::from));
        let sizes = sizes.unwrap_or([Number::Whole(-1); 3]);
        for (name, size) in names.into_iter().zip(sizes) {
            self.gauge(name, help, size);
        }
    }
}

fn gauges(server: &Services, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let latency = metrics.latency();
    sheet.gauge(
        "avg_latency",
        "Mean time from a request to its answer, in milliseconds, since the start or srst.",
        Number::Real(latency.mean() / 1000.0),
    );
    sheet.gauge(
        "max_latency",
        "Longest time from a request to its answer, in milliseconds, since the start or srst.",
        latency.max() / 1000,
    );
    sheet.gauge(
        "min_latency",
        "Shortest time from a request to its answer, in milliseconds, since the start or srst.",
        latency.min() / 1000,
    );
    sheet.gauge(
        "packets_received",
        "Requests received, since the start or srst.",
        metrics.packets_received.load(Relaxed),
    );
    sheet.gauge(
        "packets_sent",
        "Answers sent, since the start or srst.",
        latency.count,
    );
    sheet.gauge(
        "num_alive_connections",
        "Clients connected to this server.",
        server.replica.connection_count(),
    );
    sheet.gauge(
        "outstanding_requests",
        "Writes of this server's clients on their way through the log.",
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
    sheet.gauge("znode_count", "Znodes, with the root twice.", znodes);
    let watches = server
        .replica
        .inspect_watches(quorate_state::WatchTable::watch_count);
    sheet.gauge("watch_count", "Watches of this server's clients.", watches);
    sheet.gauge(
        "ephemerals_count",
        "Ephemeral znodes, of all sessions.",
        ephemerals,
    );
    sheet.gauge(
        "approximate_data_size",
        "Bytes of all paths and data.",
        bytes,
    );
    sheet.gauge("global_sessions", "Sessions of the ensemble.", sessions);
    sheet.gauge(
        "local_sessions",
        "Always 0: every session is known to all servers.",
        Number::Whole(0),
    );
    if let Some(open) = process::open_descriptors() {
        sheet.gauge("open_file_descriptor_count", "Open descriptors.", open);
    }
    if let Some(max) = process::max_descriptors() {
        let help = "How many descriptors may be open.";
        sheet.gauge("max_file_descriptor_count", help, max);
    }
    sheet.sizes(
        [
            "last_client_response_size",
            "max_client_response_size",
            "min_client_response_size",
        ],
        "Bytes of an answer to a client; -1 before the first.",
        &metrics.responses,
    );
    sheet.gauge(
        "connection_drop_probability",
        "The share of clients that connection_throttle_* turn away by chance.",
        Number::Real(server.session_throttle.drop_probability()),
    );
    sheet.gauge(
        "auth_failed_count",
        "Clients that have failed to prove who they are.",
        metrics.auth_failed.load(Relaxed),
    );
}

/// What only a member of an ensemble has, and most of it only its leader.
fn ensemble(server: &Services, sheet: &mut Sheet) {
    let members = server.consensus.members();
    sheet.gauge(
        "quorum_size",
        "Servers that vote, of which a majority has to be up.",
        members.quorum_size(),
    );
    let Some(followers) = members.followers() else {
        return;
    };
    sheet.gauge(
        "learners",
        "Other servers that this leader hears.",
        followers.connected,
    );
    sheet.gauge(
        "synced_followers",
        "Of these, voters that have caught up.",
        followers.synced_voters,
    );
    sheet.gauge(
        "synced_non_voting_followers",
        "Of these, servers that join or leave and have caught up.",
        followers.synced_others,
    );
    sheet.gauge(
        "synced_observers",
        "Of these, observers that have caught up.",
        followers.synced_observers,
    );
    sheet.gauge(
        "pending_syncs",
        "Always 0: a sync waits on the server that was asked.",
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
        "Bytes of a command in the log; -1 before the first.",
        &server.metrics.commands,
    );
}

fn counters(server: &Services, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    for (name, help, value) in [
        (
            "digest_mismatches_count",
            "How often this server's state was found to differ from that of the majority.",
            &metrics.digest_mismatches,
        ),
        ("commit_count", "Log entries applied.", &metrics.commits),
        (
            "proposal_count",
            "Writes that this server has proposed, for its clients or by itself.",
            &metrics.proposals,
        ),
        (
            "learner_proposal_received_count",
            "Log entries received from a leader.",
            &metrics.entries_from_leader,
        ),
        (
            "learner_commit_received_count",
            "Log entries of another leader applied.",
            &metrics.commits_of_leader,
        ),
        (
            "snap_count",
            "Snapshots sent to servers that were too far behind for the log.",
            &metrics.snapshots_sent,
        ),
        (
            "snapshot_error_count",
            "Snapshots that could not be written.",
            &metrics.snapshot_errors,
        ),
        (
            "looking_count",
            "How often this server was without a leader.",
            &metrics.searches,
        ),
        (
            "connection_request_count",
            "Clients that were given a session, or the one they had.",
            &metrics.connections_accepted,
        ),
        (
            "connection_revalidate_count",
            "Clients that came back to a session they had.",
            &metrics.sessions_resumed,
        ),
        (
            "connection_rejected",
            "Connections refused because there were too many.",
            &metrics.connections_rejected,
        ),
        (
            "connection_drop_count",
            "Connections that have ended, whatever the reason.",
            &metrics.connections_dropped,
        ),
        (
            "sessionless_connections_expired",
            "Connections that asked for no session in time.",
            &metrics.sessionless_expired,
        ),
        (
            "stale_sessions_expired",
            "Sessions that have expired, of the whole ensemble.",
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
        "Clients that speak no TLS, or with whom there was no agreement.",
        Samples::Counter(metrics.connection_ends.of(Disconnect::NoTls)),
    );
    let by_name = metrics.answers.operations();
    sheet.add(
        "op_count_total",
        "Requests answered.",
        Samples::Counter(by_name.values().sum()),
    );
    for (name, number) in by_name {
        let help = "Requests of this kind answered.";
        sheet.add(name, help, Samples::Counter(number));
    }
}

fn summaries(server: &Services, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let log = server.log.stats();
    let (reads, updates) = (metrics.answers.reads(), metrics.answers.updates());
    let elections = metrics.elections.read();
    for (name, help, times) in [
        (
            "readlatency",
            "Time from a request that this server answered by itself to the answer, in milliseconds.",
            reads,
        ),
        (
            "updatelatency",
            "Time from a write until a majority had it on disk, in milliseconds.",
            updates,
        ),
        (
            "quorum_ack_latency",
            "The same while this server leads others.",
            metrics.quorum_acks.read(),
        ),
        (
            "propagation_latency",
            "Time from the leader's proposal until it was applied here, in milliseconds, by both servers' clocks.",
            metrics.propagation.read(),
        ),
        (
            "fsynctime",
            "Time that a sync of the log took, in milliseconds.",
            log.syncs,
        ),
        (
            "sync_processor_queue_flush_time_ms",
            "The same: whatever is queued is written and synced at once.",
            log.syncs,
        ),
        (
            "snapshottime",
            "Time that writing a snapshot took, in milliseconds.",
            metrics.snapshot_times.read(),
        ),
        (
            "election_time",
            "Time from the loss of a leader until there was one, in milliseconds.",
            elections,
        ),
        (
            "unavailable_time",
            "The same: there is no other phase before a server serves.",
            elections,
        ),
        (
            "leader_unavailable_time",
            "The same, of the elections that this server has won.",
            metrics.elections_won.read(),
        ),
        (
            "jvm_pause_time_ms",
            "Time that the process stood still for more than a tick, in milliseconds.",
            metrics.pauses.read(),
        ),
    ] {
        sheet.times(name, help, times);
    }
    sheet.numbers(
        "sync_processor_batch_size",
        "Log entries that shared a sync.",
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
        let help = "Clients that one change of this kind was told to.";
        sheet.numbers(name, help, numbers);
    }
    sheet.add(
        "watch_bytes",
        "Bytes of the events that watches have fired.",
        Samples::Counter(watchers.bytes),
    );
}

/// What happens once, at the start.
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
        "Time that reading snapshot and log took at the start, in milliseconds.",
        time(|loading| loading.all),
    );
    sheet.times(
        "startup_snap_load_time",
        "Time that reading the snapshot took at the start, in milliseconds.",
        time(|loading| loading.snapshot),
    );
    sheet.times(
        "startup_txns_load_time",
        "Time that reading the log took at the start, in milliseconds.",
        time(|loading| loading.all.saturating_sub(loading.snapshot)),
    );
    let mut entries = Summary::NONE;
    if let Some(loading) = &loading {
        entries.record(loading.entries);
    }
    let help = "Log entries found behind the snapshot at the start.";
    sheet.numbers("startup_txns_loaded", help, entries);
}
