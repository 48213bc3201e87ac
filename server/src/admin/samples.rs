//! How a server does from one moment to the next, for those who draw it.

use crate::serving::node::Node;
use crate::system::times::{Buckets, Times, as_f64};

/// What has happened between two looks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// In a second.
    pub reads: f64,
    pub writes: f64,
    pub syncs: f64,
    /// Median and 99th percentile in milliseconds, if there was any: of reads, of writes, of the leader's wait for a
    /// majority, of the way from the leader until an entry is applied here, and of syncs of the log.
    pub times_ms: [Option<[f64; 2]>; 5],
    /// At the second look.
    pub writes_under_way: f64,
    pub connections: f64,
}

/// What was counted until the last look.
#[derive(Debug, Default)]
pub struct Sampler(Option<(u64, [Buckets; 5])>);

impl Sampler {
    /// Returns the activity since the previous call, or `None` on the first call.
    pub fn sample(&mut self, server: &Node) -> Option<Sample> {
        let (metrics, now_ms) = (&server.metrics, server.clock.monotonic_ms());
        let all: [Times; 5] = [
            metrics.answers.reads(),
            metrics.answers.updates(),
            metrics.quorum_acks.read(),
            metrics.propagation.read(),
            server.log.stats().syncs,
        ];
        let (then_ms, before) = self.0.replace((now_ms, all.map(|times| times.buckets)))?;
        // After a reset there is less than before.
        let since = |stage: usize| -> Buckets {
            std::array::from_fn(|at| all[stage].buckets[at].saturating_sub(before[stage][at]))
        };
        let seconds = as_f64(now_ms.saturating_sub(then_ms).max(1)) / 1000.0;
        let rate = |stage| as_f64(since(stage).iter().sum()) / seconds;
        let quantile_ms =
            |stage: usize, share| Some(all[stage].quantile_us(&since(stage), share)? / 1000.0);
        Some(Sample {
            reads: rate(0),
            writes: rate(1),
            syncs: rate(4),
            times_ms: std::array::from_fn(|stage| {
                Some([quantile_ms(stage, 0.5)?, quantile_ms(stage, 0.99)?])
            }),
            writes_under_way: server.proposal_budget.outstanding() as f64,
            connections: server.replica.connection_count() as f64,
        })
    }
}
