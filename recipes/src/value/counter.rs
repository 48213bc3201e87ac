//! A counter, as kazoo's `Counter` and Curator's `SharedCount` keep theirs.

use quorate_client::{AclEntry, Client};

use crate::Error;
use crate::value::integer::{Integer, Layout};

/// The format of a [`Counter`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CounterFormat {
    /// Decimal text, compatible with kazoo's `Counter` and readable from a shell. The default.
    #[default]
    Text,
    /// A 32-bit big-endian signed integer, compatible with Curator's `SharedCount` and with kazoo's
    /// `Counter` when `support_curator` is set.
    SharedCount,
}

/// A shared counter whose updates are applied exactly once.
///
/// It has the same guarantees on connection loss as [`SharedValue`](crate::SharedValue). A missing
/// or empty znode counts as 0.
///
/// Cheap to clone. Writes through a handle and its clones are serialized.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Counter, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let visits = Counter::new(client, "/counters/visits");
/// println!("you are number {}", visits.add(1).await?);
/// # Ok(())
/// # }
/// ```
#[doc(alias("SharedCount"))]
#[derive(Clone, Debug)]
pub struct Counter {
    integer: Integer,
}

impl Counter {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let integer = Integer::new(client, path, Layout::Text);
        Self { integer }
    }

    /// Sets the storage format. Every client must use the same one.
    #[must_use]
    pub fn format(mut self, format: CounterFormat) -> Self {
        self.integer.layout = match format {
            CounterFormat::Text => Layout::Text,
            CounterFormat::SharedCount => Layout::Bytes4,
        };
        self
    }

    /// Sets the ACL used if this handle creates the znode. Default: open. Writers also need CREATE
    /// permission on the znode.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.integer.cell.set_acl(acl.into());
        self
    }

    /// Sets how many times a change is attempted under contention. Default: 64.
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.integer.cell.set_attempts(attempts);
        self
    }

    /// The current value.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`] if the data is not in the configured format; client errors.
    pub async fn get(&self) -> Result<i64, Error> {
        Ok(self.integer.get().await?.unwrap_or(0))
    }

    /// Sets the value unconditionally.
    ///
    /// Cancel safe: if the future is dropped early, the write may still be applied.
    ///
    /// # Errors
    ///
    /// [`Error::Unwritable`] if the value is out of the format's range; client errors.
    pub async fn set(&self, value: i64) -> Result<(), Error> {
        self.integer.set(value).await
    }

    /// Adds `change` atomically and returns the new value.
    ///
    /// Cancel safe in the same way as [`Counter::set`].
    ///
    /// # Errors
    ///
    /// [`Error::Overflow`], [`Error::Foreign`], [`Error::Contended`]; client errors.
    pub async fn add(&self, change: i64) -> Result<i64, Error> {
        self.integer.add(change).await
    }

    /// Subtracts `change` atomically and returns the new value.
    ///
    /// Cancel safe in the same way as [`Counter::set`].
    ///
    /// # Errors
    ///
    /// Same as [`Counter::add`].
    pub async fn subtract(&self, change: i64) -> Result<i64, Error> {
        self.integer.subtract(change).await
    }
}
