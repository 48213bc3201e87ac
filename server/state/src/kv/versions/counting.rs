//! Counts the keys of a range without visiting them.
//!
//! Every page of a list reports how many keys the rest of the range has. If it visited them, a list would take quadratic time.

use super::super::Keys;
use super::super::reading::KEYS_PER_STEP;
use super::{Newest, Versions};
use crate::runs::Summary;

/// The keys of one run of the index that are not deleted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LiveKeys {
    count: usize,
    /// No key of the run was created or deleted after this revision.
    since: i64,
}

impl LiveKeys {
    fn at(self, revision: i64) -> Option<usize> {
        (self.since <= revision).then_some(self.count)
    }
}

impl Summary<Newest> for LiveKeys {
    fn update(&mut self, old: Option<Newest>, new: Option<Newest>) {
        let live = |key: Option<Newest>| usize::from(key.is_some_and(|key| key.is_live));
        self.count = self.count + live(new) - live(old);
        if let Some(changed) = new.filter(|_| live(old) != live(new)) {
            self.since = self.since.max(changed.revision);
        }
    }

    fn of_part(self, keys: &[Newest]) -> Self {
        let count = keys.iter().filter(|key| key.is_live).count();
        Self { count, ..self }
    }
}

impl Versions {
    /// Counts what [`Self::at`] returns.
    pub(in super::super) fn count_at(&self, keys: &Keys, revision: i64) -> usize {
        let (from, to) = self.places(keys);
        let counts = self.index.parts(from, to).map(|(part, live)| {
            live.and_then(|live| live.at(revision)).unwrap_or_else(|| {
                let slots = part.iter().filter_map(|key| self.live_slot(*key, revision));
                slots.count()
            })
        });
        counts.sum()
    }

    /// The steps that it takes to find the first `wanted` keys of a range and to count all of them, apart from one lookup per
    /// key found. Stops soon after `steps_max`.
    pub(in super::super) fn page_steps(
        &self,
        keys: &Keys,
        revision: i64,
        mut wanted: usize,
        steps_max: usize,
    ) -> usize {
        let (from, to) = self.places(keys);
        let (mut visited, mut links) = (0_usize, 0);
        for (part, live) in self.index.parts(from, to) {
            if wanted == 0 && live.and_then(|live| live.at(revision)).is_some() {
                visited += 1;
                continue;
            }
            for key in part {
                visited += 1;
                links += self.links_of(*key, revision).take(steps_max).count();
                if links + visited / KEYS_PER_STEP > steps_max {
                    return steps_max.saturating_add(1);
                }
                if wanted > 0 && self.live_slot(*key, revision).is_some() {
                    wanted -= 1;
                }
            }
        }
        links + visited.div_ceil(KEYS_PER_STEP)
    }
}
