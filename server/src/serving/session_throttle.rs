//! Bounds how fast clients open and resume sessions: `connection_throttle_*`.
//!
//! A bucket of tokens, as in ZooKeeper: a burst passes, and in the long run so many a second. Whoever always comes
//! when it is empty would never get in; so, if asked for, a share of all is turned away by chance, which grows while
//! the bucket is empty and shrinks while it is full.

use parking_lot::Mutex;

use crate::config::SessionRate;

const MILLION: u32 = 1_000_000;

#[derive(Debug)]
pub struct SessionThrottle(Option<Mutex<Bucket>>);

#[derive(Debug)]
struct Bucket {
    rate: SessionRate,
    tokens: u64,
    filled_ms: u64,
    frozen_ms: u64,
    /// The share that is turned away by chance, in millionths.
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

    /// Whether a client may have a session now, a new one or its own. `chance` is any number.
    pub(crate) fn admits(&self, is_new: bool, now_ms: u64, chance: impl FnOnce() -> u32) -> bool {
        let Some(bucket) = &self.0 else {
            return true;
        };
        bucket.lock().admits(is_new, now_ms, chance)
    }

    /// The share of clients that is turned away by chance.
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

    /// How many of a hundred get in at one moment.
    fn admitted(throttle: &SessionThrottle, is_new: bool, now_ms: u64, chance: u32) -> usize {
        let all = (0..100).filter(|_| throttle.admits(is_new, now_ms, || chance));
        all.count()
    }

    #[test]
    fn a_burst_passes_and_then_so_many_in_a_while() {
        let throttle = SessionThrottle::new(Some(RATE), 7);
        assert_eq!(admitted(&throttle, true, 7, 0), 10);
        assert_eq!(admitted(&throttle, true, 107, 0), 0, "not yet");
        assert_eq!(admitted(&throttle, true, 207, 0), 10);
        assert_eq!(admitted(&throttle, true, 327, 0), 6);
        assert_eq!(admitted(&throttle, true, u64::MAX, 0), 10, "never more");
    }

    #[test]
    fn without_tokens_nobody_is_turned_away() {
        let throttle = SessionThrottle::new(None, 0);
        assert_eq!(admitted(&throttle, true, 0, 0), 100);
        assert!(throttle.drop_probability().abs() < f64::EPSILON);
    }

    #[test]
    fn a_session_that_goes_on_takes_its_own_weight() {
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
    fn while_the_bucket_is_empty_more_and_more_are_turned_away_by_chance() {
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
        // Full again, and the share shrinks.
        assert!(throttle.admits(true, 3_000_000, || lucky));
        assert!((throttle.drop_probability() - 0.9).abs() < 1e-9);
        assert!(!throttle.admits(true, 3_000_001, || 899_999));
    }
}
