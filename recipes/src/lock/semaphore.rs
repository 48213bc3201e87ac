//! A semaphore: a limited number of permits. [`permits`](crate::lock::wait_queue::permits) describes its znodes.

use quorate_client::Client;

use crate::Error;
use crate::lock::acquire::Acquire;
use crate::lock::layout::naming::Role;
use crate::lock::methods::run_methods;
use crate::lock::options::{Options, options};
use crate::lock::wait_queue::permits::{Permits, check_limit};
use crate::lock::wait_queue::view::{Contender, Holder};
use crate::shared::directory::Kind;

/// A distributed semaphore: at most `limit` clients hold a permit at a time. Cheap to clone.
///
/// Permits are granted in arrival order, except that simultaneous arrivals may be reordered and a
/// waiter may overtake when several ahead of it give up.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, Semaphore};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let downloads = Semaphore::new(&client, "/limits/downloads", 5);
/// downloads.run(|_| download()).await?;
/// # Ok(())
/// # }
/// # async fn download() {}
/// ```
///
/// Each holder has the guarantees of [`Mutex`](crate::Mutex) for its work, session and token.
/// Permits are shared with Curator's `InterProcessSemaphoreV2`, which does not read the stored
/// limit and must be configured with the same one.
#[doc(alias("InterProcessSemaphoreV2", "InterProcessSemaphoreMutex"))]
#[derive(Clone, Debug)]
pub struct Semaphore {
    options: Options,
    permits: Permits,
}

impl Semaphore {
    /// Creates a handle for a semaphore with `limit` permits at `path`, which need not exist. Every
    /// client must pass the same limit, until [`Semaphore::set_limit`] overrides it. No request is sent.
    pub fn new(client: &Client, path: &str, limit: u32) -> Self {
        Self {
            options: Options::new(client, path, Kind::Semaphore),
            permits: Permits::new(client, path, limit),
        }
    }
}

options!(Semaphore);

impl Semaphore {
    /// Requests a permit. Awaiting the request returns a [`Guard`](crate::Guard).
    ///
    /// Fails with the errors of [`Acquire`], or with [`Error::LimitMismatch`] if other clients use
    /// a different limit.
    pub fn acquire(&self) -> Acquire {
        let mut acquire = Acquire::new(&self.options, Role::Permit);
        acquire.permits = Some(self.permits.with_acl_of(&self.options.line));
        acquire
    }

    run_methods!();

    /// Lists the permit holders and then the waiters, in queue order.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn contenders(&self) -> Result<Vec<Contender>, Error> {
        let mut contenders = self.permits.leases.view().await?;
        contenders.truncate(
            self.permits
                .granted(self.permits.stored().await?.as_ref())
                .await?
                .len(),
        );
        contenders.extend(self.permits.locks.view().await?);
        Ok(contenders)
    }

    /// Lists the permit holders.
    ///
    /// # Errors
    ///
    /// Same as [`Semaphore::contenders`].
    pub async fn holders(&self) -> Result<Vec<Holder>, Error> {
        let held = self
            .permits
            .granted(self.permits.stored().await?.as_ref())
            .await?;
        self.permits.leases.shared_holders(held).await
    }

    /// Changes the number of permits for all clients, while the semaphore is in use.
    ///
    /// A higher limit admits waiters immediately. With a lower one, current holders keep their permits, and no permit is
    /// granted until fewer than `limit` are held.
    ///
    /// From then on, clients follow the stored limit and ignore the one that they passed to [`Semaphore::new`]. Curator
    /// and release 0.2.0 of this crate do not: the first keeps its own limit, and the second does so while it is already
    /// waiting, and otherwise fails with [`Error::LimitMismatch`].
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if `limit` is zero; [`Error::OtherRecipe`], [`Error::Foreign`], [`Error::Contended`];
    /// client errors.
    pub async fn set_limit(&self, limit: u32) -> Result<(), Error> {
        check_limit(limit)?;
        self.permits.set_limit(&self.options.line, limit).await
    }

    /// Asks one holder to release its permit ([`StopReason::Revoked`](crate::StopReason::Revoked)).
    /// `node` is a [`Holder::node`] from [`Semaphore::holders`]. Returns `false` if there is no
    /// such holder.
    ///
    /// # Errors
    ///
    /// Same as [`Semaphore::contenders`]; client errors.
    pub async fn revoke(&self, node: &str, reason: &str) -> Result<bool, Error> {
        let mut asked = self
            .permits
            .granted(self.permits.stored().await?.as_ref())
            .await?;
        asked.retain(|holder| holder.name == node);
        if asked.is_empty() {
            return Ok(false);
        }
        self.permits.leases.revoke_all(asked, reason).await
    }
}
