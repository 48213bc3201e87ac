//! Public methods that several recipes have in common.
//!
//! They are inherent methods, so that callers need not import a trait. Each macro is called inside an `impl` block.

/// `lock_delay`, for a recipe with `self.options`.
macro_rules! lock_delay {
    () => {
        /// Sets how long a new holder or leader waits if the previous one was lost without a release, so that its in-flight
        /// requests can drain. Default: zero. A lost reader of a read/write lock causes no delay.
        #[must_use]
        pub fn lock_delay(mut self, delay: std::time::Duration) -> Self {
            self.options.lock_delay = delay;
            self
        }
    };
}

/// The settings of a lock's znodes, for a recipe with `self.options` and `lock_delay`.
macro_rules! znode_options {
    () => {
        /// Restricts the libraries that can share this lock, by its znode names. Default:
        /// [`Naming::Universal`](crate::Naming::Universal).
        #[must_use]
        pub fn naming(mut self, naming: $crate::Naming) -> Self {
            self.options.naming = naming;
            self
        }

        /// Lets the servers delete the lock's znode when it is idle, for paths that are used only briefly, such as one for each
        /// order. Fencing tokens keep increasing. Default: the znode stays.
        ///
        /// A missing znode is then created as a container, as Curator does. An existing znode is not affected. Do not use this
        /// if any contender has a [lock delay](Self::lock_delay), if the znode's ACL is changed afterwards, or if kazoo shares
        /// the lock: a kazoo `Lock` creates the znode only once.
        #[must_use]
        pub fn delete_when_idle(mut self) -> Self {
            self.options.line.lifetime = $crate::shared::directory::Lifetime::Container;
            self
        }
    };
}

/// `run` and `run_blocking`, for a recipe whose `acquire` returns an [`Acquire`](crate::Acquire).
macro_rules! run_methods {
    () => {
        /// Acquires the lock or permit, runs `work` and releases it. Prefer this to holding a guard,
        /// because the work is dropped if the lock is lost. See [`Guard::run`](crate::Guard::run).
        ///
        /// # Errors
        ///
        /// The errors of [`acquire`](Self::acquire) and of [`Guard::run`](crate::Guard::run).
        pub async fn run<F, W, T>(&self, work: F) -> Result<T, $crate::Error>
        where
            F: FnOnce($crate::Lease) -> W,
            W: Future<Output = T>,
        {
            self.acquire().run(work).await
        }

        /// Acquires the lock or permit, runs `work` on this thread and releases it, for programs without `async`.
        ///
        /// The session runs on other threads: those of a `quorate_client::blocking::Client`, or of any multi-threaded runtime.
        /// Blocking work cannot be dropped, so it must check [`Lease::is_stopping`](crate::Lease::is_stopping), or a loss
        /// [ends the process](crate::Overrun). It may use the blocking client, and if it closes that client, the session ends after
        /// the work.
        ///
        /// # Errors
        ///
        /// Same as [`run`](Self::run). Inside the work of another lock, it fails with [`Error::Lost`](crate::Error::Lost) if
        /// that lock is lost before `work` starts.
        ///
        /// # Panics
        ///
        /// Panics if called from asynchronous code.
        pub fn run_blocking<T>(
            &self,
            work: impl FnOnce($crate::Lease) -> T,
        ) -> Result<T, $crate::Error> {
            self.acquire().run_blocking(work)
        }
    };
}

/// The limits on waiting, for a pending request with `self.wait_limit`.
macro_rules! wait_limits {
    () => {
        /// Waits at most `limit` for other holders, and then fails with [`Error::HeldByAnother`](crate::Error::HeldByAnother). If
        /// the ensemble does not respond, it fails with [`Error::Unavailable`](crate::Error::Unavailable) after `limit`, but after
        /// no less than a session timeout, so that one failed server does not refuse a free lock.
        ///
        /// With a zero `limit`, it tries once and fails with [`Error::WouldBlock`](crate::Error::WouldBlock), but waits out a lock
        /// delay. With any other, it fails with [`Error::LockDelay`](crate::Error::LockDelay) if the delay outlasts the limit.
        pub fn wait_for_holder(mut self, limit: std::time::Duration) -> Self {
            self.wait_limit = $crate::lock::wait_queue::wait_limit::WaitLimit::ForHolder(limit);
            self
        }

        /// Fails immediately instead of waiting if another client holds or is queued for a requested lock, or
        /// if there is no connection. Prefer [`wait_for_holder`](Self::wait_for_holder), which survives a server's restart.
        pub fn try_now(mut self) -> Self {
            self.wait_limit = $crate::lock::wait_queue::wait_limit::WaitLimit::DoNotWait;
            self
        }

        /// Waits at most `limit` for other holders and for a connection. Completing an attempt on a free lock, or reading the
        /// holder for the error, may take another second for each lock. Prefer [`wait_for_holder`](Self::wait_for_holder).
        pub fn wait_at_most(mut self, limit: std::time::Duration) -> Self {
            self.wait_limit = $crate::lock::wait_queue::wait_limit::WaitLimit::AtMost(limit);
            self
        }
    };
}

/// The methods that a guard passes on to `self.lease`.
macro_rules! lease_methods {
    () => {
        /// Returns true if every lock of this guard is held, as far as this process can tell. See
        /// [`Lease::is_held`](crate::Lease::is_held).
        pub fn is_held(&self) -> bool {
            self.lease.is_held()
        }

        /// Waits for the stop signal of any lock of this guard, and returns its reason. Cancel safe.
        pub async fn stopping(&self) -> $crate::StopReason {
            self.lease.stopping().await
        }

        /// Waits until any lock of this guard is no longer held, and returns the reason.
        /// [`StopReason::is_loss`](crate::StopReason::is_loss) distinguishes a loss from a release.
        ///
        /// Cancel safe.
        pub async fn lost(&self) -> $crate::StopReason {
            self.lease.lost().await
        }

        /// Starts a transaction that is applied only while every lock of this guard is held. See
        /// [`Lease::transaction`](crate::Lease::transaction).
        pub fn transaction(&self) -> quorate_client::Transaction {
            self.lease.transaction()
        }
    };
}

pub(crate) use {lease_methods, lock_delay, run_methods, wait_limits, znode_options};
