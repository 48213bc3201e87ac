//! The events of locks and elections, for the crate `metrics` and what it exports to: Prometheus, for one.
//!
//! Names and labels are an interface, as dashboards and alerts go by them. Paths are labels only if asked for: a service
//! with a lock for each order would have a series for each, for ever.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ::metrics::{
    Label, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use crate::lock::layout::stop_reason::StopReason;
use crate::lock::metrics::Metrics;

const WAITED: &str = "quorate_recipes_wait_duration_seconds";
const HOLDERS: &str = "quorate_recipes_held";
const STOPPING: &str = "quorate_recipes_told_to_stop_total";
const HELD: &str = "quorate_recipes_hold_duration_seconds";
const DONE: &str = "quorate_recipes_job_last_done_timestamp_seconds";

/// What a holder can be told.
const STOPS: [StopReason; 9] = [
    StopReason::Unproven,
    StopReason::SessionOver,
    StopReason::NodeDeleted,
    StopReason::NoAccess,
    StopReason::Revoked {
        reason: String::new(),
    },
    StopReason::Transferred { to: String::new() },
    StopReason::ShutDown,
    StopReason::Stalled {
        deadline: Duration::ZERO,
    },
    StopReason::Relinquished {
        reason: String::new(),
    },
];

/// A [`Metrics`] implementation that reports locks, permits, terms and jobs to the `metrics` crate.
///
/// | Metric | Description |
/// | --- | --- |
/// | `quorate_recipes_wait_duration_seconds` | histogram: time queued before a grant |
/// | `quorate_recipes_held` | locks, permits and leaderships currently held |
/// | `quorate_recipes_told_to_stop_total` | stop signals sent to holders, by `reason` |
/// | `quorate_recipes_hold_duration_seconds` | histogram: hold time, by the `reason` it ended; `session_over` and `node_deleted` are losses |
/// | `quorate_recipes_job_last_done_timestamp_seconds` | Unix time at which a periodic job last completed a period, by `path` |
///
/// Create it after installing the recorder.
#[derive(Clone, Copy, Debug)]
pub struct MetricsEmitter {
    by_path: bool,
}

impl MetricsEmitter {
    /// Creates an emitter and registers the metrics with the installed recorder.
    #[expect(clippy::new_without_default, reason = "it does something")]
    pub fn new() -> Self {
        describe_histogram!(WAITED, Unit::Seconds, "Time spent waiting to acquire");
        describe_gauge!(HOLDERS, "Locks, permits and leaderships currently held");
        describe_counter!(STOPPING, "Stop signals sent to holders");
        describe_histogram!(HELD, Unit::Seconds, "Time held per acquisition or election");
        let done = "Unix time at which a periodic job last completed a period";
        describe_gauge!(DONE, Unit::Seconds, done);
        let emitter = Self { by_path: false };
        emitter.start_at_zero("");
        emitter
    }

    /// Adds a `path` label to every metric. Use it only with a small, fixed set of paths, because
    /// each path creates its own series.
    #[must_use]
    pub fn by_path(mut self) -> Self {
        self.by_path = true;
        self
    }

    /// Of a series that begins with 1, `increase()` never sees the first loss.
    fn start_at_zero(self, path: &str) {
        for reason in &STOPS {
            let labels = self.labels(path, Some(reason));
            counter!(STOPPING, labels.clone()).increment(0);
            if reason.is_loss() {
                // To ask for it is enough: it has a count of 0 from then on.
                let _ = histogram!(HELD, labels);
            }
        }
    }

    fn labels(self, path: &str, reason: Option<&StopReason>) -> Vec<Label> {
        let path = self.by_path.then(|| Label::new("path", path.to_owned()));
        let reason = reason.map(|reason| Label::new("reason", word(reason)));
        path.into_iter().chain(reason).collect()
    }
}

fn word(reason: &StopReason) -> &'static str {
    match reason {
        StopReason::Unproven => "unproven",
        StopReason::SessionOver => "session_over",
        StopReason::NodeDeleted => "node_deleted",
        StopReason::NoAccess => "no_access",
        StopReason::Revoked { .. } => "revoked",
        StopReason::Transferred { .. } => "transferred",
        StopReason::Released => "released",
        StopReason::ShutDown => "shut_down",
        StopReason::Stalled { .. } => "stalled",
        StopReason::Relinquished { .. } => "relinquished",
    }
}

impl Metrics for MetricsEmitter {
    fn on_granted(&self, path: &str, waited: Duration) {
        if self.by_path {
            self.start_at_zero(path);
        }
        let labels = self.labels(path, None);
        histogram!(WAITED, labels.clone()).record(waited);
        gauge!(HOLDERS, labels).increment(1.0);
    }

    fn on_stopping(&self, path: &str, reason: &StopReason) {
        counter!(STOPPING, self.labels(path, Some(reason))).increment(1);
    }

    fn on_ended(&self, path: &str, reason: &StopReason, held: Duration) {
        gauge!(HOLDERS, self.labels(path, None)).decrement(1.0);
        histogram!(HELD, self.labels(path, Some(reason))).record(held);
    }

    fn on_period_done(&self, path: &str, _: &str, at: SystemTime) {
        let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        // Jobs are few, and one says nothing about another.
        gauge!(DONE, "path" => path.to_owned()).set(since.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    /// What Prometheus is told after two locks were held, and one of them was lost.
    fn exported(emitter: impl FnOnce() -> MetricsEmitter) -> String {
        let recorder = PrometheusBuilder::new().build_recorder();
        ::metrics::with_local_recorder(&recorder, || {
            let emitter = emitter();
            emitter.on_granted("/a", Duration::from_millis(500));
            emitter.on_granted("/b", Duration::from_millis(250));
            emitter.on_stopping("/a", &StopReason::Unproven);
            emitter.on_ended("/a", &StopReason::SessionOver, Duration::from_secs(2));
        });
        recorder.handle().render()
    }

    #[track_caller]
    fn has(text: &str, line: &str) {
        assert!(
            text.lines().any(|is| is == line),
            "{line} is not in:\n{text}"
        );
    }

    #[test]
    fn prometheus_sees_what_is_held_and_lost_without_a_series_for_each_path() {
        let text = exported(MetricsEmitter::new);
        has(&text, "quorate_recipes_held 1");
        has(&text, "quorate_recipes_wait_duration_seconds_sum 0.75");
        has(
            &text,
            "quorate_recipes_told_to_stop_total{reason=\"unproven\"} 1",
        );
        has(
            &text,
            "quorate_recipes_hold_duration_seconds_sum{reason=\"session_over\"} 2",
        );
        assert!(!text.contains("path="), "{text}");
    }

    #[test]
    fn the_first_loss_is_an_increase() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let render = || recorder.handle().render();
        ::metrics::with_local_recorder(&recorder, || {
            let emitter = MetricsEmitter::new();
            for reason in ["session_over", "node_deleted"] {
                let text = render();
                has(
                    &text,
                    &format!("quorate_recipes_told_to_stop_total{{reason=\"{reason}\"}} 0"),
                );
                has(
                    &text,
                    &format!(
                        "quorate_recipes_hold_duration_seconds_count{{reason=\"{reason}\"}} 0"
                    ),
                );
            }
            emitter.by_path().on_granted("/a", Duration::ZERO);
            has(
                &render(),
                "quorate_recipes_hold_duration_seconds_count{path=\"/a\",reason=\"session_over\"} 0",
            );
        });
    }

    #[test]
    fn prometheus_sees_when_each_job_was_done() {
        let text = exported(|| {
            let emitter = MetricsEmitter::new();
            emitter.on_period_done("/jobs/a", "1", UNIX_EPOCH + Duration::from_secs(500));
            emitter
        });
        has(
            &text,
            "quorate_recipes_job_last_done_timestamp_seconds{path=\"/jobs/a\"} 500",
        );
    }

    #[test]
    fn paths_are_labels_where_somebody_asks_for_them() {
        let text = exported(|| MetricsEmitter::new().by_path());
        has(&text, "quorate_recipes_held{path=\"/a\"} 0");
        has(&text, "quorate_recipes_held{path=\"/b\"} 1");
    }
}
