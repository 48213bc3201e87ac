//! A number of 64 bits, as Curator's `DistributedAtomicLong` keeps it.

use quorate_client::{AclEntry, Client};

use crate::Error;
use crate::value::cas::Base;
use crate::value::integer::{Integer, Layout};

/// A shared 64-bit integer whose updates are applied exactly once.
///
/// The value is stored as 8 big-endian bytes, compatible with Curator's `DistributedAtomicLong`. On
/// overflow, Curator wraps around, whereas this type returns an error.
///
/// # Exactly once
///
/// Each update is a transaction that compares and sets the value and also writes a marker, an
/// ephemeral child owned by this handle. If the response is lost, the marker shows whether the
/// update was applied, regardless of later writes, so the update is neither skipped nor repeated.
///
/// The marker is deleted when the session ends. If that happens first, an unchanged version still
/// shows that the update was not applied; if the version has changed, the error's
/// [`Error::outcome`] is unknown. The outcome is also unknown if the caller drops the future of an
/// in-flight update.
///
/// Cheap to clone. Writes through a handle and its clones are serialized.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, Number};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let balance = Number::new(client, "/accounts/17");
/// balance.initialize(1_000).await?;
/// balance.subtract(250).await?;
/// assert!(balance.compare_and_set(750, 0).await?);
/// # Ok(())
/// # }
/// ```
#[doc(alias("DistributedAtomicLong"))]
#[derive(Clone, Debug)]
pub struct Number {
    integer: Integer,
}

impl Number {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let integer = Integer::new(client, path, Layout::Bytes8);
        Self { integer }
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

    /// Reads the value, or `None` if the znode does not exist.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`] if the data is not 8 bytes long; client errors.
    pub async fn get(&self) -> Result<Option<i64>, Error> {
        self.integer.get().await
    }

    /// Creates the znode with `value`. Returns `false` if it already exists.
    ///
    /// Cancel safe: if the future is dropped early, the write may still be applied.
    ///
    /// # Errors
    ///
    /// Client errors.
    pub async fn initialize(&self, value: i64) -> Result<bool, Error> {
        let data = self.integer.encode(value)?;
        let written = self.integer.cell.write(Base::Absent, &data).await?;
        Ok(written.is_some())
    }

    /// Sets the value unconditionally.
    ///
    /// Cancel safe in the same way as [`Number::initialize`].
    ///
    /// # Errors
    ///
    /// Client errors.
    pub async fn set(&self, value: i64) -> Result<(), Error> {
        self.integer.set(value).await
    }

    /// Sets the value to `new` if it equals `expected`, and returns whether it did. A missing znode
    /// counts as 0.
    ///
    /// Cancel safe in the same way as [`Number::initialize`].
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`], [`Error::Contended`]; client errors.
    pub async fn compare_and_set(&self, expected: i64, new: i64) -> Result<bool, Error> {
        let integer = &self.integer;
        let updated = integer.cell.update(|data| {
            let value = data.map_or(Ok(0), |data| integer.decode(data))?;
            let data = (value == expected)
                .then(|| integer.encode(new))
                .transpose()?;
            Ok((data, value == expected))
        });
        Ok(updated.await?.answer)
    }

    /// Adds `change` atomically and returns the new value. A missing znode counts as 0.
    ///
    /// Cancel safe in the same way as [`Number::initialize`].
    ///
    /// # Errors
    ///
    /// [`Error::Overflow`], [`Error::Foreign`], [`Error::Contended`]; client errors.
    pub async fn add(&self, change: i64) -> Result<i64, Error> {
        self.integer.add(change).await
    }

    /// Subtracts `change` atomically and returns the new value.
    ///
    /// Cancel safe in the same way as [`Number::initialize`].
    ///
    /// # Errors
    ///
    /// Same as [`Number::add`].
    pub async fn subtract(&self, change: i64) -> Result<i64, Error> {
        self.integer.subtract(change).await
    }

    /// Adds 1. See [`Number::add`].
    ///
    /// # Errors
    ///
    /// Same as [`Number::add`].
    pub async fn increment(&self) -> Result<i64, Error> {
        self.add(1).await
    }

    /// Subtracts 1. See [`Number::add`].
    ///
    /// # Errors
    ///
    /// Same as [`Number::add`].
    pub async fn decrement(&self) -> Result<i64, Error> {
        self.subtract(1).await
    }
}
