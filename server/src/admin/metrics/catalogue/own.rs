//! Metrics that ZooKeeper does not have: the stages of a write, locks and elections, and the process.

use super::super::family::{Histogram, Labels};
use super::{Number, Samples, Sheet, Times, process};
use crate::consensus::leadership::Leadership;
use crate::metrics::lock_directories::{Contention, WAIT_BOUNDS_MS};
use crate::serving::services::Services;
use crate::system::build;
use crate::system::times::{BOUNDS_US, as_f64};

pub(super) fn add(server: &Services, sheet: &mut Sheet) {
    let build = vec![
        ("version", build::VERSION.to_owned()),
        ("revision", build::commit().unwrap_or_default().to_owned()),
    ];
    sheet.add(
        "quorate_build_info",
        "Always 1: the labels say which version this server is, and which commit.",
        Samples::Gauges(vec![(build, Number::Whole(1))]),
    );
    stages(server, sheet);
    clients(server, sheet);
    certificates(server, sheet);
    clocks(server, sheet);
    locks(server, sheet);
    if server.config.monitoring.export_process {
        of_the_process(server, sheet);
    }
}

fn stages(server: &Services, sheet: &mut Sheet) {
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
        "Time from the arrival of a write until it was on its way to the log, on disk on a majority, visible here, and answered.",
        Samples::Histograms(stages.into()),
    );
    let applying_us = metrics
        .applying_us
        .load(std::sync::atomic::Ordering::Relaxed);
    sheet.add(
        "quorate_apply_seconds_total",
        "Time spent applying writes. One thread does that, and reads wait meanwhile.",
        Samples::Counters(vec![(
            Labels::new(),
            Number::Real(as_f64(applying_us) / 1e6),
        )]),
    );
    for (name, help, times) in [
        (
            "quorate_read_seconds",
            "Time from a request that this server answered by itself to the answer.",
            metrics.answers.reads(),
        ),
        (
            "quorate_fsync_seconds",
            "Time that a sync of the log took.",
            server.log.stats().syncs,
        ),
    ] {
        let all = vec![(Labels::new(), in_seconds(&times))];
        sheet.add(name, help, Samples::Histograms(all));
    }
}

fn clients(server: &Services, sheet: &mut Sheet) {
    let metrics = &server.metrics;
    let ends = metrics.connection_ends.read();
    let ends = ends
        .into_iter()
        .map(|(reason, number)| (labels("reason", reason), number.into()));
    sheet.add(
        "quorate_connections_ended_total",
        "Connections that have ended, by reason.",
        Samples::Counters(ends.collect()),
    );
    sheet.counter(
        "quorate_sessions_near_expiry_total",
        "Sessions heard from again when more than two thirds of their timeout were over.",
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
        "Clients that have failed to prove who they are, by scheme.",
        Samples::Counters(failures.into()),
    );
    sheet.counter(
        "quorate_auth_delayed_total",
        "Answers about passwords that were held back, as many had been wrong.",
        &metrics.auth_delayed,
    );
    if let Leadership::Mine { term } | Leadership::Other { term, .. } =
        server.consensus.leadership()
    {
        sheet.gauge(
            "quorate_term",
            "The term of the present leader: each election begins another.",
            term,
        );
    }
    let serves = server.not_serving().is_none();
    sheet.gauge(
        "quorate_serving",
        "1 while this server serves clients; 0 without a majority, and while its disk is full and others serve them.",
        Number::Whole(serves.into()),
    );
    sheet.gauge(
        "quorate_disk_full",
        "1 while the disk of the log has no room, so that this server takes no writes of clients.",
        Number::Whole((!server.consensus.has_space()).into()),
    );
    if let Some(free) = server.log.stats().disk_free {
        sheet.gauge(
            "quorate_disk_free_bytes",
            "What is free on the disk of the log or that of the snapshots, whichever has less.",
            free,
        );
    }
}

/// Only a leader compares them.
fn clocks(server: &Services, sheet: &mut Sheet) {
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
        "How far the clock of each other server is ahead of that of this one, which leads, at least; below 0 it is behind.",
        Samples::Gauges(ahead.collect()),
    );
}

/// Of those at the ports that speak TLS, if any do.
fn certificates(server: &Services, sheet: &mut Sheet) {
    if let Some(expires_at) = server.tls.expires_at() {
        sheet.gauge(
            "quorate_certificate_expires_seconds",
            "When the first certificate of this server expires, in seconds since 1970.",
            Number::Whole(expires_at),
        );
    }
    if let Some(due_at) = server.tls.renewal_due_at() {
        sheet.gauge(
            "quorate_certificate_renewal_due_seconds",
            "When the first certificate of this server should have been renewed, in seconds since 1970.",
            Number::Whole(due_at),
        );
    }
}

fn locks(server: &Services, sheet: &mut Sheet) {
    let locks = &server.metrics.lock_directories;
    let (directories, unfollowed) = locks.read(server.clock.wall_ms());
    let each = |value: fn(&Contention) -> Number| {
        let values = directories
            .iter()
            .map(|(path, contention)| (labels("directory", path), value(contention)));
        values.collect()
    };
    sheet.add(
        "quorate_lock_contenders",
        "Contenders for a lock or an election, the holder included.",
        Samples::Gauges(each(|contention| contention.contenders.into())),
    );
    sheet.add(
        "quorate_lock_handovers_total",
        "How often the first in line has left, and another has followed.",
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
        (labels("directory", path), histogram)
    });
    sheet.add(
        "quorate_lock_wait_seconds",
        "How long contenders have waited to be the first in line.",
        Samples::Histograms(waits.collect()),
    );
    sheet.add(
        "quorate_lock_contenders_unfollowed_total",
        "Contenders that came to a directory without metrics of its own: metricsProvider.lockDirectories bounds their number.",
        Samples::Counter(unfollowed),
    );
    let left = locks.numbers().left();
    let directory = left.directory.unwrap_or_default();
    sheet.add(
        "quorate_sequence_numbers_left",
        "Numbers that sequential znodes can still get in the directory that has used most; it is named once that is half of them.",
        Samples::Gauges(vec![(labels("directory", &directory), left.numbers.into())]),
    );
}

/// Under the names that every Prometheus client library has, and those of the Java one that ZooKeeper's
/// dashboards ask for.
fn of_the_process(server: &Services, sheet: &mut Sheet) {
    let clock = &server.clock;
    let started_ms = server.metrics.started_ms.get_or_init(|| {
        let uptime_ms = clock.monotonic_ms();
        clock.wall_ms().saturating_sub_unsigned(uptime_ms)
    });
    let started = *started_ms as f64 / 1000.0;
    sheet.gauge(
        "process_start_time_seconds",
        "When this process started, in seconds since 1970.",
        Number::Real(started),
    );
    sheet.add(
        "process_cpu_seconds_total",
        "Processor time that this process has used.",
        Samples::Counters(vec![(Labels::new(), Number::Real(process::cpu_seconds()))]),
    );
    if let Some(open) = process::open_descriptors() {
        sheet.gauge("process_open_fds", "Open descriptors.", open);
    }
    if let Some(max) = process::max_descriptors() {
        let help = "How many descriptors may be open.";
        sheet.gauge("process_max_fds", help, max);
    }
    let Some(status) = process::status() else {
        return;
    };
    for (name, help, value) in [
        (
            "process_virtual_memory_bytes",
            "Address space of this process.",
            status.virtual_bytes,
        ),
        (
            "process_resident_memory_bytes",
            "Memory of this process.",
            status.resident_bytes,
        ),
        (
            "jvm_threads_current",
            "Threads of this process, which is no JVM.",
            status.threads,
        ),
    ] {
        sheet.gauge(name, help, value);
    }
    for name in [
        "jvm_gc_collection_seconds_sum",
        "jvm_gc_collection_seconds_count",
    ] {
        let help = "Always 0: there is no garbage to collect.";
        sheet.add(name, help, Samples::Counter(0));
    }
    let heap = |bytes: u64| Samples::Gauges(vec![(labels("area", "heap"), bytes.into())]);
    sheet.add(
        "jvm_memory_bytes_used",
        "Memory of this process that no file stands for, which is no JVM's.",
        heap(status.anonymous_bytes),
    );
    if let Some(limit) = process::memory_limit_bytes() {
        sheet.add(
            "jvm_memory_bytes_max",
            "Memory that this process may take, by its control group or by what the machine has.",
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
