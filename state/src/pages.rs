//! A growing array whose copies are cheap: pages are shared until somebody writes to one.
//!
//! Cloning costs one reference count per page, so a view of a large state is taken in well under a
//! millisecond. The first write to a page that a view still holds copies that page alone.

use triomphe::Arc;

/// Items per page. A write under a view copies a page; a view counts pages. For the items in use
/// here (24 to 100 bytes) this keeps the copy near a microsecond. One less than a power of two leaves
/// room for the reference count in a size that allocators have.
const PAGE: usize = 127;

/// An array of values by index. Those never written have their default.
#[derive(Clone, Debug)]
pub(crate) struct Pages<T> {
    pages: Vec<Arc<[T; PAGE]>>,
    /// Shared by all pages that [`Pages::take`] has emptied.
    vacant: Option<Arc<[T; PAGE]>>,
    /// Counts the clones.
    clones: Arc<()>,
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
        }
    }

    /// Returns true while a clone exists.
    pub(crate) fn is_shared(&self) -> bool {
        !self.clones.is_unique()
    }

    /// Like [`Self::get`], but returns `None` beyond the last page.
    pub(crate) fn try_get(&self, index: u32) -> Option<&T> {
        let (page, item) = split(index);
        Some(&self.pages.get(page)?[item])
    }

    /// The value at `index`, which must have been set once.
    pub(crate) fn get(&self, index: u32) -> &T {
        let (page, item) = split(index);
        &self.pages[page][item]
    }

    /// As [`Self::get`], for writing.
    pub(crate) fn get_mut(&mut self, index: u32) -> &mut T {
        let (page, item) = split(index);
        &mut Arc::make_mut(&mut self.pages[page])[item]
    }

    pub(crate) fn set(&mut self, index: u32, value: T) {
        let (page, _) = split(index);
        while self.pages.len() <= page {
            self.pages
                .push(Arc::new(std::array::from_fn(|_| T::default())));
        }
        *self.get_mut(index) = value;
    }

    /// All values by index, unused ones included.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flat_map(|page| page.iter())
    }
}

impl<T: Clone> Pages<Option<T>> {
    /// Removes a value. The last one of a page releases the page's memory.
    pub(crate) fn take(&mut self, index: u32) -> Option<T> {
        let value = self.get_mut(index).take();
        let page = &mut self.pages[split(index).0];
        if page.iter().rev().all(Option::is_none) {
            *page = Arc::clone(self.vacant.get_or_insert_with(|| Arc::clone(page)));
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
