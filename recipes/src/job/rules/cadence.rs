//! Learns from a process's calls of one job whether its scheduler will call again within the period.
//!
//! Times are milliseconds of a monotonic clock.

/// How many gaps between calls are remembered.
const GAPS_MAX: usize = 8;
/// Calls that follow each other sooner than this are duplicates of one firing.
const DUPLICATE_MS: i64 = 50;

#[derive(Debug, Default)]
pub(crate) struct Cadence {
    /// The recent times from the end of one call to the start of the next.
    gaps_ms: Vec<i64>,
    /// When the last call ended, and whether it succeeded. `None` once the next call has begun.
    ended: Option<(i64, bool)>,
}

impl Cadence {
    pub(crate) fn on_call(&mut self, now_ms: i64) {
        let Some((ended_ms, has_succeeded)) = self.ended.take() else {
            return;
        };
        let gap_ms = now_ms - ended_ms;
        if has_succeeded && gap_ms >= DUPLICATE_MS {
            self.gaps_ms.push(gap_ms);
            self.gaps_ms
                .drain(..self.gaps_ms.len().saturating_sub(GAPS_MAX));
        } else if let Some(last) = self.gaps_ms.last_mut() {
            // This may be a retry, which promises no further call. It can only show that calls are rarer.
            *last = gap_ms.max(*last);
        }
    }

    pub(crate) fn on_return(&mut self, now_ms: i64, has_succeeded: bool) {
        self.ended = Some((now_ms, has_succeeded));
    }

    /// Returns true if another call is due well within the `left_ms` that the period has left.
    pub(crate) fn expects_another(&self, left_ms: i64) -> bool {
        self.gaps_ms.len() >= 2 && self.gaps_ms.iter().all(|it| 2 * it < left_ms)
    }
}
