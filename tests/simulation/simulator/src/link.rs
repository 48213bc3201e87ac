//! The faults of one direction of a link that let some traffic through.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::Instant;

/// What a link does to the segments of all connections that use it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkFaults {
    pub bytes_per_second: Option<u32>,
    /// Small segments do not wait behind large ones, as with fair queueing.
    pub is_fair: bool,
    /// Larger segments are never delivered, so their connection makes no further progress.
    pub segment_bytes_max: Option<usize>,
    /// The probability that a segment has two 16-bit words exchanged, which TCP's checksum does not detect.
    pub damage: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Link {
    pub(crate) faults: LinkFaults,
    /// The bytes that were sent since the faults were set.
    pub(crate) sent_bytes: usize,
    busy_until: Option<Instant>,
}

impl Link {
    pub(crate) fn drops(&self, segment: &[u8]) -> bool {
        self.faults
            .segment_bytes_max
            .is_some_and(|max| segment.len() > max)
    }

    /// Sends a segment, and returns how long it is queued and transmitted.
    pub(crate) fn transmit(&mut self, segment: &mut [u8], random: &mut SmallRng) -> Duration {
        self.sent_bytes += segment.len();
        if self.faults.damage > 0.0 && segment.len() >= 4 && random.random_bool(self.faults.damage)
        {
            let at = random.random_range(0..=segment.len() - 4);
            segment[at..at + 4].rotate_left(2);
        }
        let is_queued = !self.faults.is_fair || segment.len() > 1_500;
        let Some(rate) = self.faults.bytes_per_second.filter(|_| is_queued) else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        let begins = self.busy_until.map_or(now, |until| until.max(now));
        *self
            .busy_until
            .insert(begins + Duration::from_secs(segment.len() as u64) / rate)
            - now
    }
}
