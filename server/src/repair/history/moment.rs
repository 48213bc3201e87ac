//! Decides which log entry a time means.
//!
//! Timestamps come from the leaders' clocks, which can be wrong, so they need not rise along the log. A time has one
//! meaning only if it splits the log into earlier and later commands, and neither command at the split is out of order.
//! Anything else is reported with its candidates, never guessed.

use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

use super::Stamp;

/// A timestamp this close to its neighbours' is not evidence of a wrong clock, unless it crosses the requested time.
const JITTER_MS: i64 = 1_000;
/// Beyond this many, the last candidate is replaced, so that the first ones and the final one are reported.
const CANDIDATES_MAX: usize = 10;

/// A place in the log that an ambiguous time may mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Candidate {
    /// The command before the place; `None` at the beginning of the history.
    pub last_kept: Option<Stamp>,
    /// The command after the place; `None` at the end of the history.
    pub first_undone: Option<Stamp>,
}

/// Why a time names no entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unresolved {
    TooOld,
    TooNew,
    /// The entry after this index is missing.
    Gap {
        after: u64,
    },
    Ambiguous(Vec<Candidate>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    index: u64,
    time_ms: i64,
}

/// The commands before and after a place.
type Split = (Option<Seen>, Option<Seen>);

/// Follows the timestamps of a whole history, in constant memory.
#[derive(Debug, Default)]
pub(crate) struct Search {
    time_ms: i64,
    previous: Option<Seen>,
    /// The last command at or before the time, or the last of the entries without a timestamp that follow it.
    reach: Option<u64>,
    /// The highest timestamp at or before the time.
    highest_ms: Option<i64>,
    /// Where the clock went backwards, if the newest commands before the time are stamped earlier than older ones.
    setback: Option<Split>,
    /// The first command after the time, until a following one shows that its clock was fast.
    first_later: Option<Seen>,
    splits: Vec<Split>,
}

impl Search {
    pub(crate) fn new(time_ms: i64) -> Self {
        Self {
            time_ms,
            ..Self::default()
        }
    }

    /// Takes every entry in order. `time_ms` is `None` for an entry that is not a command.
    pub(crate) fn note(&mut self, index: u64, time_ms: Option<i64>) {
        let Some(time_ms) = time_ms else {
            self.reach = self.reach.map(|last| last + u64::from(last + 1 == index));
            return;
        };
        let seen = Seen { index, time_ms };
        let split = (self.previous.replace(seen), Some(seen));
        if time_ms <= self.time_ms {
            let highest_ms = self.highest_ms.unwrap_or(time_ms).max(time_ms);
            let is_backdated = time_ms < highest_ms.saturating_sub(JITTER_MS);
            self.setback = self.setback.or(Some(split)).filter(|_| is_backdated);
            (self.reach, self.highest_ms, self.first_later) = (Some(index), Some(highest_ms), None);
        } else if split.0.is_none_or(|it| it.time_ms <= self.time_ms) {
            self.cross(split);
            self.first_later = Some(seen);
        } else if self
            .first_later
            .is_some_and(|first| time_ms < first.time_ms.saturating_sub(JITTER_MS))
        {
            // The commands since the first later one may really be from before the time.
            self.add(split);
            self.first_later = None;
        }
    }

    /// The timestamps pass the requested time at `split`.
    fn cross(&mut self, split: Split) {
        // The commands since a setback may really be from after the time.
        if let Some(setback) = self.setback.take() {
            self.add(setback);
        }
        self.add(split);
    }

    fn add(&mut self, split: Split) {
        self.splits.truncate(CANDIDATES_MAX - 1);
        self.splits.push(split);
    }

    /// Returns the index of the last entry that the time includes.
    pub(crate) fn finish(mut self, zxid_of: impl Fn(u64) -> Zxid) -> Result<u64, Unresolved> {
        let Some(reach) = self.reach else {
            return Err(Unresolved::TooOld);
        };
        if let Some(last) = self.previous.filter(|it| it.time_ms <= self.time_ms) {
            self.cross((Some(last), None));
        }
        match self.splits[..] {
            [(_, Some(next))] if next.index == reach + 1 => Ok(reach),
            [(_, Some(_))] => Err(Unresolved::Gap { after: reach }),
            [(Some(last), None)] if last.time_ms == self.time_ms => Ok(reach),
            [_] => Err(Unresolved::TooNew),
            _ => {
                let stamp = |seen: Seen| Stamp {
                    zxid: zxid_of(seen.index).0,
                    time_ms: seen.time_ms,
                };
                let candidates = self.splits.iter().map(|(before, after)| Candidate {
                    last_kept: before.map(stamp),
                    first_undone: after.map(stamp),
                });
                Err(Unresolved::Ambiguous(candidates.collect()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry N has the Nth time, in minutes. Returns the first undone entry of each candidate; 0 is the end.
    fn first_undone(minutes: &[i64], minute: i64) -> Vec<i64> {
        let mut search = Search::new(minute * 60_000);
        for (index, minute) in (1..).zip(minutes) {
            search.note(index, Some(minute * 60_000));
        }
        match search.finish(|index| Zxid(index.cast_signed())) {
            Ok(index) => vec![index.cast_signed() + 1],
            Err(Unresolved::Ambiguous(all)) => {
                let first = |it: &Candidate| it.first_undone.map_or(0, |it| it.zxid);
                all.iter().map(first).collect()
            }
            Err(_) => Vec::new(),
        }
    }

    #[test]
    fn a_time_is_ambiguous_only_where_a_wrong_clock_could_change_its_meaning() {
        let cases: [(&[i64], i64, &[i64]); 12] = [
            (&[10, 20, 30], 25, &[3]),
            (&[10, 20, 30], 5, &[]),
            (&[10, 20, 30], 35, &[]),
            // One write under a fast clock.
            (&[10, 135, 20, 30], 25, &[2, 4]),
            (&[10, 135, 20, 30], 17, &[2, 3]),
            (&[10, 135, 20, 30], 35, &[2, 0]),
            (&[135, 20, 30], 25, &[1, 3]),
            (&[10, 135, 20, 140, 150], 145, &[5]),
            (&[5, 10, 135, 20], 7, &[2]),
            // One write under a slow clock.
            (&[200, 90, 220, 230], 210, &[2, 3]),
            (&[200, 90, 220, 230], 225, &[4]),
            (&[200, 210, 220, 110, 240], 205, &[2, 4, 5]),
        ];
        for (minutes, minute, expected) in cases {
            let found = first_undone(minutes, minute);
            assert_eq!(found, expected, "{minute} in {minutes:?}");
        }
    }

    #[test]
    fn the_candidates_of_a_flapping_clock_are_bounded_and_include_the_last() {
        let found = first_undone(&[10, 30].repeat(500), 20);
        assert_eq!((found.len(), found.last()), (CANDIDATES_MAX, Some(&1000)));
    }
}
