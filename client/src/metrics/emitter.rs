//! Reports client events to the `metrics` crate, and through it to exporters such as Prometheus.
//!
//! Metric names and labels are a stable interface, because dashboards and alerts depend on them. No label contains a
//! path or an address, so the number of series does not grow with the number of znodes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ::metrics::{
    Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use super::Metrics;
use crate::error::Outcome;
use crate::session::state::SessionState;

const REQUESTS: &str = "quorate_client_request_duration_seconds";
const CONNECTED: &str = "quorate_client_connected";
const DISCONNECTS: &str = "quorate_client_disconnects_total";
const EXPIRED: &str = "quorate_client_sessions_expired_total";
const FAILURES: &str = "quorate_client_connect_failures_total";

/// A [`Metrics`] implementation that reports to the `metrics` crate.
///
/// | Metric | Description |
/// | --- | --- |
/// | `quorate_client_request_duration_seconds` | histogram, by `operation` and `outcome` (`applied`, `not_applied`, `unknown`) |
/// | `quorate_client_connected` | clients that have a connection |
/// | `quorate_client_disconnects_total` | connections that were lost |
/// | `quorate_client_sessions_expired_total` | sessions that have expired, with all ephemeral znodes and locks |
/// | `quorate_client_connect_failures_total` | attempts to connect to one host that have failed |
///
/// Create one per client, after installing the recorder.
#[derive(Debug)]
pub struct MetricsEmitter {
    is_connected: AtomicBool,
}

impl MetricsEmitter {
    /// Creates an emitter and registers the metrics with the installed recorder.
    #[expect(clippy::new_without_default, reason = "it does something")]
    pub fn new() -> Self {
        describe_histogram!(REQUESTS, Unit::Seconds, "Request latency");
        describe_gauge!(CONNECTED, "Clients that have a connection");
        describe_counter!(DISCONNECTS, "Connections that were lost");
        describe_counter!(EXPIRED, "Sessions that have expired");
        describe_counter!(FAILURES, "Attempts to connect that have failed");
        // Start each series at zero: a rate cannot be computed over a series that is absent.
        for name in [DISCONNECTS, EXPIRED, FAILURES] {
            counter!(name).increment(0);
        }
        gauge!(CONNECTED).increment(0.0);
        Self {
            is_connected: AtomicBool::new(false),
        }
    }
}

impl Metrics for MetricsEmitter {
    fn on_request(&self, operation: &'static str, outcome: Outcome, took: Duration) {
        let labels = [("operation", operation), ("outcome", outcome.word())];
        histogram!(REQUESTS, &labels).record(took);
    }

    fn on_state(&self, state: SessionState) {
        match state {
            SessionState::Suspended => counter!(DISCONNECTS).increment(1),
            SessionState::Expired => counter!(EXPIRED).increment(1),
            _ => {}
        }
        let is_connected = state.is_connected();
        match (self.is_connected.swap(is_connected, Relaxed), is_connected) {
            (false, true) => gauge!(CONNECTED).increment(1.0),
            (true, false) => gauge!(CONNECTED).decrement(1.0),
            _ => {}
        }
    }

    fn on_connect_failure(&self) {
        counter!(FAILURES).increment(1);
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;
    use quorate_protocol::SessionId;

    use super::*;

    #[test]
    fn client_events_are_exported_to_prometheus() {
        let recorder = PrometheusBuilder::new().build_recorder();
        ::metrics::with_local_recorder(&recorder, || {
            let session = SessionId::new(1).expect("not zero");
            let emitters = [MetricsEmitter::new(), MetricsEmitter::new()];
            for emitter in &emitters {
                emitter.on_state(SessionState::Connected { session });
            }
            emitters[0].on_connect_failure();
            emitters[0].on_state(SessionState::Suspended);
            emitters[0].on_state(SessionState::Expired);
            emitters[1].on_request("set", Outcome::Unknown, Duration::from_millis(250));
        });
        let text = recorder.handle().render();
        for line in [
            "quorate_client_connected 1",
            "quorate_client_disconnects_total 1",
            "quorate_client_sessions_expired_total 1",
            "quorate_client_connect_failures_total 1",
            "quorate_client_request_duration_seconds_sum{operation=\"set\",outcome=\"unknown\"} 0.25",
        ] {
            assert!(
                text.lines().any(|is| is == line),
                "{line} is not in:\n{text}"
            );
        }
    }
}
