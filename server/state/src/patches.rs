//! Changes to a block of items that a view still reads, kept beside the block so that it need not be copied.
//!
//! A snapshot therefore costs memory in proportion to the items that change while it is written. Once half of a block has
//! changed, its owner copies the block instead. When no view is left, the owner merges the patches back.

use triomphe::Arc;

/// The changed items of one block, sorted by position. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Patches<T>(Option<Arc<Vec<(u16, T)>>>);

impl<T: Clone> Patches<T> {
    pub(crate) const NONE: Self = Self(None);

    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |list| list.len())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        let list = self.0.as_ref()?;
        search(list, position).ok().map(|at| &list[at].1)
    }

    /// Returns the patch at `position`, which begins as `original()`.
    pub(crate) fn entry(&mut self, position: usize, original: impl FnOnce() -> T) -> &mut T {
        let list = Arc::make_mut(self.0.get_or_insert_with(Arc::default));
        let at = search(list, position).unwrap_or_else(|at| {
            // Most blocks get one or two patches, and a `Vec` would begin with four.
            if list.len() == list.capacity() {
                list.reserve_exact(list.len().max(1));
            }
            let position = u16::try_from(position).expect("a block has fewer than 65536 positions");
            list.insert(at, (position, original()));
            at
        });
        &mut list[at].1
    }

    /// Removes all patches, and passes each to `apply` with its position.
    #[inline]
    pub(crate) fn drain(&mut self, mut apply: impl FnMut(usize, T)) {
        if let Some(list) = self.0.take() {
            for (position, item) in Arc::unwrap_or_clone(list) {
                apply(position.into(), item);
            }
        }
    }
}

#[cold]
fn search<T>(list: &[(u16, T)], position: usize) -> Result<usize, usize> {
    list.binary_search_by_key(&position, |(at, _)| usize::from(*at))
}
