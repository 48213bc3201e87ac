//! The clocks of leases and of the calendar. Timers are Tokio's, and are not here.

use std::time::SystemTime;

use tokio::time::Instant;

use crate::session::lease::LeaseInstant;

/// The time source of a client and its recipes. See
/// [`ClientBuilder::clock`](crate::ClientBuilder::clock).
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock(Source);

#[derive(Clone, Copy, Debug, Default)]
enum Source {
    #[default]
    System,
    Tokio {
        began: Instant,
        /// The calendar time at that moment.
        calendar: SystemTime,
    },
}

impl Clock {
    /// Returns the system clock. Lease time keeps advancing while the machine is suspended.
    pub fn system() -> Self {
        Self::default()
    }

    /// Returns a clock that follows Tokio's time, including paused time. Its wall-clock time starts
    /// at `calendar`.
    ///
    /// Use it only in tests and simulations: it stops while the machine is suspended, so a lease
    /// can appear valid after it has expired. Read it only on the runtime's threads.
    pub fn tokio(calendar: SystemTime) -> Self {
        Self(Source::Tokio {
            began: Instant::now(),
            calendar,
        })
    }

    /// Returns true for the system clock, which any thread can read.
    pub fn is_system(self) -> bool {
        matches!(self.0, Source::System)
    }

    /// Returns the current time on the lease clock.
    pub fn lease_now(self) -> LeaseInstant {
        match self.0 {
            Source::System => LeaseInstant::now(),
            Source::Tokio { .. } => LeaseInstant::tokio_now(),
        }
    }

    /// Returns the current wall-clock time.
    pub fn wall(self) -> SystemTime {
        match self.0 {
            Source::System => SystemTime::now(),
            // What no calendar has room for shows the beginning.
            Source::Tokio { began, calendar } => {
                calendar.checked_add(began.elapsed()).unwrap_or(calendar)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn the_clock_of_a_paused_runtime_shows_what_its_timers_have_waited() {
        let clock = Clock::tokio(UNIX_EPOCH);
        let (end, system) = (clock.lease_now().after(HOUR * 2), Clock::system());
        let system_end = system.lease_now().after(HOUR);
        tokio::time::sleep(HOUR).await;
        assert_eq!(clock.wall(), UNIX_EPOCH + HOUR);
        assert_eq!(end.since(clock.lease_now()), HOUR);
        assert_eq!(end.remaining(), HOUR, "a moment knows its clock");
        assert!(
            system_end.remaining() > Duration::ZERO,
            "no hour has passed"
        );
        tokio::time::sleep(HOUR * 2).await;
        assert_eq!(end.remaining(), Duration::ZERO);
    }
}
