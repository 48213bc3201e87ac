use quorate_checker::history::Moment;
use rustix::time::{ClockId, clock_gettime};

/// The machine's monotonic clock, from a moment that all processes of a run agree on.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    pub begun_ns: u64,
}

impl Clock {
    pub fn start() -> Self {
        Self {
            begun_ns: monotonic_ns(),
        }
    }

    pub fn now(self) -> Moment {
        monotonic_ns() - self.begun_ns
    }
}

fn monotonic_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or_default()
}
