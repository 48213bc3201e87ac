//! A barrier: a znode that keeps others waiting for as long as it is there.
//!
//! As Curator's `DistributedBarrier` and kazoo's `Barrier`, with which it works together.

use std::time::Duration;

use quorate_client::{AclEntry, Client, Outcome, Reason};

use crate::Error;
use crate::shared::directory::{Kind, refuse_others};
use crate::shared::waiting::{self, Deadline};

/// A barrier: a znode that blocks waiters for as long as it exists.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Barrier, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let maintenance = Barrier::new(client, "/barriers/maintenance");
/// maintenance.set().await?;
/// // In another process: blocks until `remove` is called.
/// maintenance.wait().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Limitations
///
/// - Any client with permission can set or remove the barrier, and it outlives the client that set
///   it.
/// - If the barrier is removed and set again before a waiter re-reads it, that waiter keeps
///   waiting.
/// - A waiter reads from its own server, which may lag, so it may not see a barrier that was just
///   set. Call [`Client::sync`] first if that matters.
#[doc(alias("DistributedBarrier"))]
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
}

impl Barrier {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            acl: vec![AclEntry::open()],
        }
    }

    /// Sets the ACL used if this handle creates the znode. Default: open.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Sets the barrier. Succeeds if it is already set.
    ///
    /// Cancel safe: if the future is dropped early, the barrier may still be set.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn set(&self) -> Result<(), Error> {
        let mark = serde_json::json!({ "recipe": Kind::Barrier }).to_string();
        loop {
            let create = self.client.create(&self.path, &mark).acl(&self.acl[..]);
            match create.idempotent().await {
                Ok(_) => return Ok(()),
                Err(error) if error.is(Reason::NodeExists) => {
                    match self.client.get(&self.path).await {
                        Ok((data, _)) => return refuse_others(&self.path, &data, Kind::Barrier),
                        // Removed just now.
                        Err(error) if error.is(Reason::NoNode) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Err(error) if error.is(Reason::NoNode) => match self.path.rsplit_once('/') {
                    Some((parent, _)) if !parent.is_empty() => {
                        self.client.ensure_path(parent).await?;
                    }
                    // The root of a chroot.
                    _ => return Err(error.into()),
                },
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Removes the barrier. Returns `false` if it was not set.
    ///
    /// Cancel safe: if the future is dropped early, the barrier may still be removed.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; [`Reason::NotEmpty`]; client errors.
    pub async fn remove(&self) -> Result<bool, Error> {
        loop {
            let stat = match self.client.get(&self.path).await {
                Ok((data, stat)) => {
                    refuse_others(&self.path, &data, Kind::Barrier)?;
                    stat
                }
                Err(error) if error.is(Reason::NoNode) => return Ok(false),
                Err(error) => return Err(error.into()),
            };
            match self.client.delete(&self.path).await {
                Ok(()) => return Ok(true),
                Err(error) if error.is(Reason::NoNode) => return Ok(false),
                Err(error) if error.outcome() == Outcome::Unknown && !error.needs_new_session() => {
                    let is_gone = waiting::is_gone(&self.client, &self.path, stat.czxid).await;
                    // The first error says what is not known.
                    if is_gone.map_err(|_| error.clone())? {
                        return Ok(true);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns true if the barrier is set.
    ///
    /// # Errors
    ///
    /// Client errors.
    pub async fn is_set(&self) -> Result<bool, Error> {
        Ok(self.client.exists(&self.path).await?.is_some())
    }

    /// Waits until the barrier is not set. The wait survives connection loss.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// Client errors, once the session has ended.
    pub async fn wait(&self) -> Result<(), Error> {
        loop {
            let read =
                waiting::read(&self.client, || self.client.exists(&self.path).watch()).await?;
            let (Some(_), watcher) = read else {
                return Ok(());
            };
            // Whatever has happened: it is read again. After an expiry, in the next session.
            watcher.changed().await.ok();
        }
    }

    /// Like [`Barrier::wait`], with a timeout.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`], or the errors of [`Barrier::wait`].
    pub async fn wait_at_most(&self, limit: Duration) -> Result<(), Error> {
        Deadline::new(Some(limit)).bound(self.wait()).await
    }
}
