//! A set of partitions, divided among the members of a group.
//!
//! Ownership of a partition is determined solely by the ephemeral znode `owners/<partition>`, so no
//! partition has two owners. Each member watches the directory, computes its assignment
//! ([`balanced`]), releases the partitions that are not assigned to it, and acquires its own once
//! they are free. To release a partition, a member revokes the guard and deletes the znode after
//! the guard is dropped. Only then can another member acquire it.

mod assign;
mod guard;
mod task;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{AclEntry, Client};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::assign::{View, balanced};
pub use self::guard::{Assignment, Partition};
use self::guard::{Shared, Told};
use self::task::{Assign, Task};
use crate::Error;
use crate::membership::follow::join;
use crate::membership::group::{Group, check_name};
use crate::shared::directory::{Kind, claim_with_acl, create};

/// The default time for which the membership must be stable before partitions move.
const HOLD_OFF: Duration = Duration::from_secs(2);

/// Divides a set of partitions among live members. This type configures and joins one member.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::Partitioner;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Client::builder("localhost:2181").on_expiry(OnExpiry::NewSession);
/// // With Apache ZooKeeper, `keep_lease` keeps partitions across a brief disconnect.
/// let client = builder.keep_lease(true).connect().await?;
///
/// let shards = (0..16).map(|number| format!("shard-{number}"));
/// let partitioner = Partitioner::new(&client, "/shards", shards).identity("worker-7");
/// let mut partitions = partitioner.join().await?;
/// while let Some(assignment) = partitions.next().await {
///     for partition in assignment.acquired {
///         // One task per partition, which ends when the partition is revoked.
///         tokio::spawn(async move {
///             tokio::select! {
///                 () = partition.revoked() => {}
///                 () = work_on(partition.name(), partition.token()) => {}
///             }
///             // Dropping the guard here lets another member acquire the partition.
///         });
///     }
/// }
/// # Ok(())
/// # }
/// # async fn work_on(_: &str, _: quorate_client::Zxid) {}
/// ```
#[doc(alias("SetPartitioner"))]
#[derive(Clone)]
#[must_use = "nothing happens before `.join()`"]
pub struct Partitioner {
    client: Client,
    path: String,
    partitions: BTreeSet<String>,
    identity: String,
    hold_off: Duration,
    assign: Arc<Assign>,
    acl: Vec<AclEntry>,
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitioner")
            .field("path", &self.path)
            .field("identity", &self.identity)
            .field("partitions", &self.partitions.len())
            .finish_non_exhaustive()
    }
}

impl Partitioner {
    /// Creates a member of the partitioner at `path`. Every member must pass the same `partitions`.
    pub fn new(
        client: &Client,
        path: &str,
        partitions: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let number = client.randomness().number() >> 64;
        Self {
            client: client.clone(),
            path: path.to_owned(),
            partitions: partitions.into_iter().map(Into::into).collect(),
            identity: format!("member-{number:016x}"),
            hold_off: HOLD_OFF,
            assign: Arc::new(balanced),
            acl: vec![AclEntry::open()],
        }
    }

    /// Sets this member's name. Default: a random name.
    pub fn identity(mut self, identity: impl Into<String>) -> Self {
        self.identity = identity.into();
        self
    }

    /// Sets how long the membership must be stable before partitions are rebalanced. Default: two
    /// seconds.
    ///
    /// A member that returns within this time keeps its assignment. If the membership keeps
    /// changing, partitions are rebalanced after ten times this duration.
    pub fn hold_off(mut self, hold_off: Duration) -> Self {
        self.hold_off = hold_off.min(crate::shared::waiting::FAR);
        self
    }

    /// Sets the function that maps each partition to its owner. Default: [`balanced`].
    ///
    /// The function must be pure, identical on all members, and stable: given its own result as the
    /// current owners, it must return that result. A partition that it omits or assigns to a
    /// non-member stays unowned.
    pub fn assign_with(
        mut self,
        assign: impl Fn(&View<'_>) -> std::collections::BTreeMap<String, String> + Send + Sync + 'static,
    ) -> Self {
        self.assign = Arc::new(assign);
        self
    }

    /// Sets the ACL of the znodes that this member creates. Default: open.
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Joins as a member until the returned [`Partitions`] is dropped. If the session expires and
    /// the client starts a new one, the member rejoins automatically.
    ///
    /// Cancel safe: dropping the future leaves no member behind.
    ///
    /// # Errors
    ///
    /// [`Error::Taken`] if another member has the identity; [`Error::InvalidArgument`] if a
    /// partition or the identity is not a valid znode name; [`Error::OtherRecipe`]; client errors.
    pub async fn join(self) -> Result<Partitions, Error> {
        for partition in &self.partitions {
            check_name(partition, "a partition")?;
        }
        claim_with_acl(&self.client, &self.path, Kind::Partitioner, &self.acl).await?;
        let owners = join(&self.path, "owners");
        // Apply the ACL here too: a client with DELETE permission could take a partition from its
        // owner.
        create(&self.client, &owners, Vec::new(), &self.acl).await?;
        let members = join(&self.path, "members");
        let group = Group::new(&self.client, &members).acl(self.acl.clone());
        let membership = group.join(&self.identity, "").await?;
        let tree = self.client.tree(&self.path).await?;
        let events = self.client.watch(&owners).recursive().await?;
        let stop = CancellationToken::new();
        let (state, state_seen) = watch::channel(PartitionerState::Allocating);
        let (releases, released) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::new(releases));
        let process = self.client.process().clone();
        let task = Task::new(
            self,
            members,
            owners,
            membership,
            (tree, events),
            state,
            Arc::clone(&shared),
            released,
            stop.clone(),
        );
        process.spawn_critical(task.run());
        Ok(Partitions {
            shared,
            state: state_seen,
            stop: stop.drop_guard(),
        })
    }
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartitionerState {
    /// The membership has changed, or the partitions assigned to this member are not free yet.
    Allocating,
    /// The member owns exactly its assigned partitions.
    Acquired,
    /// Some partitions are revoked, and their guards have not been dropped yet.
    Release,
    /// The session has ended and is not replaced. This state is final.
    Failed,
    /// The member has left. This state is final.
    Left,
}

/// A member's handle to a [`Partitioner`], which reports partitions as they are acquired, revoked
/// and lost.
///
/// # Guarantees
///
/// A partition never has two owners. Each [`Partition`] is backed by an ephemeral znode, which is
/// deleted only after the guard is dropped. A member that cannot reach a quorum is notified that
/// its partitions are *lost* before its session can expire: one twelfth of the session timeout
/// before [`Client::lease_deadline`].
///
/// That notification depends on the clock and on the process not being paused. Work that must never
/// overlap, even after a process pause, must use the [fencing token](Partition::token), which
/// increases with each owner.
///
/// # Limitations
///
/// A partition may temporarily have no owner, and the assignment may be uneven while members join
/// and leave. Members configured with different partitions or assignment functions may withhold
/// partitions from each other indefinitely, but never share one.
///
/// Dropping this handle leaves the group: all its guards are revoked, and each partition becomes
/// free when its guard is dropped.
pub struct Partitions {
    shared: Arc<Shared>,
    state: watch::Receiver<PartitionerState>,
    stop: DropGuard,
}

impl fmt::Debug for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitions")
            .field("state", &self.state())
            .field("held", &self.held())
            .finish_non_exhaustive()
    }
}

impl Partitions {
    /// Waits for the next change; several changes may be coalesced. Returns `None` when the
    /// session has ended, the client will not start a new one, and every partition is lost.
    ///
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Assignment> {
        loop {
            let told = self.shared.told.notified();
            match self.shared.take() {
                Told::Something(assignment) => return Some(assignment),
                Told::End => return None,
                Told::Nothing => told.await,
            }
        }
    }

    /// Returns the partitions that this member holds, including revoked ones not yet released.
    pub fn held(&self) -> Vec<String> {
        self.shared.held()
    }

    /// Returns the member's state.
    pub fn state(&self) -> PartitionerState {
        *self.state.borrow()
    }

    /// Waits until the member owns exactly the partitions assigned to it under the current
    /// membership.
    ///
    /// Cancel safe. Meanwhile, the caller must keep receiving guards from [`Partitions::next`] and
    /// dropping revoked ones.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] if the session has ended and is not replaced.
    pub async fn settled(&self) -> Result<(), Error> {
        let mut state = self.state.clone();
        let settled = state.wait_for(|state| {
            *state != PartitionerState::Allocating && *state != PartitionerState::Release
        });
        match settled.await.map(|state| *state) {
            Ok(PartitionerState::Acquired) => Ok(()),
            _ => Err(Error::Closed {
                path: "a member of the partitioner".to_owned(),
            }),
        }
    }

    /// Leaves the group and waits until all this member's partitions are free, which requires other
    /// tasks to drop their guards.
    ///
    /// Cancel safe: the operation continues in the background.
    pub async fn leave(self) {
        let Self {
            shared,
            mut state,
            stop,
        } = self;
        drop(stop);
        // Guards that the application has not taken yet are not in use.
        drop(shared.take());
        while state.changed().await.is_ok() {}
    }
}
