//! A long queue's last listing, which later takes reuse. Listing the queue for each take would make draining it quadratic.
//!
//! The listing only supplies names. Each take reads which of the first items are free, so an item that was put back keeps its
//! position. An item leaves the listing once it is found to be deleted.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_client::{Client, Reason, Stat};

use crate::queue::item_name::{Entry, Style};

/// A shorter queue is listed for each take, which costs no more than checking a listing.
const ITEMS_MIN: usize = 64;
/// The number of items that a take reads in its first round trip, and in each later one.
const FIRST_BATCH: usize = 8;
const BATCH: usize = 64;
/// A take that has found this many items deleted lists the queue again.
const DELETED_MAX: usize = 512;

/// The items of one listing that are not known to be deleted. The limit on a response bounds their number.
#[derive(Debug)]
pub(super) struct Listing {
    style: Style,
    /// The directory's stat at the time of the listing.
    listed: Stat,
    /// The items by their position.
    entries: Mutex<BTreeMap<usize, Entry>>,
}

/// How far one take has searched a listing.
#[derive(Debug, Default)]
pub(super) struct Search {
    next: usize,
    deleted: usize,
}

impl Listing {
    /// Returns `None` if `entries`, which are in queue order, are too few to keep.
    pub(super) fn of(style: Style, listed: Stat, entries: &[Entry]) -> Option<Self> {
        (entries.len() >= ITEMS_MIN).then(|| Self {
            style,
            listed,
            entries: Mutex::new(entries.iter().cloned().enumerate().collect()),
        })
    }

    /// Reads the next items up to the rank `due`, and returns the names of those that may be free. Returns `None` if the queue at
    /// `path` must be listed again, which also reports any lasting error.
    pub(super) async fn search(
        &self,
        (client, path): (&Client, &str),
        due: u64,
        search: &mut Search,
    ) -> Option<Vec<String>> {
        let batch = self.next_batch(due, search)?;
        let read = |(_, name): &(usize, String)| client.exists(&format!("{path}/{name}")).send();
        let reads = Vec::from_iter(batch.iter().map(read));
        // Read last, so that it shows that the other reads were of the listed directory.
        let now = client.exists(path).await.ok()??;
        if !is_still_the_front(self.style, &self.listed, &now) {
            return None;
        }
        let mut free = Vec::new();
        for ((at, name), read) in batch.into_iter().zip(reads) {
            match read.await {
                Ok(None) => {
                    self.entries.lock().remove(&at);
                    search.deleted += 1;
                }
                Ok(Some(stat)) if stat.num_children > 0 => {}
                Err(error) if !error.is(Reason::NoAuth) => return None,
                _ => free.push(name),
            }
        }
        Some(free)
    }

    fn next_batch(&self, due: u64, search: &mut Search) -> Option<Vec<(usize, String)>> {
        if search.deleted >= DELETED_MAX {
            return None;
        }
        let size = if search.next == 0 { FIRST_BATCH } else { BATCH };
        let entries = self.entries.lock();
        let rest = entries.range(search.next..).take(size);
        let rest = rest.take_while(|(_, entry)| entry.rank <= due);
        let batch = Vec::from_iter(rest.map(|(at, entry)| (*at, entry.name.clone())));
        search.next = batch.last()?.0 + 1;
        Some(batch)
    }
}

/// Returns true if, by two stats of the directory, no item that a listing lacks can precede one that it has.
fn is_still_the_front(style: Style, listed: &Stat, now: &Stat) -> bool {
    // A create raises this sum by two, and a delete leaves it unchanged.
    let creates = |stat: &Stat| stat.cversion.wrapping_add(stat.num_children);
    now.czxid == listed.czxid
        && now.pzxid >= listed.pzxid
        && (style == Style::Plain || creates(now) == creates(listed))
}
