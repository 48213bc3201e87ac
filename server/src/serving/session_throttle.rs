//! Bounds how fast clients open and resume sessions: `connection_throttle_*`.
//!
//! A token bucket, as in ZooKeeper: it admits a burst, and then a fixed rate. A client that always arrives while the
//! bucket is empty would starve, so a fraction of all clients can optionally be rejected at random. That fraction grows
//! while the bucket is empty and shrinks while it is full.

use parking_lot::Mutex;

use super::memory::in_memory;
use crate::config::SessionRate;
use crate::system::excess::Limit;

const MILLION: u32 = 1_000_000;

static BURST: Limit = Limit::new(
    "too many new sessions",
    "in a burst",
    "connection_throttle_tokens, refilled by connection_throttle_fill_count",
);

#[derive(Debug)]
pub struct SessionThrottle(Option<Mutex<Bucket>>);

#[derive(Debug)]
struct Bucket {
    rate: SessionRate,
    tokens: u64,
    filled_ms: u64,
    frozen_ms: u64,
    /// The probability of a random rejection, in millionths.
    drop: u32,
}

impl SessionThrottle {
    pub fn new(rate: Option<SessionRate>, now_ms: u64) -> Self {
        Self(rate.map(|rate| {
            Mutex::new(Bucket {
                tokens: rate.tokens,
                rate,
                filled_ms: now_ms,
                frozen_ms: now_ms,
                drop: 0,
            })
        }))
    }

    /// Returns true if a client may open or resume a session now. `chance` returns a random number.
    pub(crate) fn admits(&self, is_new: bool, now_ms: u64, chance: impl FnOnce() -> u32) -> bool {
        let Some(bucket) = &self.0 else {
            return true;
        };
        let mut bucket = bucket.lock();
        let is_admitted = bucket.admits(is_new, now_ms, chance);
        if !is_admitted {
            let sessions_max = bucket.rate.tokens / bucket.rate.new_weight.max(1);
            BURST.exceeded(None, in_memory(sessions_max)).log(None);
        }
        is_admitted
    }

    /// Returns the probability that a client is rejected at random.
    pub(crate) fn drop_probability(&self) -> f64 {
        let drop = self.0.as_ref().map_or(0, |bucket| bucket.lock().drop);
        f64::from(drop) / f64::from(MILLION)
    }
}

impl Bucket {
    fn admits(&mut self, is_new: bool, now_ms: u64, chance: impl FnOnce() -> u32) -> bool {
        let rate = self.rate;
        let since_ms = now_ms.saturating_sub(self.filled_ms);
        if since_ms > rate.fill_time_ms {
            let more = since_ms.saturating_mul(rate.fill_count) / rate.fill_time_ms;
            self.tokens = self.tokens.saturating_add(more).min(rate.tokens);
            self.filled_ms = now_ms;
        }
        if let Some(freeze_ms) = rate.freeze_time_ms {
            if now_ms.saturating_sub(self.frozen_ms) > freeze_ms {
                self.change_drop();
                self.frozen_ms = now_ms;
            }
            if self.drop > 0 && chance() % MILLION < self.drop {
                return false;
            }
        }
        let weight = match is_new {
            true => rate.new_weight,
            false => rate.resumed_weight,
        };
        match self.tokens.checked_sub(weight) {
            Some(left) => {
                self.tokens = left;
                true
            }
            None => false,
        }
    }

    fn change_drop(&mut self) {
        let used = self.rate.tokens - self.tokens;
        let few = self
            .rate
            .tokens
            .saturating_mul(self.rate.decrease_ratio.into())
            / u64::from(MILLION);
        if self.tokens == 0 {
            self.drop = (self.drop + self.rate.drop_increase).min(MILLION);
        } else if used <= few {
            self.drop = self.drop.saturating_sub(self.rate.drop_decrease);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: SessionRate = SessionRate {
        tokens: 10,
        fill_time_ms: 100,
        fill_count: 5,
        freeze_time_ms: None,
        drop_increase: 500_000,
        drop_decrease: 100_000,
        decrease_ratio: 0,
        new_weight: 1,
        resumed_weight: 1,
    };

    /// Returns how many of 100 simultaneous attempts are admitted.
    fn admitted(throttle: &SessionThrottle, is_new: bool, now_ms: u64, chance: u32) -> usize {
        let all = (0..100).filter(|_| throttle.admits(is_new, now_ms, || chance));
        all.count()
    }

    #[test]
    fn admits_a_burst_and_then_the_refill_rate() {
        let throttle = SessionThrottle::new(Some(RATE), 7);
        assert_eq!(admitted(&throttle, true, 7, 0), 10);
        assert_eq!(admitted(&throttle, true, 107, 0), 0, "not yet");
        assert_eq!(admitted(&throttle, true, 207, 0), 10);
        assert_eq!(admitted(&throttle, true, 327, 0), 6);
        assert_eq!(admitted(&throttle, true, u64::MAX, 0), 10, "never more");
    }

    #[test]
    fn disabled_throttle_admits_every_client() {
        let throttle = SessionThrottle::new(None, 0);
        assert_eq!(admitted(&throttle, true, 0, 0), 100);
        assert!(throttle.drop_probability().abs() < f64::EPSILON);
    }

    #[test]
    fn new_and_resumed_sessions_have_separate_weights() {
        let rate = SessionRate {
            new_weight: 3,
            resumed_weight: 2,
            ..RATE
        };
        let throttle = SessionThrottle::new(Some(rate), 0);
        assert_eq!(admitted(&throttle, true, 0, 0), 3);
        let throttle = SessionThrottle::new(Some(rate), 0);
        assert_eq!(admitted(&throttle, false, 0, 0), 5);
    }

    #[test]
    fn drop_probability_grows_while_the_bucket_is_empty() {
        let rate = SessionRate {
            fill_time_ms: 1_000_000,
            freeze_time_ms: Some(10),
            ..RATE
        };
        let throttle = SessionThrottle::new(Some(rate), 0);
        let lucky = MILLION - 1;
        assert_eq!(admitted(&throttle, true, 0, 0), 10);
        assert!(!throttle.admits(true, 11, || lucky));
        assert!((throttle.drop_probability() - 0.5).abs() < 1e-9);
        assert!(!throttle.admits(true, 22, || lucky));
        assert!((throttle.drop_probability() - 1.0).abs() < 1e-9);
        // Once the bucket is full again, the probability decreases.
        assert!(throttle.admits(true, 3_000_000, || lucky));
        assert!((throttle.drop_probability() - 0.9).abs() < 1e-9);
        assert!(!throttle.admits(true, 3_000_001, || 899_999));
    }
}
