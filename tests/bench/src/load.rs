//! Measurement code shared by all workloads, whatever their protocol and operation.
//!
//! Clients start operations while the [`Tally`] permits it, and record each latency. A run has
//! three phases: warm-up, measurement, and a drain in which no new operation starts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::machine::{self, own_cpu};
use crate::run::RunConfig;
use crate::session::SILENCE_MAX;

/// Higher latencies are clamped to this value.
const LATENCY_MAX_NS: u64 = 120_000_000_000;

pub(crate) type Shared<T> = Arc<Mutex<T>>;

pub(crate) fn shared<T>(value: T) -> Shared<T> {
    Arc::new(Mutex::new(value))
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop {
    /// Stop this long after the warm-up.
    After(Duration),
    /// Stop once this many operations have started after the warm-up. All of them are counted.
    Count(u64),
}

/// What to measure, on which servers, and for how long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job<'a> {
    /// The clients are spread evenly over these servers.
    pub(crate) servers: &'a [SocketAddr],
    pub(crate) config: RunConfig,
    pub(crate) warmup: Duration,
    pub(crate) stop: Stop,
    /// The servers' process IDs, for CPU accounting. Empty if unknown.
    pub(crate) pids: &'a [u32],
}

/// The results of one run.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// In nanoseconds.
    latency: Histogram<u32>,
    pub(crate) ops: u64,
    pub(crate) elapsed: Duration,
    /// All completed operations, including those of the warm-up and the drain.
    pub(crate) replies: u64,
    /// The load generator's CPU time for all `replies`. `server_cpu` covers the same period.
    own_cpu: Duration,
    server_cpu: Option<Duration>,
    /// The request count of the least active client, divided by that of the most active.
    pub(crate) fairness: f64,
}

impl Outcome {
    /// Returns the latency at `quantile`, or NaN if no operation both started and ended within the
    /// measured interval.
    pub(crate) fn latency_us(&self, quantile: f64) -> f64 {
        if self.latency.is_empty() {
            return f64::NAN;
        }
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }

    /// Returns the sum of the latencies of all measured operations.
    pub(crate) fn seconds_waited(&self) -> f64 {
        self.latency.mean() / 1e9 * self.ops as f64
    }

    pub(crate) fn ops_per_second(&self) -> f64 {
        self.ops as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    pub(crate) fn own_us_per_op(&self) -> f64 {
        self.own_cpu.as_secs_f64() * 1e6 / self.replies.max(1) as f64
    }

    /// Returns the CPU time per operation, summed over all servers.
    pub(crate) fn server_us_per_op(&self) -> Option<f64> {
        Some(self.server_cpu?.as_secs_f64() * 1e6 / self.replies.max(1) as f64)
    }
}

#[derive(Debug)]
pub(crate) struct Tally {
    /// The end of the warm-up.
    from: Instant,
    stop: Stop,
    /// Operations started since the warm-up ended.
    begun: u64,
    pub(crate) outcome: Outcome,
}

impl Tally {
    pub(crate) fn new(warmup: Duration, stop: Stop) -> Self {
        Self::starting_at(Instant::now() + warmup, stop)
    }

    /// `from` is the end of the warm-up.
    pub(crate) fn starting_at(from: Instant, stop: Stop) -> Self {
        let latency = Histogram::new_with_bounds(1, LATENCY_MAX_NS, 3);
        Self {
            from,
            stop,
            begun: 0,
            outcome: Outcome {
                latency: latency.expect("the bounds are constants that fit"),
                ops: 0,
                elapsed: Duration::ZERO,
                replies: 0,
                own_cpu: Duration::ZERO,
                server_cpu: None,
                fairness: f64::NAN,
            },
        }
    }

    /// Returns true if the client should start another operation.
    pub(crate) fn begin(&mut self, now: Instant) -> bool {
        self.begun += u64::from(now >= self.from);
        match self.stop {
            Stop::After(span) => now < self.from + span,
            Stop::Count(count) => self.begun <= count,
        }
    }

    /// Records an operation that started at `begun` and ended at `now`.
    pub(crate) fn record(&mut self, begun: Instant, now: Instant) {
        self.outcome.replies += 1;
        let (counts, elapsed) = match self.stop {
            Stop::After(span) => ((self.from..self.from + span).contains(&now), span),
            Stop::Count(_) => (begun >= self.from, now.duration_since(self.from)),
        };
        if counts {
            self.outcome.ops += 1;
            self.outcome.elapsed = elapsed;
        }
        // The latency of an operation that started earlier reflects the warm-up.
        if counts && begun >= self.from {
            let latency_ns = u64::try_from((now - begun).as_nanos()).unwrap_or(u64::MAX);
            self.outcome.latency.saturating_record(latency_ns.max(1));
        }
    }
}

/// Spawns `run` for each client and waits for all of them. Returns the measurements and each
/// client's result. The first error aborts all clients.
pub(crate) async fn measure<C, T, F>(
    clients: impl IntoIterator<Item = C>,
    job: &Job<'_>,
    run: impl Fn(C, Shared<Tally>) -> F,
) -> Result<(Outcome, Vec<T>)>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let (own_cpu_from, cpu_from) = (own_cpu(), machine::cpu_of(job.pids)?);
    let tally = shared(Tally::new(job.warmup, job.stop));
    let mut running = JoinSet::new();
    for client in clients {
        running.spawn(run(client, Arc::clone(&tally)));
    }
    let (mut left, mut replies) = (Vec::new(), 0);
    loop {
        match timeout(SILENCE_MAX, running.join_next()).await {
            Ok(Some(ended)) => left.push(ended??),
            Ok(None) => break,
            Err(_) => {
                let before = std::mem::replace(&mut replies, tally.lock().outcome.replies);
                ensure!(
                    replies > before,
                    "pending requests got no reply for {SILENCE_MAX:?}"
                );
            }
        }
    }
    let cpu = machine::cpu_of(job.pids)?.zip(cpu_from);
    let tally = Arc::into_inner(tally).expect("the clients have ended");
    let mut outcome = tally.into_inner().outcome;
    outcome.own_cpu = own_cpu().saturating_sub(own_cpu_from);
    outcome.server_cpu = cpu.map(|(to, from)| to - from);
    Ok((outcome, left))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_that_end_in_the_measured_interval_count() {
        let stop = Stop::After(Duration::from_secs(2));
        let mut tally = Tally::new(Duration::from_secs(1), stop);
        let start = tally.from - Duration::from_secs(1);
        let at = |ms| start + Duration::from_millis(ms);
        for (from, to) in [(0, 500), (900, 1_500), (1_500, 2_500), (2_500, 3_100)] {
            assert!(tally.begin(at(from)));
            tally.record(at(from), at(to));
        }
        assert!(!tally.begin(at(3_000)));
        let outcome = tally.outcome;
        assert_eq!((outcome.ops, outcome.replies), (2, 4));
        assert!((outcome.ops_per_second() - 1.0).abs() < 1e-6);
        // The operation that started at 900 ms, during the warm-up, adds no latency sample.
        assert_eq!(outcome.latency.len(), 1);
    }
}
