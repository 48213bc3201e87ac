//! An exclusive lock.

use quorate_client::Client;

use crate::Error;
use crate::lock::acquire::Acquire;
use crate::lock::layout::naming::Role;
use crate::lock::methods::{lock_delay, run_methods, znode_options};
use crate::lock::options::{Options, options};
use crate::lock::wait_queue::view::{Contender, Holder};
use crate::shared::directory::Kind;

/// A fair, exclusive distributed lock, granted in FIFO order. Cheap to clone.
///
/// If more than eight tasks of one client wait, other clients can overtake the later ones.
///
/// The lock is not re-entrant: a holder that acquires it again deadlocks, except that `run_blocking` fails.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, Mutex};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lock = Mutex::new(&client, "/locks/nightly-report").identity("pod-7");
/// lock.run(|lease| async move {
///     // Dropped before the session can expire. The token protects against late writes.
///     write_report(lease.token().get()).await;
/// })
/// .await?;
/// # Ok(())
/// # }
/// # async fn write_report(_: u64) {}
/// ```
///
/// If the work can fail, its `Result` is nested inside the lock's:
///
/// ```no_run
/// # use quorate_recipes::Mutex;
/// # async fn example(lock: Mutex) -> Result<(), Box<dyn std::error::Error>> {
/// let rows = lock
///     .run(async |lease| {
///         let report = read_report().await?;
///         publish(&report, lease.token().get()).await?;
///         Ok::<_, std::io::Error>(report.len())
///     })
///     .await??; // the lock's error, then the work's
/// # println!("{rows}");
/// # Ok(())
/// # }
/// # async fn read_report() -> Result<Vec<String>, std::io::Error> { Ok(Vec::new()) }
/// # async fn publish(_: &[String], _: u64) -> Result<(), std::io::Error> { Ok(()) }
/// ```
///
/// # Guarantees
///
/// - Work in [`Mutex::run`] is signalled to stop when the session has been unconfirmed for two
///   thirds of its timeout, and dropped one twelfth of the timeout before the session can expire
///   ([`Timing`]). It is never polled after that, even following a process or machine pause.
/// - The next holder acquires the lock after the work and its [`Lease::spawn`] and
///   [`Lease::spawn_blocking`] tasks have ended or, if this process is dead or partitioned, after its
///   session has expired. [`Overrun`](crate::Overrun) covers work that is still running then.
/// - Fencing tokens increase with every grant. The server rejects a [`Lease::transaction`] once
///   another client holds the lock.
///
/// A request that was in flight when the lock was lost can still arrive later. Use the fencing
/// token to reject it.
///
/// [`Timing`]: crate::Timing
/// [`Lease::spawn`]: crate::Lease::spawn
/// [`Lease::spawn_blocking`]: crate::Lease::spawn_blocking
/// [`Lease::transaction`]: crate::Lease::transaction
#[doc(alias("InterProcessMutex", "Lock", "WriteLock"))]
#[derive(Clone, Debug)]
pub struct Mutex {
    options: Options,
}

impl Mutex {
    /// Creates a handle for the lock at `path`, which need not exist. No request is sent.
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            options: Options::new(client, path, Kind::Lock),
        }
    }
}

options!(Mutex);

impl Mutex {
    znode_options!();

    lock_delay!();

    pub(crate) fn path(&self) -> &str {
        &self.options.line.path
    }

    pub(crate) fn client(&self) -> &Client {
        self.options.client()
    }

    /// Requests the lock. Awaiting the request returns a [`Guard`](crate::Guard), or fails with the errors of [`Acquire`].
    pub fn acquire(&self) -> Acquire {
        Acquire::new(&self.options, Role::Exclusive)
    }

    run_methods!();

    /// Lists the holders and waiters in queue order.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    #[doc(alias = "getParticipantNodes")]
    pub async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        self.options.line.view().await
    }

    /// Reads the current holder, if any.
    ///
    /// # Errors
    ///
    /// Same as [`Mutex::contenders`].
    pub async fn holder(&self) -> Result<Option<Holder>, Error> {
        self.options.line.holder().await
    }

    /// Asks the holder to release the lock ([`StopReason::Revoked`](crate::StopReason::Revoked)).
    /// Returns `false` if there is no holder.
    ///
    /// A Curator holder complies only if it was made revocable.
    ///
    /// # Errors
    ///
    /// [`Error::NotRevocable`] if the holder uses any other library; the errors of [`Mutex::contenders`].
    #[doc(alias = "attemptRevoke")]
    pub async fn revoke(&self, reason: &str) -> Result<bool, Error> {
        self.options.line.revoke(reason).await
    }
}
