//! A growing array whose copies are cheap: pages are shared until somebody writes to one.
//!
//! Cloning costs one reference count per page, so a view of a large state is taken in well under a
//! millisecond. A write to a page that a view still holds becomes a [patch](crate::patches).

use triomphe::Arc;

use crate::patches::Patches;

/// Items per page. One less than a power of two leaves room for the reference count in a size that allocators have.
const PAGE: usize = 127;

/// An array of values by index. Those never written have their default.
#[derive(Clone, Debug)]
pub(crate) struct Pages<T> {
    pages: Vec<Page<T>>,
    /// Shared by all pages that [`Pages::take`] has emptied.
    vacant: Option<Page<T>>,
    /// Counts the clones.
    clones: Arc<()>,
    may_have_patches: bool,
}

#[derive(Clone, Debug)]
struct Page<T> {
    items: Arc<[T; PAGE]>,
    patches: Patches<T>,
}

impl<T: Clone + Default> Page<T> {
    fn new() -> Self {
        Self {
            items: Arc::new(std::array::from_fn(|_| T::default())),
            patches: Patches::NONE,
        }
    }

    #[inline]
    fn get(&self, item: usize) -> &T {
        self.patches.get(item).unwrap_or(&self.items[item])
    }

    /// Applies the patches, after copying the items if they are shared.
    #[inline]
    fn merge(&mut self) -> &mut [T; PAGE] {
        let items = Arc::make_mut(&mut self.items);
        self.patches.drain(|item, value| items[item] = value);
        items
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        (0..PAGE).map(|item| self.get(item))
    }
}

/// Which indexes of a [`Pages`] are in use. A view needs none of this.
#[derive(Clone, Debug, Default)]
pub(crate) struct Indexes {
    /// Given back; the last one is handed out first.
    free: Vec<u32>,
    end: u32,
}

impl<T: Clone + Default> Pages<T> {
    pub(crate) fn new() -> Self {
        Self {
            pages: Vec::new(),
            vacant: None,
            clones: Arc::new(()),
            may_have_patches: false,
        }
    }

    /// Returns true while a clone exists.
    pub(crate) fn is_shared(&self) -> bool {
        !self.clones.is_unique()
    }

    /// Like [`Self::get`], but returns `None` beyond the last page.
    pub(crate) fn try_get(&self, index: u32) -> Option<&T> {
        let (page, item) = split(index);
        Some(self.pages.get(page)?.get(item))
    }

    /// The value at `index`, which must have been set once.
    pub(crate) fn get(&self, index: u32) -> &T {
        let (page, item) = split(index);
        self.pages[page].get(item)
    }

    /// As [`Self::get`], for writing.
    pub(crate) fn get_mut(&mut self, index: u32) -> &mut T {
        let (page, item) = split(index);
        let (is_shared, page) = (self.is_shared(), &mut self.pages[page]);
        if is_shared && !page.items.is_unique() && page.patches.len() < PAGE / 2 {
            self.may_have_patches = true;
            return page.patches.entry(item, || page.items[item].clone());
        }
        &mut page.merge()[item]
    }

    /// Returns true if [`Self::merge_patches`] has work to do.
    pub(crate) fn can_merge(&self) -> bool {
        self.may_have_patches && !self.is_shared()
    }

    /// Merges the patches of up to `pages_max` pages, unless a clone exists. Returns true if it did any work.
    pub(crate) fn merge_patches(&mut self, pages_max: usize) -> bool {
        if !self.can_merge() {
            return false;
        }
        let mut patched = self.pages.iter_mut().filter(|it| !it.patches.is_empty());
        for page in patched.by_ref().take(pages_max) {
            page.merge();
        }
        self.may_have_patches = patched.next().is_some();
        true
    }

    pub(crate) fn set(&mut self, index: u32, value: T) {
        let (page, _) = split(index);
        while self.pages.len() <= page {
            self.pages.push(Page::new());
        }
        *self.get_mut(index) = value;
    }

    /// All values by index, unused ones included.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flat_map(Page::iter)
    }
}

impl<T: Clone> Pages<Option<T>> {
    /// Removes a value. The last one of a page releases the page's memory.
    pub(crate) fn take(&mut self, index: u32) -> Option<T> {
        let value = self.get_mut(index).take();
        let page = &mut self.pages[split(index).0];
        if page.iter().rev().all(Option::is_none) {
            *page = self.vacant.get_or_insert_with(Page::new).clone();
        }
        value
    }
}

impl Indexes {
    pub(crate) fn take(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            let index = self.end;
            self.end += 1;
            index
        })
    }

    /// Above all that were ever taken.
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    pub(crate) fn in_use(&self) -> u64 {
        u64::from(self.end) - self.free.len() as u64
    }

    pub(crate) fn give_back(&mut self, index: u32) {
        self.free.push(index);
    }
}

fn split(index: u32) -> (usize, usize) {
    let index = index as usize;
    (index / PAGE, index % PAGE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Set(std::ops::Range<u32>, u8),
        Take(std::ops::Range<u32>),
        Clone,
        DropClone,
        Merge,
    }

    const LEN: u32 = 381;

    fn step() -> impl Strategy<Value = Step> {
        let range = || {
            let len = prop_oneof![1..4_u32, 1..200_u32];
            (0..LEN, len).prop_map(|(first, len)| first..LEN.min(first + len))
        };
        prop_oneof![
            3 => (range(), any::<u8>()).prop_map(|(range, value)| Step::Set(range, value)),
            2 => range().prop_map(Step::Take),
            1 => Just(Step::Clone),
            1 => Just(Step::DropClone),
            1 => Just(Step::Merge),
        ]
    }

    proptest! {
        #[test]
        fn every_clone_keeps_its_values_through_writes_and_merges(steps in prop::collection::vec(step(), 1..40)) {
            let (mut pages, mut model) = (Pages::new(), vec![None; LEN as usize]);
            pages.set(LEN - 1, None);
            let mut clones = std::collections::VecDeque::new();
            for step in steps {
                match step {
                    Step::Set(range, value) => for index in range {
                        pages.set(index, Some(value));
                        model[index as usize] = Some(value);
                    },
                    Step::Take(range) => for index in range {
                        prop_assert_eq!(pages.take(index), model[index as usize].take());
                    },
                    Step::Clone => clones.push_back((pages.clone(), model.clone())),
                    Step::DropClone => drop(clones.pop_front()),
                    Step::Merge => drop(pages.merge_patches(1)),
                }
                prop_assert!(pages.iter().eq(&model));
            }
            for (clone, model) in clones {
                prop_assert!(clone.iter().eq(&model));
            }
            while pages.merge_patches(1) {}
            prop_assert!(pages.pages.iter().all(|page| page.patches.is_empty()));
            prop_assert!(pages.iter().eq(&model));
        }
    }

    #[test]
    fn a_page_of_a_clone_is_copied_only_when_half_of_it_has_changed() {
        let mut pages = Pages::new();
        pages.set(0, 0_u32);
        let clone = pages.clone();
        let mut copies = (0..).map(|index| {
            pages.set(index, 1);
            !Arc::ptr_eq(&pages.pages[0].items, &clone.pages[0].items)
        });
        assert_eq!(copies.position(|is_copied| is_copied), Some(PAGE / 2));
    }
}
