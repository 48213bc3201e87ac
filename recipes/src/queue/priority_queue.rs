//! A queue by priority.
//!
//! Items are the children `entry-`, three digits of priority, a hyphen and a number, as those of kazoo's
//! `Queue`, which puts for ours.

use bytes::Bytes;
use quorate_client::{AclEntry, Client};

use crate::Error;
use crate::queue::fifo_queue::{Take, options};
use crate::queue::item_name::Style;
use crate::queue::items::{Item, Items, Taken};
use crate::shared::directory::Kind;

/// The last to be served.
const PRIORITY_MAX: u16 = 999;

/// A priority queue. The lowest number is delivered first; items of equal priority are FIFO.
///
/// The guarantees are those of [`Queue`](crate::Queue). A new high-priority item does not preempt
/// items that are being processed.
///
/// kazoo's `Queue` can produce items (its default priority is 100) but must not consume them: it
/// ignores item locks and treats every child as an item.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, PriorityQueue};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let jobs = PriorityQueue::new(client, "/jobs");
/// jobs.put(500, "some time").await?;
/// jobs.put(1, "soon").await?;
/// assert_eq!(jobs.take().await?, "soon");
/// # Ok(())
/// # }
/// ```
#[doc(alias("DistributedPriorityQueue"))]
#[derive(Clone, Debug)]
pub struct PriorityQueue {
    items: Items,
}

impl PriorityQueue {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let items = Items::new(client, path, Kind::PriorityQueue, Style::Priority);
        Self { items }
    }
}

options!(PriorityQueue);

impl PriorityQueue {
    /// Enqueues an item with a priority from 0 to 999. Waits for capacity if the queue is bounded.
    ///
    /// Cancel safe: if the future is dropped early, the item may still be enqueued.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if the priority is out of range; [`Error::OtherRecipe`];
    /// [`Error::Contended`]; client errors.
    pub async fn put(&self, priority: u16, item: impl Into<Bytes>) -> Result<(), Error> {
        self.put_all(priority, [item]).await
    }

    /// Enqueues several items atomically with one priority. They must fit in one request.
    ///
    /// Cancel safe in the same way as [`PriorityQueue::put`].
    ///
    /// # Errors
    ///
    /// Same as [`PriorityQueue::put`]; [`quorate_client::Error::TooLarge`].
    pub async fn put_all<I: Into<Bytes>>(
        &self,
        priority: u16,
        items: impl IntoIterator<Item = I>,
    ) -> Result<(), Error> {
        let rank = rank(priority)?;
        let items: Vec<Bytes> = items.into_iter().map(Into::into).collect();
        self.items.put_when_there_is_room(rank, &items).await
    }

    /// Enqueues an item without waiting. Returns `false` if the queue is full.
    ///
    /// Cancel safe in the same way as [`PriorityQueue::put`].
    ///
    /// # Errors
    ///
    /// Same as [`PriorityQueue::put`].
    pub async fn try_put(&self, priority: u16, item: impl Into<Bytes>) -> Result<bool, Error> {
        self.items.put(rank(priority)?, &[item.into()]).await
    }
}

fn rank(priority: u16) -> Result<u64, Error> {
    if priority > PRIORITY_MAX {
        let what = format!("the priority must be from 0 to {PRIORITY_MAX}, not {priority}");
        return Err(Error::InvalidArgument(what));
    }
    Ok(priority.into())
}
