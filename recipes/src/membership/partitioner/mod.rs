//! A set of partitions, divided among the members of a group.
//!
//! The owner of a partition has the ephemeral znode `owners/<partition>`; that alone decides, so
//! none is owned twice. Each member follows the directory, computes its assignment ([`balanced`]),
//! gives back other partitions, and takes those that are free. To give one back it revokes the
//! guard, and deletes the znode when the guard was dropped; only then can another member take it.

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

/// The time without a change of members before partitions move.
const HOLD_OFF: Duration = Duration::from_secs(2);

/// Divides partitions among members: the options of one member.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::Partitioner;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Client::builder("localhost:2181").on_expiry(OnExpiry::NewSession);
/// // Against Apache ZooKeeper it lets a broken connection cost nothing; see `Partitions`.
/// let client = builder.keep_lease(true).connect().await?;
///
/// let shards = (0..16).map(|number| format!("shard-{number}"));
/// let partitioner = Partitioner::new(&client, "/shards", shards).identity("worker-7");
/// let mut partitions = partitioner.join().await?;
/// while let Some(assignment) = partitions.next().await {
///     for partition in assignment.acquired {
///         // One task for each, which ends when its partition is to be given back.
///         tokio::spawn(async move {
///             tokio::select! {
///                 () = partition.revoked() => {}
///                 () = work_on(partition.name(), partition.token()) => {}
///             }
///             // No other member has it before the guard is dropped, here.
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
    /// The partitioner in this directory, and what it is to divide: the same names for all members.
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

    /// Our name among the members. A random one by default.
    pub fn identity(mut self, identity: impl Into<String>) -> Self {
        self.identity = identity.into();
        self
    }

    /// The time without a change of members before partitions move: a member that is back by then
    /// finds its own as they were. If members keep changing, partitions move after ten times as
    /// long. Two seconds by default.
    pub fn hold_off(mut self, hold_off: Duration) -> Self {
        self.hold_off = hold_off.min(crate::shared::waiting::FAR);
        self
    }

    /// Computes the owner of each partition: a pure function, the same for all members, that
    /// returns its own result unchanged when that is in force. A partition without an owner, or
    /// with one that is no member, stays free. [`balanced`] by default.
    pub fn assign_with(
        mut self,
        assign: impl Fn(&View<'_>) -> std::collections::BTreeMap<String, String> + Send + Sync + 'static,
    ) -> Self {
        self.assign = Arc::new(assign);
        self
    }

    /// The ACL of the znodes that this creates. Open to everybody by default.
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Becomes a member, and takes part until the [`Partitions`] are dropped: also after the session has
    /// expired, if the client begins another one.
    ///
    /// Cancel safe: a future that is dropped leaves no member.
    ///
    /// # Errors
    ///
    /// [`Error::Taken`]: another member has the identity. [`Error::InvalidArgument`] for partitions or
    /// an identity that are no names of znodes; [`Error::OtherRecipe`]; those of any request.
    pub async fn join(self) -> Result<Partitions, Error> {
        for partition in &self.partitions {
            check_name(partition, "a partition")?;
        }
        claim_with_acl(&self.client, &self.path, Kind::Partitioner, &self.acl).await?;
        let owners = join(&self.path, "owners");
        // A client that may delete there could take a partition from its owner.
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
        process.spawn(task.run());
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
    /// The members have changed, or its partitions are not free yet.
    Allocating,
    /// It has the partitions assigned to it.
    Acquired,
    /// It has to give partitions back, and their guards still exist.
    Release,
    /// The session is over for good. The end.
    Failed,
    /// It has left. The end.
    Left,
}

/// The partitions of one member, as they come and go.
///
/// # What it promises
///
/// No partition has two owners: each [`Partition`] has an ephemeral znode, and it is given back
/// only when its guard has been dropped. A member that can reach no server any more is told that it
/// has *lost* its partitions before its session can have ended: a twelfth of the session's timeout
/// before [`Client::lease_deadline`], also while it is connected to a server that is cut off. That depends
/// on a clock, and on a process that runs. Work that must never be done twice, even by a process
/// that stood still, has to check the [token](Partition::token), which grows with each owner.
///
/// # What it does not
///
/// That a partition has an owner at any moment, or that the division is even while members come and
/// go. Members that are given different partitions, or different ways to assign them, may hold some
/// back from each other for good; never do they share one.
///
/// When this is dropped the member leaves: all its guards are revoked, and each partition is free when
/// its guard is dropped.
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
    /// The next change; `None` when the session is over for good, and all is lost. Several changes
    /// may come as one.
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

    /// The partitions it has now, with those that it has to give back.
    pub fn held(&self) -> Vec<String> {
        self.shared.held()
    }

    /// Where it stands.
    pub fn state(&self) -> PartitionerState {
        *self.state.borrow()
    }

    /// Waits until it has exactly the partitions assigned to it, with the members as they are now.
    ///
    /// Cancel safe. Guards have to be taken from [`Partitions::next`] and dropped meanwhile where they
    /// are revoked.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`]: the session is over for good.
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

    /// Leaves, and waits until all its partitions are free: until the last guard is dropped, elsewhere.
    ///
    /// Cancel safe: it goes on.
    pub async fn leave(self) {
        let Self {
            shared,
            mut state,
            stop,
        } = self;
        drop(stop);
        // Guards that the owner has not taken yet are not in use.
        drop(shared.take());
        while state.changed().await.is_ok() {}
    }
}
