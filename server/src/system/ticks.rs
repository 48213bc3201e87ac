//! A common schedule for periodic checks, so that an idle server wakes once for all of them.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::tasks;

/// Waits for about one `period`, until a multiple of it on a schedule that the whole process shares. A loop around this
/// runs once per period, together with all loops whose periods are multiples of each other.
///
/// A single wait takes between one half and one and a half periods, so it is no timeout.
pub(crate) fn tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

/// Returns the time at which [`tick`] would end.
pub(crate) fn next_tick(period: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    // The origin would carry over from one simulation to the next.
    if tasks::is_simulated() {
        return Instant::now() + period;
    }
    let (origin, now) = (*ORIGIN, Instant::now());
    now + until_tick(now - origin, period)
}

fn until_tick(elapsed: Duration, period: Duration) -> Duration {
    let late = elapsed.as_nanos().checked_rem(period.as_nanos());
    let late = Duration::from_nanos_u128(late.unwrap_or(0));
    match late > period / 2 {
        true => period + (period - late),
        false => period - late,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_on_the_schedule_and_takes_at_least_half_a_period() {
        let ms = Duration::from_millis;
        for (elapsed, wait) in [(0, 250), (501, 249), (625, 125), (626, 374), (749, 251)] {
            assert_eq!(until_tick(ms(elapsed), ms(250)), ms(wait));
        }
        assert_eq!(until_tick(ms(7), Duration::ZERO), Duration::ZERO);
    }
}
