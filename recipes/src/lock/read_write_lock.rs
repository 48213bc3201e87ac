//! A read/write lock.

use quorate_client::Client;

use crate::Error;
use crate::lock::acquire::Acquire;
use crate::lock::layout::naming::Role;
use crate::lock::methods::{lock_delay, znode_options};
use crate::lock::options::{Options, options};
use crate::lock::wait_queue::view::{Contender, Holder};
use crate::shared::directory::Kind;

/// A fair read/write lock, held by any number of readers or by one writer. Cheap to clone.
///
/// Requests are granted in arrival order, so neither side starves: a reader waits for the nearest
/// writer ahead of it, and a writer for the contender immediately ahead. The lock is not re-entrant
/// and cannot be upgraded or downgraded: a holder that requests the other mode deadlocks.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, ReadWriteLock};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lock = ReadWriteLock::new(&client, "/locks/catalog");
/// lock.read().run(|_| async { /* look something up */ }).await?;
/// lock.write().run(|lease| publish(lease.token().get())).await?;
/// # Ok(())
/// # }
/// # async fn publish(_: u64) {}
/// ```
///
/// Each holder has the guarantees of [`Mutex`](crate::Mutex) for its work, session and token. Every
/// reader has its own fencing token, and tokens increase across readers and writers. Readers do not
/// wait for each other's znode writes when acquiring the lock.
///
/// By default, the lock can be shared with the read/write locks of both Curator and kazoo.
/// [`Naming::Curator`](crate::Naming::Curator) uses `__READ__` and `__WRIT__`, like Curator's
/// `InterProcessReadWriteLock`. [`Naming::Kazoo`](crate::Naming::Kazoo) uses `__rlock__` and `__lock__`, like kazoo's
/// `ReadLock` and `WriteLock`. [`Naming::JavaRecipe`](crate::Naming::JavaRecipe) does not support readers.
#[doc(alias(
    "InterProcessReadWriteLock",
    "InterProcessReadWriteMutex",
    "ReadLock",
    "WriteLock"
))]
#[derive(Clone, Debug)]
pub struct ReadWriteLock {
    options: Options,
}

impl ReadWriteLock {
    /// Creates a handle for the lock at `path`, which need not exist. No request is sent.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            options: Options::new(client, path, Kind::ReadWriteLock),
        }
    }
}

options!(ReadWriteLock);

impl ReadWriteLock {
    znode_options!();

    lock_delay!();

    /// Requests shared (read) access. Awaiting the request returns a [`Guard`](crate::Guard).
    ///
    /// [`Acquire::try_now`] also fails if a writer is merely queued, so that readers cannot starve
    /// it.
    pub fn read(&self) -> Acquire {
        Acquire::new(&self.options, Role::Shared)
    }

    /// Requests exclusive (write) access. Awaiting the request returns a [`Guard`](crate::Guard).
    pub fn write(&self) -> Acquire {
        Acquire::new(&self.options, Role::Exclusive)
    }

    /// Lists the holders and waiters in queue order.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        self.options.line.view().await
    }

    /// Lists the current holders: one writer, or the readers in arrival order.
    ///
    /// # Errors
    ///
    /// Same as [`ReadWriteLock::contenders`].
    pub async fn holders(&self) -> Result<Vec<Holder>, Error> {
        let line = &self.options.line;
        let readers = line.readers_in_front().await?;
        if readers.is_empty() {
            return Ok(line.holder().await?.into_iter().collect());
        }
        line.shared_holders(readers).await
    }

    /// Asks every holder to release the lock ([`StopReason::Revoked`](crate::StopReason::Revoked)).
    /// Returns `false` if there is no holder.
    ///
    /// # Errors
    ///
    /// Same as [`ReadWriteLock::contenders`]; client errors.
    pub async fn revoke(&self, reason: &str) -> Result<bool, Error> {
        let line = &self.options.line;
        let readers = line.readers_in_front().await?;
        if readers.is_empty() {
            return line.revoke(reason).await;
        }
        line.revoke_all(readers, reason).await?;
        Ok(true)
    }
}
