//! A queue whose items have a time before which they cannot be taken.
//!
//! Items are the children `at-`, 16 hexadecimal digits of milliseconds since 1970, a hyphen and a
//! number.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_client::{AclEntry, Client};

use crate::Error;
use crate::queue::fifo_queue::{Take, options};
use crate::queue::item_name::Style;
use crate::queue::items::{Item, Items, Taken, millis};
use crate::shared::directory::Kind;

/// A queue whose items become available at a due time. The earliest is delivered first; items due
/// in the same millisecond are FIFO.
///
/// The guarantees are those of [`Queue`](crate::Queue).
///
/// # Clocks
///
/// Due times are wall-clock times. [`DelayQueue::put_in`] uses the producer's clock, and the
/// consumer's clock decides whether an item is due, so clock skew makes items early or late. A
/// waiting consumer notices a clock adjustment only when a new item arrives or its current timer
/// fires.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::Client;
/// # use quorate_recipes::{DelayQueue, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let reminders = DelayQueue::new(client, "/reminders");
/// reminders.put_in(Duration::from_secs(3600), "renew the certificate").await?;
/// let due = reminders.take().await?; // an hour later
/// # Ok(())
/// # }
/// ```
#[doc(alias("DistributedDelayQueue"))]
#[derive(Clone, Debug)]
pub struct DelayQueue {
    items: Items,
}

impl DelayQueue {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let items = Items::new(client, path, Kind::DelayQueue, Style::Time);
        Self { items }
    }
}

options!(DelayQueue);

impl DelayQueue {
    /// Replaces the wall clock. Default: the client's clock.
    #[must_use]
    pub fn clock(mut self, now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        self.items.clock = Arc::new(now);
        self
    }

    /// Enqueues an item that is due at `due`, with millisecond precision. Waits for capacity if the
    /// queue is bounded.
    ///
    /// Cancel safe: if the future is dropped early, the item may still be enqueued.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::Contended`]; client errors.
    pub async fn put_at(&self, due: SystemTime, item: impl Into<Bytes>) -> Result<(), Error> {
        let items = &[item.into()];
        self.items.put_when_there_is_room(millis(due), items).await
    }

    /// Enqueues an item that is due after `delay`, by this machine's clock.
    ///
    /// Cancel safe in the same way as [`DelayQueue::put_at`].
    ///
    /// # Errors
    ///
    /// Same as [`DelayQueue::put_at`], plus [`Error::InvalidArgument`] if the due time overflows.
    pub async fn put_in(&self, delay: Duration, item: impl Into<Bytes>) -> Result<(), Error> {
        let due = (self.items.clock)()
            .checked_add(delay)
            .ok_or_else(|| Error::InvalidArgument(format!("the delay {delay:?} is too large")))?;
        self.put_at(due, item).await
    }
}
