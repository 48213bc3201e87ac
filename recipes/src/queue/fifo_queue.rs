//! A queue: first in, first out.
//!
//! Items are the children `qn-` and a number, as those of ZooKeeper's own `DistributedQueue` and
//! Curator's `SimpleDistributedQueue`: both put for ours, and take what ours puts. While somebody is at
//! work on the first item, their takers fail ([`NotEmpty`](quorate_client::Reason::NotEmpty)): they do
//! not know how to pass it over.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{AclEntry, Client};

use crate::Error;
use crate::queue::item_name::Style;
use crate::queue::items::{Item, Items, Taken};
use crate::shared::directory::Kind;
use crate::shared::waiting::Deadline;

/// A distributed FIFO queue.
///
/// An item is enqueued exactly once, even if the connection is lost; [`Error::outcome`] is unknown
/// only if the session also ends at that moment. There are two delivery modes:
///
/// - **At most once**, with [`Queue::take`]. The item is removed before the caller receives it. If
///   the consumer crashes, the item is lost.
/// - **At least once**, with `take().locked()`. The caller receives an [`Item`], which is removed
///   only by [`Item::done`]. If the consumer crashes first, the item is redelivered and may be
///   processed twice.
///
/// Both modes can be used on the same queue. Items are delivered in enqueue order, and a locked
/// item that is put back keeps its position.
///
/// Cheap to clone. Writes through a handle and its clones are serialized.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, Queue};
/// # async fn work(_: &[u8]) -> Result<(), Error> { Ok(()) }
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let jobs = Queue::new(client, "/jobs").identity("worker-7");
/// jobs.put("resize 17.png").await?;
/// loop {
///     let job = jobs.take().locked().await?;
///     work(job.data()).await?; // if this fails, another worker gets it
///     job.done().await?;
/// }
/// # }
/// ```
///
/// # Limitations
///
/// - Items may *complete* out of order, because consumers work concurrently.
/// - Each item costs a few writes. The queue is listed in one response, which limits it to tens of
///   thousands of items (`jute.maxbuffer`). Every waiting consumer is woken for every new item.
/// - A handle and its clones reuse the listing of a long queue, so keep the handle between takes. A
///   priority or delay queue is listed again after each put.
/// - kazoo's `Queue` and `LockingQueue` name their items differently and cannot share this queue;
///   see [`PriorityQueue`](crate::PriorityQueue).
///
/// After its first put, a handle keeps one ephemeral child (`own-` and 32 digits) in the queue's
/// znode until it is dropped, to detect whether a write with a lost response was applied.
/// ZooKeeper's `DistributedQueue` and Curator's `SimpleDistributedQueue` ignore that child and log
/// a warning.
#[doc(alias("DistributedQueue", "SimpleDistributedQueue", "LockingQueue"))]
#[derive(Clone, Debug)]
pub struct Queue {
    items: Items,
}

/// The options that all queues have.
macro_rules! options {
    ($name:ident) => {
        impl $name {
            /// Sets the name under which other clients see this consumer. Default: empty.
            #[must_use]
            pub fn identity(mut self, identity: &str) -> Self {
                self.items.identity = identity.into();
                self
            }

            /// Sets the ACL of the items, and of the queue's znode if this handle creates it.
            /// Default: open. A consumer needs every permission except ADMIN.
            #[must_use]
            pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
                self.items.acl = acl.into();
                self
            }

            /// Sets the queue's capacity. When the queue is full, puts wait. Every client must use
            /// the same bound.
            #[must_use]
            pub fn bound(mut self, items: usize) -> Self {
                self.items.bound = Some(items);
                self
            }

            /// Waits for an item and removes it from the queue. See [`Take`].
            ///
            /// If you abandon the future, drop it before closing the client, so that an item it
            /// already removed is put back.
            pub fn take(&self) -> Take {
                Take {
                    items: self.items.clone(),
                    limit: None,
                }
            }

            /// Removes and returns the first unlocked item, or `None` if there is none.
            ///
            /// Cancel safe: an item that was removed for a dropped future is enqueued again at the
            /// back.
            ///
            /// # Errors
            ///
            /// [`Error::OtherRecipe`]; client errors. The outcome is unknown only if the session
            /// ends just then.
            pub async fn try_take(&self) -> Result<Option<Bytes>, Error> {
                self.items.try_take().await
            }

            /// Locks and returns the first unlocked item, or `None` if there is none.
            ///
            /// Cancel safe: the item stays in the queue.
            ///
            /// # Errors
            ///
            /// [`Error::OtherRecipe`]; client errors.
            pub async fn try_take_locked(&self) -> Result<Option<Item>, Error> {
                self.items.try_lock().await
            }

            /// Returns the number of items, including locked ones.
            ///
            /// # Errors
            ///
            /// [`Error::OtherRecipe`]; client errors.
            pub async fn count(&self) -> Result<usize, Error> {
                self.items.count().await
            }

            /// Lists the locked items and their consumers. The listing is not atomic.
            ///
            /// # Errors
            ///
            /// [`Error::OtherRecipe`]; client errors.
            pub async fn taken(&self) -> Result<Vec<Taken>, Error> {
                self.items.taken().await
            }
        }
    };
}

pub(crate) use options;

impl Queue {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let items = Items::new(client, path, Kind::Queue, Style::Plain);
        Self { items }
    }
}

options!(Queue);

impl Queue {
    /// Enqueues an item at the back. Waits for capacity if the queue is bounded.
    ///
    /// Cancel safe: if the future is dropped early, the item may still be enqueued.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Contended`]; client errors.
    pub async fn put(&self, item: impl Into<Bytes>) -> Result<(), Error> {
        self.put_all([item]).await
    }

    /// Enqueues several items atomically and in order. They must fit in one request.
    ///
    /// Cancel safe in the same way as [`Queue::put`].
    ///
    /// # Errors
    ///
    /// Same as [`Queue::put`], plus [`quorate_client::Error::TooLarge`], or
    /// [`Error::InvalidArgument`] if the batch exceeds the bound.
    pub async fn put_all<I: Into<Bytes>>(
        &self,
        items: impl IntoIterator<Item = I>,
    ) -> Result<(), Error> {
        let items: Vec<Bytes> = items.into_iter().map(Into::into).collect();
        self.items.put_when_there_is_room(0, &items).await
    }

    /// Enqueues an item at the back without waiting. Returns `false` if the queue is full.
    ///
    /// Cancel safe in the same way as [`Queue::put`].
    ///
    /// # Errors
    ///
    /// Same as [`Queue::put`].
    pub async fn try_put(&self, item: impl Into<Bytes>) -> Result<bool, Error> {
        self.items.put(0, &[item.into()]).await
    }
}

type Running<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// A pending at-most-once take. Awaiting it removes an item from the queue and returns its data.
///
/// Cancel safe: an item that was removed for a dropped future is enqueued again at the back.
///
/// # Errors
///
/// [`Error::OtherRecipe`], [`Error::TimedOut`]; client errors. The outcome is unknown only if the
/// session ends during the take. An item whose ACL denies the take is skipped; if no other item is
/// available, the take fails with [`quorate_client::Reason::NoAuth`].
#[derive(Clone, Debug)]
#[must_use = "nothing is taken before `.await`"]
pub struct Take {
    pub(crate) items: Items,
    pub(crate) limit: Option<Duration>,
}

impl Take {
    /// Fails with [`Error::TimedOut`] after `limit`.
    pub fn wait_at_most(mut self, limit: Duration) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Switches to at-least-once delivery: the item is locked and stays in the queue until it is
    /// marked done. See [`Item`].
    pub fn locked(self) -> TakeLocked {
        TakeLocked(self)
    }
}

impl IntoFuture for Take {
    type Output = Result<Bytes, Error>;
    type IntoFuture = Running<Bytes>;

    fn into_future(self) -> Self::IntoFuture {
        let deadline = Deadline::new(self.limit);
        Box::pin(async move { deadline.bound(self.items.take()).await })
    }
}

/// A pending at-least-once take. Awaiting it locks an item and returns it.
///
/// Cancel safe: the item stays on the queue.
///
/// # Errors
///
/// [`Error::OtherRecipe`], [`Error::TimedOut`]; client errors.
#[derive(Clone, Debug)]
#[must_use = "nothing is taken before `.await`"]
pub struct TakeLocked(Take);

impl TakeLocked {
    /// Fails with [`Error::TimedOut`] after `limit`.
    pub fn wait_at_most(mut self, limit: Duration) -> Self {
        self.0.limit = Some(limit);
        self
    }
}

impl IntoFuture for TakeLocked {
    type Output = Result<Item, Error>;
    type IntoFuture = Running<Item>;

    fn into_future(self) -> Self::IntoFuture {
        let deadline = Deadline::new(self.0.limit);
        Box::pin(async move { deadline.bound(self.0.items.lock()).await })
    }
}
