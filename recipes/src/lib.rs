//! Distributed locks, leader election, membership, shared state and queues for Quorate and Apache
//! ZooKeeper 3.6 or later.
//!
//! A [`Mutex`] or an [`Election`] has one method to learn, `run`. It acquires the lock, calls your work with a [`Lease`], and releases the lock.
//!
//! | The lease gives you | Purpose |
//! | --- | --- |
//! | [`token()`](Lease::token) | Your data store rejects the late writes of a former holder. |
//! | [`stopping().await`](Lease::stopping), [`is_stopping()`](Lease::is_stopping) | The stop signal: finish the current step and return. |
//! | [`spawn(future)`](Lease::spawn) | Starts a task that the lock covers. |
//! | [`spawn_blocking(closure)`](Lease::spawn_blocking) | Runs blocking code that the lock covers. |
//!
//! # Installation
//!
//! Create a crate next to a clone of the repository (`--git` also accepts the URL you cloned from):
//!
//! ```sh
//! cargo add tokio --features macros,rt-multi-thread,signal,time
//! cargo add quorate-client quorate-recipes --git "file://$(realpath ../quorate)"
//! ```
//!
//! # A request handler
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_client::Client;
//! use quorate_recipes::{Error, Mutex};
//!
//! async fn handle_order(client: &Client, order: u64) -> Result<(), Error> {
//!     let lock = Mutex::new(client, &format!("/orders/{order}")).delete_when_idle();
//!     let request = lock.acquire().wait_for_holder(Duration::from_secs(5));
//!     request.run(async |lease| {
//!         let token = lease.token().get();
//!         let receipt = lease.spawn(async move { println!("mailing the receipt for order {order}") });
//!         charge(order, token).await;
//!         receipt.await.expect("the receipt task panicked");
//!     }).await
//! }
//!
//! async fn charge(order: u64, token: u64) {
//!     println!("charging order {order} with token {token}");
//! }
//! ```
//!
//! If the caller hangs up and the handler is dropped, the work is dropped with it and the lock is released. `delete_when_idle` keeps one znode per
//! order from accumulating.
//!
//! Spawned tasks get the stop signal when the closure returns, and `run` waits for them. Await a task that must not stop early, and make an endless
//! one obey the signal, or it keeps the lock.
//!
//! # A leader loop with shutdown
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_client::Client;
//! use quorate_recipes::{CancellationToken, Election};
//! use tokio::signal::unix::{SignalKind, signal};
//!
//! async fn lead(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//!     let (shutdown, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
//!     let on_sigterm = shutdown.clone();
//!     tokio::spawn(async move {
//!         terminate.recv().await;
//!         on_sigterm.cancel();
//!     });
//!     let election = Election::new(&client, "/election/billing").identity("pod-7").shutdown(shutdown);
//!     let led = election.run(|term| async move {
//!         loop {
//!             tokio::select! {
//!                 _ = term.stopping() => return Ok::<_, std::io::Error>(()),
//!                 () = tokio::time::sleep(Duration::from_secs(1)) => bill_one(term.token().get()).await?,
//!             }
//!         }
//!     });
//!     let led = led.await;
//!     client.close().await;
//!     led?;
//!     Ok(())
//! }
//!
//! async fn bill_one(token: u64) -> Result<(), std::io::Error> {
//!     println!("billing with token {token}");
//!     Ok(())
//! }
//! ```
//!
//! `run` calls the closure once per term, so the closure must clone what it captures: `|term| { let db = db.clone(); async move { .. } }`. A term has
//! every method of a lease. After a stop signal, the next candidate leads as soon as the work has returned, and `run` campaigns again unless it was
//! shut down. Work that returns without a stop signal ends the election, with `Ok` or with an error. So handle transient errors inside the loop, and
//! use `election.health().is_live()` as the liveness probe.
//!
//! # A blocking job
//!
//! ```no_run
//! use quorate_client::Client;
//! use quorate_recipes::Mutex;
//!
//! /// Returns how many of the 64 shards were compacted.
//! async fn compact(client: &Client) -> Result<usize, Box<dyn std::error::Error>> {
//!     let lock = Mutex::new(client, "/locks/compaction");
//!     let compacted = lock.run(async |lease| {
//!         let held = lease.clone();
//!         let job = move || (0..64).take_while(|_| !held.is_stopping()).map(compact_shard).count();
//!         lease.spawn_blocking(job).await
//!     });
//!     Ok(compacted.await??.unwrap_or(0))
//! }
//!
//! fn compact_shard(shard: u32) {
//!     println!("compacting shard {shard}");
//! }
//! ```
//!
//! A thread cannot be dropped, so it checks the stop signal between its steps. The lock stays taken until the thread has returned, even if `run` is
//! dropped. The lease cannot see `tokio::spawn` or `tokio::task::spawn_blocking`: use its own methods instead.
//!
//! # The contract
//!
//! 1. **Lease.** The lock is certain for one session timeout after the client sent the last request that the ensemble's leader is known to have received.
//! 2. **Stop signal.** The signal comes after two thirds of that time, on a revocation, step-down or shutdown, and when the lock is known to be lost.
//! 3. **Release.** The lock is released as soon as the work, its destructors, and the tasks and threads that it spawned through the lease have ended.
//! 4. **Overrun.** Async work is dropped before the session can expire, and a dropped future has ended. Work that is still running then ends the
//!    process, but never earlier than a quarter of the session timeout after its stop signal. If your store checks tokens, you can [opt out](Overrun).
//! 5. **Result.** `run` succeeds only if all of the work ran to its end while the lock was held. Work that returns early on the stop signal has ended,
//!    so its own result should say whether it finished. A task that panics before the closure returns reports that only through its handle.
//! 6. **Token.** The token increases with every grant.
//!
//! No lock can stop a paused process or recall a request that was already sent. A store that checks the [`FencingToken`] is safe from both,
//! and so is [`Lease::transaction`] for data in znodes.
//!
//! Use one client per process, and [close](quorate_client::Client::close) it before the process exits. To continue after a session has expired, build
//! it with [`OnExpiry::NewSession`](quorate_client::OnExpiry::NewSession).
//!
//! # All recipes
//!
//! | Task | Recipe |
//! | --- | --- |
//! | Mutual exclusion | [`Mutex`] |
//! | Run a scheduled job on one of several machines | [`PeriodicJob`] |
//! | Elect a leader, or observe who leads | [`Election`], [`Election::observe`] |
//! | Allow many readers or one writer | [`ReadWriteLock`] |
//! | Allow N concurrent holders | [`Semaphore`] |
//! | Enforce a rate limit across processes | [`RateLimiter`] |
//! | Hold several locks without deadlock | [`MultiLock`] |
//! | Track live members | [`Group`] |
//! | Assign shards to the members of a group | [`Partitioner`] |
//! | Recreate an ephemeral znode automatically | [`PersistentNode`] |
//! | Register and discover services | [`Registry`] |
//! | Share and watch a value | [`SharedValue`] |
//! | Keep an atomic counter | [`Counter`], [`Number`] |
//! | Generate unique ids | [`IdBlocks`] |
//! | Block processes until a barrier is removed | [`Barrier`] |
//! | Start and finish together | [`DoubleBarrier`] |
//! | Distribute work items | [`Queue`], [`PriorityQueue`], [`DelayQueue`] |
//! | Commit atomically across participants | [`TwoPhaseCommit`] |
//!
//! To cache a subtree in memory, use [`Client::tree`](quorate_client::Client::tree).
//!
//! `docs/recipes` in the repository is the reference: fencing, timing, the rules that all recipes share, and the mapping from
//! Curator, kazoo, etcd and Kubernetes leases. The crate's `examples` directory has complete programs.

#![warn(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod barrier;
mod error;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod job;
mod lock;
mod membership;
mod queue;
mod shared;
mod value;

pub use barrier::double_barrier::{DoubleBarrier, Inside};
pub use barrier::single_barrier::Barrier;
pub use barrier::two_phase_commit::{
    Ballot, Decision, Participant, Proposal, TwoPhaseCommit, Vote,
};
pub use error::Error;
pub use job::every::Every;
pub use job::periodic_job::PeriodicJob;
pub use job::rules::latest::{JobState, JobStatus, PeriodDone};
pub use job::run::JobRun;
pub use lock::acquire::Acquire;
pub use lock::election;
pub use lock::election::{Election, HealthState, Leadership, Term};
pub use lock::guard::handle::Guard;
pub use lock::layout::cause::Cause;
pub use lock::layout::naming::Naming;
pub use lock::layout::stop_reason::StopReason;
pub use lock::layout::token::FencingToken;
pub use lock::lease::api::HeldBy;
pub use lock::lease::handle::Lease;
pub use lock::metrics::Metrics;
#[cfg(feature = "metrics")]
pub use lock::metrics_emitter::MetricsEmitter;
pub use lock::multi_lock::{AcquireAll, MultiGuard, MultiLease, MultiLock};
pub use lock::mutex::Mutex;
pub use lock::read_write_lock::ReadWriteLock;
pub use lock::rules::policy::{OnSessionLoss, Overrun};
pub use lock::rules::timing::{Timing, TimingError};
pub use lock::semaphore::Semaphore;
pub use lock::wait_queue::killed::report_killed;
pub use lock::wait_queue::revocation::revoke_holder;
#[doc(hidden)]
pub use lock::wait_queue::revocation::{FILLER, delete_holder};
pub use lock::wait_queue::view::{Contender, Holder};
pub use membership::group::{Group, GroupChange, GroupChanges, Join, Member, Membership};
pub use membership::partitioner::{
    Assignment, Partition, Partitioner, PartitionerState, Partitions, View, balanced,
};
pub use membership::persistent_node::{Absent, KeptNode, NodeState, NodeStates, PersistentNode};
pub use membership::registry::{
    DownPolicy, Instance, Registration, Registry, RegistryChange, RegistryChanges, Selector,
    Service, Strategy,
};
pub use queue::delay_queue::DelayQueue;
pub use queue::fifo_queue::{Queue, Take, TakeLocked};
pub use queue::items::{Item, Taken};
pub use queue::priority_queue::PriorityQueue;
pub use shared::directory::Kind;
pub use tokio_util::sync::CancellationToken;
pub use value::cas::Version;
pub use value::counter::{Counter, CounterFormat};
pub use value::id_blocks::IdBlocks;
pub use value::number::Number;
pub use value::rate_limiter::{OnOutage, RateLimiter};
pub use value::shared_value::{Format, SharedValue, Values, Versioned};

/// For the `quorate` command. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::job::call::{JobCall, LONG_LEASE_FROM, Step, Turn};
}

/// Compiles the code examples in these pages as doctests. `quorate-tests` has the page that needs OpenTelemetry.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../docs/client.md")]
    mod client {}
    #[doc = include_str!("../../docs/recipes/README.md")]
    mod start {}
    #[doc = include_str!("../../docs/recipes/reference.md")]
    mod reference {}
    #[doc = include_str!("../../docs/recipes/fencing.md")]
    mod fencing {}
    #[doc = include_str!("../../docs/recipes/timing.md")]
    mod timing {}
    #[doc = include_str!("../../client/README.md")]
    mod client_readme {}
    #[doc = include_str!("../README.md")]
    mod recipes_readme {}
    #[doc = include_str!("../../server/testing/README.md")]
    mod testing_readme {}
}
