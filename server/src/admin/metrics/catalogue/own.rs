//! Metrics that ZooKeeper does not have: the stages of a write, locks and elections, and the process.

use super::super::family::{Histogram, Labels, PATH_LABEL, SEQUENCE_NUMBERS_LEFT};
use super::{Number, Samples, Sheet, Times, process};
use crate::locks::{Contention, WAIT_BOUNDS_MS};
use crate::raft::leadership::Leadership;
use crate::serving::node::Node;
use crate::system::build;
use crate::system::times::{BOUNDS_US, as_f64};

pub(super) fn add(server: &Node, sheet: &mut Sheet) {
    let build = vec![
        ("version", build::VERSION.to_owned()),
        ("revision", build::commit().unwrap_or_default().to_owned()),
    ];
    sheet.add(
        "quorate_build_info",
        "Always 1; the labels give this server's version and commit.",
        Samples::Gauges(vec![(build, Number::Whole(1))]),
    );
    stages(server, sheet);
    clients(server, sheet);
    certificates(server, sheet);
    clocks(server, sheet);
    round_trips(server, sheet);
    locks(server, sheet);
    if server.config.monitoring.export_process {
        of_the_process(server, sheet);
    }
}

fn stages(server: &Node, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let stages = [
        ("proposed", metrics.proposed.read()),
        ("committed", metrics.answers.updates()),
        ("applied", metrics.applied.read()),
        ("sent", metrics.sent.read()),
    ];
    let stages = stages.map(|(stage, times)| (labels("stage", stage), in_seconds(&times)));
    sheet.add(
        "quorate_write_seconds",
        "Time from the arrival of a write until it reached each stage: proposed, committed by a quorum, applied \
         here, and answered.",
        Samples::Histograms(stages.into()),
    );
    let applying_us = metrics
        .applying_us
        .load(std::sync::atomic::Ordering::Relaxed);
    sheet.add(
        "quorate_apply_seconds_total",
        "Time spent applying writes. A single thread applies them, and reads wait while it does.",
        Samples::Counters(vec![(
            Labels::new(),
            Number::Real(as_f64(applying_us) / 1e6),
        )]),
    );
    for (name, help, times) in [
        (
            "quorate_read_seconds",
            "Latency of requests that this server handled locally, such as reads.",
            metrics.answers.reads(),
        ),
        (
            "quorate_fsync_seconds",
            "Duration of a log fsync.",
            server.log.stats().syncs,
        ),
    ] {
        let all = vec![(Labels::new(), in_seconds(&times))];
        sheet.add(name, help, Samples::Histograms(all));
    }
}

fn clients(server: &Node, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let ends = metrics.connection_ends.read();
    let ends = ends
        .into_iter()
        .map(|(reason, number)| (labels("reason", reason), number.into()));
    sheet.add(
        "quorate_connections_ended_total",
        "Connections closed, by reason.",
        Samples::Counters(ends.collect()),
    );
    sheet.counter(
        "quorate_sessions_near_expiry_total",
        "Times that a session was renewed after more than two thirds of its timeout had elapsed.",
        &metrics.sessions_near_expiry,
    );
    let failures = [
        ("digest", &metrics.auth_failed_digest),
        ("sasl", &metrics.auth_failed_sasl),
        ("x509", &metrics.auth_failed_x509),
    ];
    let failures = failures.map(|(scheme, count)| {
        let count = count.load(std::sync::atomic::Ordering::Relaxed);
        (labels("scheme", scheme), count.into())
    });
    sheet.add(
        "quorate_auth_failed_total",
        "Failed client authentication attempts, by scheme.",
        Samples::Counters(failures.into()),
    );
    sheet.counter(
        "quorate_auth_delayed_total",
        "Authentication responses delayed after repeated wrong passwords.",
        &metrics.auth_delayed,
    );
    if let Leadership::Mine { term } | Leadership::Other { term, .. } =
        server.consensus.leadership()
    {
        sheet.gauge(
            "quorate_term",
            "Raft term of the current leader; every election starts a new term.",
            term,
        );
    }
    let serves = server.not_serving().is_none();
    sheet.gauge(
        "quorate_serving",
        "1 while this server serves clients; 0 without a quorum, or while its disk is full and its peers serve them.",
        Number::Whole(serves.into()),
    );
    if let Some(age) = server.readiness.quorum_contact_age() {
        sheet.gauge(
            "quorate_quorum_contact_age_ms",
            "Milliseconds since this server last confirmed contact with a quorum; at tickTime x syncLimit it \
             disconnects its clients.",
            u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        );
    }
    sheet.gauge(
        "quorate_disk_full",
        "1 while the log disk is full and this server rejects client writes.",
        Number::Whole((!server.log.has_space()).into()),
    );
    if let Some(free) = server.log.stats().disk_free {
        sheet.gauge(
            "quorate_disk_free_bytes",
            "Free space on the log disk or the snapshot disk, whichever has less.",
            free,
        );
    }
}

fn round_trips(server: &Node, sheet: &mut Sheet) {
    let round_trips = server.health.round_trips_us();
    if round_trips.is_empty() {
        return;
    }
    let round_trips = round_trips.into_iter().map(|(id, us)| {
        let seconds = Number::Real(as_f64(us) / 1e6);
        (labels("server", &id.to_string()), seconds)
    });
    sheet.add(
        "quorate_peer_round_trip_seconds",
        "Recent round-trip time from this server to each voter that responds.",
        Samples::Gauges(round_trips.collect()),
    );
}

/// Only a leader compares them.
fn clocks(server: &Node, sheet: &mut Sheet) {
    let ahead_ms = server.metrics.clocks_ahead_ms.lock().clone();
    if ahead_ms.is_empty() {
        return;
    }
    let ahead = ahead_ms.into_iter().map(|(id, ahead_ms)| {
        let seconds = Number::Real(ahead_ms as f64 / 1000.0);
        (labels("server", &id.to_string()), seconds)
    });
    sheet.add(
        "quorate_clock_ahead_seconds",
        "Lower bound on how far each peer's clock is ahead of this leader's clock; negative if it is behind.",
        Samples::Gauges(ahead.collect()),
    );
}

/// Of those at the ports that speak TLS, if any do.
fn certificates(server: &Node, sheet: &mut Sheet) {
    sheet.gauge(
        "quorate_reload_failures",
        "Certificate, revocation list and keytab files that cannot be reloaded, so that their previous contents apply.",
        server.reload_failures().len() as u64,
    );
    let credentials = server.credentials();
    if let Some(expires_at) = credentials.expires_at() {
        sheet.gauge(
            "quorate_certificate_expires_seconds",
            "Earliest expiry time of this server's certificates, in seconds since the Unix epoch.",
            Number::Whole(expires_at),
        );
    }
    if let Some(due_at) = credentials.renewal_due_at() {
        sheet.gauge(
            "quorate_certificate_renewal_due_seconds",
            "Earliest time at which one of this server's certificates is due for renewal, in seconds since the \
             Unix epoch.",
            Number::Whole(due_at),
        );
    }
}

const DISRUPTIONS_MS: i64 = 10 * 60 * 1000;
const WORST_LOCKS_MAX: usize = 20;

/// One series for each of the first locks, or a zero without a directory if there are none.
fn worst_locks<'a>(locks: impl Iterator<Item = (&'a str, usize)>) -> Samples {
    let mut locks: Vec<_> = locks.take(WORST_LOCKS_MAX).collect();
    if locks.is_empty() {
        locks.push(("", 0));
    }
    let series = locks
        .into_iter()
        .map(|(path, value)| (labels(PATH_LABEL, path), value.into()));
    Samples::Gauges(series.collect())
}

fn locks(server: &Node, sheet: &mut Sheet) {
    let (directories, unfollowed) = server.locks().contention(server.clock.wall_ms());
    let each = |value: fn(&Contention) -> Number| {
        let values = directories
            .iter()
            .map(|(path, contention)| (labels(PATH_LABEL, path), value(contention)));
        values.collect()
    };
    sheet.add(
        "quorate_lock_contenders",
        "Contenders for a lock or an election, including the holder.",
        Samples::Gauges(each(|contention| contention.contenders.into())),
    );
    sheet.add(
        "quorate_lock_handovers_total",
        "Times that a lock or leadership passed from its holder to the next contender.",
        Samples::Counters(each(|contention| contention.handovers.into())),
    );
    let waits = directories.iter().map(|(path, contention)| {
        let bounds = WAIT_BOUNDS_MS.map(|ms| as_f64(ms) / 1000.0);
        let [buckets @ .., beyond] = &contention.waits;
        let histogram = Histogram {
            buckets: bounds.into_iter().zip(buckets.iter().copied()).collect(),
            beyond: *beyond,
            sum: as_f64(contention.waited_ms) / 1000.0,
        };
        (labels(PATH_LABEL, path), histogram)
    });
    sheet.add(
        "quorate_lock_wait_seconds",
        "Time that contenders waited to acquire a lock or leadership.",
        Samples::Histograms(waits.collect()),
    );
    sheet.add(
        "quorate_lock_contenders_unfollowed_total",
        "Contenders in directories that have no metrics of their own because metricsProvider.lockDirectories was \
         reached.",
        Samples::Counter(unfollowed),
    );
    let mut disruptions = server
        .locks()
        .disruptions(server.clock.wall_ms() - DISRUPTIONS_MS);
    disruptions.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    sheet.add(
        "quorate_lock_recent_disruptions",
        "Terms of leaders, and failed tenures of lock holders, that ended in the last ten minutes.",
        worst_locks(
            disruptions
                .iter()
                .map(|(path, count)| (path.as_str(), *count)),
        ),
    );
    let conflicts = server.locks().conflicts(WORST_LOCKS_MAX);
    sheet.add(
        "quorate_lock_conflict",
        "1 if a lock has several holders because their libraries do not wait for each other.",
        worst_locks(conflicts.iter().map(|path| (&**path, 1))),
    );
    let numbers = &server.metrics.sequence_numbers;
    let left = server
        .replica
        .inspect(|state| numbers.left(|directory| state.sequence_counter(directory)));
    let directory = left.directory.unwrap_or_default();
    sheet.add(
        SEQUENCE_NUMBERS_LEFT,
        "Sequence numbers left below 2^31 in the directory that has used the most; the directory label is set once \
         half are used.",
        Samples::Gauges(vec![(labels(PATH_LABEL, &directory), left.numbers.into())]),
    );
}

/// Under the names that every Prometheus client library has, and those of the Java one that ZooKeeper's
/// dashboards ask for.
fn of_the_process(server: &Node, sheet: &mut Sheet) {
    let clock = &server.clock;
    let started_ms = server.metrics.started_ms.get_or_init(|| {
        let uptime_ms = clock.monotonic_ms();
        clock.wall_ms().saturating_sub_unsigned(uptime_ms)
    });
    let started = *started_ms as f64 / 1000.0;
    sheet.gauge(
        "process_start_time_seconds",
        "Start time of this process, in seconds since the Unix epoch.",
        Number::Real(started),
    );
    sheet.add(
        "process_cpu_seconds_total",
        "CPU time used by this process.",
        Samples::Counters(vec![(Labels::new(), Number::Real(process::cpu_seconds()))]),
    );
    if let Some(open) = process::open_descriptors() {
        sheet.gauge("process_open_fds", "Open file descriptors.", open);
    }
    if let Some(max) = process::max_descriptors() {
        let help = "Limit on open file descriptors.";
        sheet.gauge("process_max_fds", help, max);
    }
    let Some(status) = process::status() else {
        return;
    };
    for (name, help, value) in [
        (
            "process_virtual_memory_bytes",
            "Virtual memory size of this process.",
            status.virtual_bytes,
        ),
        (
            "process_resident_memory_bytes",
            "Resident memory size of this process.",
            status.resident_bytes,
        ),
        (
            "jvm_threads_current",
            "Threads in this process (Quorate has no JVM).",
            status.threads,
        ),
    ] {
        sheet.gauge(name, help, value);
    }
    for name in [
        "jvm_gc_collection_seconds_sum",
        "jvm_gc_collection_seconds_count",
    ] {
        let help = "Always 0: Quorate has no garbage collector.";
        sheet.add(name, help, Samples::Counter(0));
    }
    let heap = |bytes: u64| Samples::Gauges(vec![(labels("area", "heap"), bytes.into())]);
    sheet.add(
        "jvm_memory_bytes_used",
        "Anonymous (not file-backed) memory of this process (Quorate has no JVM).",
        heap(status.anonymous_bytes),
    );
    if let Some(limit) = crate::system::cgroup::memory_limit_bytes() {
        sheet.add(
            "jvm_memory_bytes_max",
            "Memory available to this process: its cgroup limit, or the machine's memory.",
            heap(limit),
        );
    }
}

fn labels(name: &'static str, value: &str) -> Labels {
    vec![(name, value.to_owned())]
}

pub(super) fn in_seconds(times: &Times) -> Histogram {
    let bounds = BOUNDS_US.map(|us| as_f64(us) / 1e6);
    let [buckets @ .., beyond] = &times.buckets;
    Histogram {
        buckets: bounds.into_iter().zip(buckets.iter().copied()).collect(),
        beyond: *beyond,
        sum: as_f64(times.summary.sum) / 1e6,
    }
}
