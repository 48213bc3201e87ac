//! A time zone as a table of offsets, so that a host needs no time zone database to follow it.

use serde::{Deserialize, Serialize};

use super::is_default;
use super::schedule::{DAY, LAST_SECOND};

/// The names of UTC. They are never looked up, because a container may have another zone mounted over their file.
pub(crate) const UTC_NAMES: [&str; 3] = ["UTC", "Etc/UTC", "UTC0"];
/// How far a table reaches into the past and the future, in seconds. Beyond that, the nearest offset applies.
pub(crate) const TABLE_RANGE: std::ops::Range<i64> = -400 * DAY..3650 * DAY;

/// The offsets of a zone, in seconds east of UTC. The default is UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Offsets {
    /// The offset before the first transition.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) first: i64,
    /// Unix times, ascending, with the offset from then on.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) transitions: Vec<(i64, i64)>,
}

/// The time zones that a host knows. Tables cover [`TABLE_RANGE`] around the present.
pub(crate) trait Zones {
    /// Looks up a name from the tz database, or a POSIX rule.
    fn find(&self, name: &str) -> Option<Offsets>;
    /// Returns the name and the table of the process's own zone.
    fn own(&self) -> (String, Offsets);
}

/// Like [`Zones::find`], but an empty name and [`UTC_NAMES`] always mean UTC.
pub(crate) fn look_up(zones: &dyn Zones, name: &str) -> Option<Offsets> {
    match name.is_empty() || UTC_NAMES.contains(&name) {
        true => Some(Offsets::default()),
        false => zones.find(name),
    }
}

impl Offsets {
    /// Returns the offset at a Unix time.
    pub(crate) fn at(&self, time: i64) -> i64 {
        let past = self.transitions.iter().take_while(|it| it.0 <= time);
        past.last().map_or(self.first, |it| it.1)
    }

    /// Returns the first Unix time at which the local clocks show `local` or a later time.
    pub(crate) fn instant(&self, local: i64) -> i64 {
        let (mut since, mut offset) = (i64::MIN, self.first);
        for &(time, next) in &self.transitions {
            if local - offset < time {
                break;
            }
            (since, offset) = (time, next);
        }
        since.max(local - offset)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let is_offset = |offset: i64| (-2 * DAY..2 * DAY).contains(&offset);
        let is_transition = |it: &(i64, i64)| (0..LAST_SECOND).contains(&it.0) && is_offset(it.1);
        is_offset(self.first)
            && self.transitions.iter().all(is_transition)
            && self.transitions.is_sorted()
    }
}
