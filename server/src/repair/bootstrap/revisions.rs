//! The revision at which the key-value store continues in a new history.
//!
//! It must be above every revision that clients have seen, and should stay below 10^14: Lua's JSON encoder rounds larger
//! numbers, so such clients could not watch.

use super::EPOCH_MS;

/// More revisions than an ensemble hands out per millisecond, on average. The clock reaches 10^14 in 2056.
const REVISIONS_PER_MS: i64 = 100;
/// More revisions than one server can have missed.
const REVISIONS_LEFT_OUT: i64 = 1_000_000_000;

/// `known` was the newest revision at `copied_ms`.
pub(super) fn first_revision(known: i64, copied_ms: i64, wall_ms: i64) -> i64 {
    let since = |ms: i64| {
        wall_ms
            .saturating_sub(ms)
            .max(0)
            .saturating_mul(REVISIONS_PER_MS)
    };
    let last = known.saturating_add(since(copied_ms));
    // The clock is preferred, so that a later restore of the same data continues above an earlier one.
    match since(EPOCH_MS) {
        by_clock if by_clock > last => by_clock,
        _ => last.saturating_add(REVISIONS_LEFT_OUT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 366 * 24 * 3_600_000;

    #[test]
    fn daily_restores_for_thirty_years_keep_rising_and_stay_within_14_digits() {
        let (mut revision, day) = (1, YEAR_MS / 366);
        for wall_ms in (1..30 * 366).map(|days| EPOCH_MS + days * day) {
            // The backup is an hour old, and clients went on at 50,000 revisions per second.
            let (saved, seen) = (revision + 50 * (day - 3_600_000), revision + 50 * day);
            revision = first_revision(saved, wall_ms - 3_600_000, wall_ms);
            assert!(seen < revision && revision < 10_i64.pow(14), "{revision}");
        }
    }

    #[test]
    fn a_store_above_the_clock_never_goes_back() {
        let (known, now) = (1_797_000_000_000_000, EPOCH_MS + YEAR_MS);
        assert!(first_revision(known, now - 1000, now) > known + 100_000);
        assert!(first_revision(known, now, 0) > known);
    }
}
