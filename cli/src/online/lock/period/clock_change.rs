//! Detects a run that is skipped because the local clocks went forward.
//!
//! Cron schedules in local time, but periods without a time zone are counted in UTC. When summer time starts, a job near a boundary moves into
//! the period that its previous run has completed. All times are seconds since the Unix epoch.

use std::ops::Range;
use std::process::Command;

/// The largest summer time shift in the tz database, that of Antarctica/Troll.
const SHIFT_MAX_SECONDS: i64 = 2 * 3600;

/// Returns true if an invocation at `now` is in `period` only because of a clock change, unlike the run that `began` earlier
/// and has completed the period.
pub(super) fn skips_run(
    period: &Range<i64>,
    began: i64,
    now: i64,
    utc_offset: impl Fn(i64) -> Option<i64>,
) -> bool {
    if period.end - now > SHIFT_MAX_SECONDS {
        return false;
    }
    // Clocks can change exactly at the boundary.
    let (Some(before), Some(after)) = (utc_offset(period.start - 1), utc_offset(now)) else {
        return false;
    };
    let local_end = period.end - (after - before);
    period.start < local_end && began < local_end && local_end <= now
}

/// Returns the local time zone's offset at `time`, in seconds. This asks `date`, which has the same time zone rules as cron.
pub(super) fn utc_offset(time: i64) -> Option<i64> {
    // GNU and BusyBox accept the first form, and macOS the second.
    [format!("-d@{time}"), format!("-r{time}")]
        .iter()
        .find_map(|at| {
            let output = Command::new("date").arg(at).arg("+%z").output().ok()?;
            let parsed = jiff::fmt::strtime::parse("%z", output.stdout.trim_ascii()).ok()?;
            Some(parsed.offset()?.seconds().into())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_a_clock_change_moved_across_the_boundary_is_reported() {
        // In minutes since the start of the period.
        for (case, length, (change, shift), began, now, expected) in [
            ("Helsinki at 02:00", 1440, (60, 60), 0, 1380, true),
            ("completed by a retry", 1440, (60, 60), 200, 1380, true),
            ("change at the boundary", 1440, (0, 60), 0, 1380, true),
            ("shift of half an hour", 1440, (900, 30), 0, 1410, true),
            ("every six hours", 360, (60, 60), 0, 300, true),
            ("second host", 1440, (60, 60), 1380, 1381, false),
            ("evening retry", 1440, (60, 60), 0, 1379, false),
            ("earlier change", 1440, (-1380, 60), 0, 1380, false),
            ("end of summer time", 1440, (60, -60), 0, 1439, false),
            ("hourly, with clock skew", 60, (0, 60), -1, 1, false),
        ] {
            let offset = |time| Some(7200 + i64::from(time >= change * 60) * shift * 60);
            let found = skips_run(&(0..length * 60), began * 60, now * 60, offset);
            assert_eq!(found, expected, "{case}");
        }
    }
}
