//! Penalties keep a ranked candidate that failed as leader from taking leadership back again and again.
//!
//! They are part of the election's record, so they survive restarts. No clock, no I/O.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::lock::layout::rank::Rank;
use crate::lock::layout::token::FencingToken;

/// The length of the first penalty of a rank. It doubles with each further one, up to [`SECONDS_MAX`].
const SECONDS_MIN: u64 = 60;
/// Also how long an expired penalty still lengthens the next one.
const SECONDS_MAX: u64 = 3600;
/// At this limit, the oldest penalty is dropped.
const PENALTIES_MAX: usize = 32;
const IDENTITY_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Penalties(Vec<Penalty>);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Penalty {
    rank: String,
    identity: String,
    seconds: u64,
    /// In milliseconds since 1970, by the clock of the candidate that recorded the penalty.
    until_ms: u64,
    /// The penalty also covers all candidates of this rank that joined after this zxid.
    ///
    /// It is set once two identities of one rank have failed, because a restart may change a candidate's identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    joined_after: Option<u64>,
}

impl Penalty {
    /// A penalty that ends implausibly late was recorded by a wrong clock, and is ignored.
    fn left(&self, now: SystemTime) -> Option<Duration> {
        let left_ms = self.until_ms.saturating_sub(ms_of(now));
        (1..=2 * SECONDS_MAX * 1000)
            .contains(&left_ms)
            .then(|| Duration::from_millis(left_ms))
    }

    fn is_remembered(&self, now: SystemTime) -> bool {
        self.left(now).is_some() || self.until_ms.abs_diff(ms_of(now)) < SECONDS_MAX * 1000
    }

    fn names(&self, identity: &str) -> bool {
        self.identity
            .chars()
            .eq(identity.chars().take(IDENTITY_CHARS_MAX))
    }
}

impl Penalties {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the failure of the term with this token.
    pub(crate) fn add(&mut self, rank: Rank, identity: &str, token: FencingToken, now: SystemTime) {
        self.0.retain(|it| it.is_remembered(now));
        let rank = rank.to_string();
        let earlier = || self.0.iter().filter(|it| it.rank == rank);
        let longest = earlier().map(|it| it.seconds).max().unwrap_or(0);
        let seconds = longest.saturating_mul(2).clamp(SECONDS_MIN, SECONDS_MAX);
        let is_shared = earlier().any(|it| !it.names(identity));
        let joined_after = earlier().filter_map(|it| it.joined_after).min();
        let joined_after = joined_after.or(is_shared.then_some(token.get()));
        self.0.retain(|it| it.rank != rank || !it.names(identity));
        self.0
            .drain(..self.0.len().saturating_sub(PENALTIES_MAX - 1));
        self.0.push(Penalty {
            rank,
            identity: identity.chars().take(IDENTITY_CHARS_MAX).collect(),
            seconds,
            until_ms: ms_of(now).saturating_add(seconds * 1000),
            joined_after,
        });
    }

    /// Returns how long a candidate remains penalized. `joined` is `None` if it has not joined the queue yet.
    pub(crate) fn left_for(
        &self,
        (rank, identity): (Rank, &str),
        joined: Option<FencingToken>,
        now: SystemTime,
    ) -> Option<Duration> {
        let rank = rank.to_string();
        let is_newer = |after: u64| joined.is_none_or(|joined| joined.get() > after);
        let applies = |it: &&Penalty| {
            it.rank == rank && (it.names(identity) || it.joined_after.is_some_and(is_newer))
        };
        self.0
            .iter()
            .filter(applies)
            .filter_map(|it| it.left(now))
            .max()
    }

    /// Returns the time until the next penalty expires, or `None` if none is in force.
    pub(crate) fn next_expiry(&self, now: SystemTime) -> Option<Duration> {
        self.0.iter().filter_map(|it| it.left(now)).min()
    }

    /// Forgets the penalties of `identity`, or all. Returns how many were in force.
    pub(crate) fn clear(&mut self, identity: Option<&str>, now: SystemTime) -> usize {
        let is_meant = |it: &mut Penalty| identity.is_none_or(|identity| it.names(identity));
        let cleared = self.0.extract_if(.., is_meant);
        cleared.filter(|it| it.left(now).is_some()).count()
    }
}

fn ms_of(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use quorate_client::Zxid;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_000_000 + seconds)
    }

    fn zxid(number: i64) -> FencingToken {
        FencingToken::of(Zxid(number))
    }

    #[test]
    fn a_penalty_doubles_up_to_an_hour_and_is_forgotten_an_hour_after_it_expires() {
        let (mut penalties, rank) = (Penalties::default(), Rank::from(2));
        let mut fail = |second| {
            penalties.add(rank, "a", zxid(1), at(second));
            penalties
                .left_for((rank, "a"), None, at(second))
                .unwrap()
                .as_secs()
        };
        let lengths = [0; 8].map(&mut fail);
        assert_eq!(lengths, [60, 120, 240, 480, 960, 1920, 3600, 3600]);
        assert_eq!(fail(7200), 60);
        assert_eq!(penalties.left_for((rank, "a"), None, at(7260)), None);
    }

    #[test]
    fn a_second_identity_of_a_rank_extends_the_penalty_to_later_arrivals_of_that_rank() {
        let (mut penalties, rank) = (Penalties::default(), Rank::from(2));
        let covers = |penalties: &Penalties, rank, identity, joined| {
            penalties
                .left_for((rank, identity), Some(zxid(joined)), at(1))
                .is_some()
        };
        penalties.add(rank, "pid-1", zxid(10), at(0));
        assert!(covers(&penalties, rank, "pid-1", 5) && !covers(&penalties, rank, "pid-2", 15));
        assert!(
            !covers(&penalties, Rank::from(3), "pid-1", 15),
            "a fixed version"
        );
        penalties.add(rank, "pid-2", zxid(20), at(0));
        penalties.add(rank, "pid-3", zxid(30), at(0));
        assert!(covers(&penalties, rank, "pid-4", 25) && !covers(&penalties, rank, "standby", 15));
        assert_eq!(penalties.clear(Some("pid-1"), at(1)), 1);
        assert_eq!(penalties.clear(None, at(1)), 2);
        assert!(penalties.is_empty());
    }

    #[test]
    fn penalties_are_limited_and_a_wrong_clock_cannot_make_one_permanent() {
        let mut penalties = Penalties::default();
        for rank in 0..100 {
            penalties.add(Rank::from(rank), &"x".repeat(999), zxid(1), at(1_000_000));
        }
        assert_eq!(penalties.0.len(), PENALTIES_MAX);
        assert!(
            penalties
                .left_for((Rank::from(99), &"x".repeat(999)), None, at(1_000_000))
                .is_some()
        );
        assert_eq!(penalties.next_expiry(at(0)), None);
    }
}
