//! A sorted list in pieces: an insertion moves one piece, and an item takes little more memory than its own size.
//!
//! What the items are sorted by is the caller's to know, so keys that stand elsewhere need no copy here.
//!
//! A clone shares the pieces until one of them is changed.

use triomphe::Arc;

/// The most that a run holds: what an insertion has to move. Few where assertions are on, so that tests see many runs.
const RUN_MAX: usize = if cfg!(debug_assertions) { 32 } else { 512 };

/// No run is empty.
#[derive(Clone, Debug)]
pub(crate) struct Runs<T, S = ()>(Vec<Run<T, S>>);

#[derive(Clone, Debug)]
struct Run<T, S> {
    items: Arc<Vec<T>>,
    summary: S,
}

/// What is known about a run without reading its items.
pub(crate) trait Summary<T>: Copy + Default {
    /// An item was inserted, replaced or removed.
    fn update(&mut self, _old: Option<T>, _new: Option<T>) {}

    /// The summary of a part of this run.
    fn of_part(self, _items: &[T]) -> Self {
        self
    }
}

impl<T> Summary<T> for () {}

/// Of an item, or behind the last one. It holds until the next insertion or removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    run: usize,
    at: usize,
}

impl<T: Copy> Runs<T> {
    pub(crate) fn of(sorted: &[T]) -> Self {
        let run = |items: &[T]| Run {
            items: Arc::new(items.to_vec()),
            summary: (),
        };
        Self(sorted.chunks(RUN_MAX).map(run).collect())
    }
}

impl<T: Copy, S: Summary<T>> Runs<T, S> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    /// The place of the first item that is not below.
    pub(crate) fn seek(&self, is_below: impl Fn(&T) -> bool) -> Place {
        self.seek_guessing(is_below, |_| None)
    }

    /// Like [`Self::seek`], but first lets `guess` look for the place among the items of its run. A guess must be right.
    pub(crate) fn seek_guessing(
        &self,
        is_below: impl Fn(&T) -> bool,
        guess: impl FnOnce(&[T]) -> Option<usize>,
    ) -> Place {
        let ends_below = |run: &Run<T, S>| run.items.last().is_some_and(&is_below);
        // Queues grow at their end, and shrink at their beginning.
        if self.0.last().is_none_or(ends_below) {
            return self.end();
        }
        if !is_below(&self.0[0].items[0]) {
            return Place::default();
        }
        let run = self.0.partition_point(ends_below);
        let items = &self.0[run].items;
        let at = guess(items).unwrap_or_else(|| items.partition_point(&is_below));
        Place { run, at }
    }

    pub(crate) fn end(&self) -> Place {
        let run = self.0.len().saturating_sub(1);
        let at = self.0.last().map_or(0, |run| run.items.len());
        Place { run, at }
    }

    /// The place that follows an item's. After the last item, it is only good for [`Self::get`].
    pub(crate) fn after(&self, Place { run, at }: Place) -> Place {
        let next = Place { run, at: at + 1 };
        match self.get(next) {
            Some(_) => next,
            None => Place {
                run: run + 1,
                at: 0,
            },
        }
    }

    pub(crate) fn get(&self, place: Place) -> Option<T> {
        self.0.get(place.run)?.items.get(place.at).copied()
    }

    /// Without the item at `to`.
    pub(crate) fn between(
        &self,
        from: Place,
        to: Place,
    ) -> impl Iterator<Item = T> + use<'_, T, S> {
        let parts = self.parts(from, to);
        parts.flat_map(|(items, _)| items.iter().copied())
    }

    /// The items of [`Self::between`], run by run. The first and the last part have no summary.
    pub(crate) fn parts(
        &self,
        from: Place,
        to: Place,
    ) -> impl Iterator<Item = (&[T], Option<S>)> + use<'_, T, S> {
        let to = to.max(from);
        let runs = self.0.get(from.run..=to.run).unwrap_or_default();
        runs.iter().zip(from.run..).map(move |(run, index)| {
            let (is_first, is_last) = (index == from.run, index == to.run);
            let begin = if is_first { from.at } else { 0 };
            let end = if is_last { to.at } else { run.items.len() };
            let summary = (!is_first && !is_last).then_some(run.summary);
            (&run.items[begin..end], summary)
        })
    }

    /// Counts the items of [`Self::between`] in one step per run.
    pub(crate) fn count(&self, from: Place, to: Place) -> usize {
        let to = to.max(from);
        let whole = self.0[from.run..to.run].iter().map(|run| run.items.len());
        whole.sum::<usize>() + to.at - from.at
    }

    fn run_mut(&mut self, run: usize) -> &mut Vec<T> {
        Arc::make_mut(&mut self.0[run].items)
    }

    pub(crate) fn replace(&mut self, place: Place, item: T) {
        let old = std::mem::replace(&mut self.run_mut(place.run)[place.at], item);
        self.0[place.run].summary.update(Some(old), Some(item));
    }

    pub(crate) fn insert(&mut self, Place { mut run, mut at }: Place, item: T) {
        if self.0.is_empty() {
            self.0.push(Run {
                items: Arc::default(),
                summary: S::default(),
            });
        }
        if self.0[run].items.len() == RUN_MAX {
            // What grows at its end leaves full runs behind.
            let kept = if at == RUN_MAX { at } else { RUN_MAX / 2 };
            let items = Arc::new(self.run_mut(run).split_off(kept));
            let first = &mut self.0[run];
            let summary = first.summary.of_part(&items);
            first.summary = first.summary.of_part(&first.items);
            self.0.insert(run + 1, Run { items, summary });
            if at >= kept {
                (run, at) = (run + 1, at - kept);
            }
        }
        self.run_mut(run).insert(at, item);
        self.0[run].summary.update(None, Some(item));
    }

    pub(crate) fn remove(&mut self, place: Place) -> T {
        let items = self.run_mut(place.run);
        let item = items.remove(place.at);
        if items.is_empty() {
            self.0.remove(place.run);
            return item;
        }
        if items.len() < items.capacity() / 4 {
            items.shrink_to_fit();
        }
        self.0[place.run].summary.update(Some(item), None);
        item
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_range_has_what_a_set_has(
            toggled in proptest::collection::vec(any::<u8>(), 0..400),
            from: u8,
            to: u8,
        ) {
            let (mut runs, mut set) = (Runs::of(&[]), BTreeSet::new());
            let seek = |runs: &Runs<u8>, item| runs.seek(|other| *other < item);
            for item in toggled {
                let place = seek(&runs, item);
                prop_assert_eq!(runs.get(place), set.range(item..).next().copied());
                if set.insert(item) {
                    runs.insert(place, item);
                } else {
                    prop_assert_eq!(set.take(&item), Some(runs.remove(place)));
                }
            }
            let found = runs.between(seek(&runs, from), seek(&runs, to));
            prop_assert!(found.eq(set.range(from..to.max(from)).copied()));
            let count = runs.count(seek(&runs, from), seek(&runs, to));
            prop_assert_eq!(count, set.range(from..to.max(from)).count());
            prop_assert!(runs.between(Place::default(), runs.end()).eq(set));
        }
    }
}
