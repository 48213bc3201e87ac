//! A service registry: registration, discovery and selection of instances.
//!
//! The layout and JSON match Curator's `x-discovery`: one ephemeral znode `<base>/<service>/<id>`
//! per instance. An instance is registered once it is marked ready, and registered again after
//! session expiry. Persistent instances registered by other clients (Curator's `STATIC`) are
//! discovered too.

mod instance;
mod selection;

use std::fmt;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::environment::Randomness;
use quorate_client::{AclEntry, Client, Reason, SessionId, Stat, Zxid};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::instance::Instance;
use self::selection::Selection;
pub use self::selection::{DownPolicy, Strategy};
use crate::Error;
use crate::membership::follow::{Entry, Follow, Step, join, read};
use crate::membership::group::check_name;
use crate::membership::persistent_node::{KeptNode, NodeState, PersistentNode};
use crate::shared::directory::{Kind, claim, refuse_others};
use crate::shared::retry::Retry;

/// Service registration and discovery, compatible with Curator's `x-discovery`.
///
/// ```no_run
/// # use quorate_client::{Client, OnExpiry};
/// # use quorate_recipes::{Instance, Registry, Strategy};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Client::builder("localhost:2181").on_expiry(OnExpiry::NewSession);
/// let client = builder.connect().await?;
/// let registry = Registry::new(&client, "/services");
///
/// // In the service: the instance is invisible until it is ready.
/// let instance = Instance::new("billing", "billing-7").address("10.0.0.7").port(8080);
/// let registration = registry.register(instance);
/// registration.ready().await?;
///
/// // In a caller: read once, then kept up to date.
/// let billing = registry.follow("billing").await?;
/// let selector = billing.selector(Strategy::RoundRobin);
/// if let Some(instance) = selector.select() {
///     println!("ask {}:{:?}", instance.address, instance.port);
///     selector.note_failure(&instance.id); // Skipped after two failures in 30 seconds.
/// }
///
/// registration.deregister().await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("ServiceDiscovery"))]
#[derive(Clone, Debug)]
pub struct Registry {
    client: Client,
    base: String,
    acl: Vec<AclEntry>,
}

impl Registry {
    /// Creates a handle for the registry at `base`. The znode is created when the first instance
    /// registers.
    pub fn new(client: &Client, base: &str) -> Self {
        Self {
            client: client.clone(),
            base: base.to_owned(),
            acl: vec![AclEntry::open()],
        }
    }

    /// Sets the ACL of instances registered through this handle. Default: open.
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.acl = acl.into();
        self
    }

    /// Prepares a registration. The instance becomes visible only after [`Registration::ready`].
    pub fn register(&self, instance: Instance) -> Registration {
        Registration {
            shared: Arc::new(Registering {
                registry: self.clone(),
                instance: Mutex::new(instance),
                kept: tokio::sync::Mutex::new(None),
            }),
        }
    }

    /// Lists the names of all services ever registered, sorted, including those with no current
    /// instances.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; client errors.
    pub async fn services(&self) -> Result<Vec<String>, Error> {
        let names = match self.client.get(&self.base).await {
            Ok((data, _)) => {
                refuse_others(&self.base, &data, Kind::Registry)?;
                self.client.children(&self.base).await
            }
            Err(error) => Err(error),
        };
        match names {
            Ok((mut names, _)) => {
                names.sort();
                Ok(names)
            }
            Err(error) if error.is(Reason::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists a service's instances in registration order. The listing is not atomic, so concurrent
    /// changes may or may not appear. An unknown service has no instances.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`], [`Error::InvalidArgument`]; client errors.
    pub async fn instances(&self, service: &str) -> Result<Vec<Instance>, Error> {
        let directory = self.directory(service)?;
        let found = read::<Registered>(&self.client, &directory, Kind::Registry).await?;
        let found = found.into_iter();
        Ok(found.map(|found| found.instance.as_ref().clone()).collect())
    }

    /// Reads one instance; `None` if it is not registered.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Registry::instances`], plus [`Error::Foreign`] if the znode is not a valid
    /// instance.
    pub async fn instance(&self, service: &str, id: &str) -> Result<Option<Instance>, Error> {
        check_name(id, "an instance id")?;
        let path = join(&self.directory(service)?, id);
        match self.client.get(&path).await {
            Ok((data, stat)) => match Registered::read(id, &data, &stat) {
                Some(found) => Ok(Some(found.instance.as_ref().clone())),
                None => Err(Error::Foreign {
                    path,
                    found: "unrecognized data".to_owned(),
                    wanted: "a service instance",
                }),
            },
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Watches a service's instances. [`RegistryChanges::instances`] has the initial list, and each
    /// later change is reported.
    ///
    /// # Errors
    ///
    /// Same as [`Registry::instances`].
    pub async fn changes(&self, service: &str) -> Result<RegistryChanges, Error> {
        let directory = self.directory(service)?;
        Ok(RegistryChanges {
            follow: Follow::open(&self.client, &directory, Kind::Registry).await?,
        })
    }

    /// Caches a service's instances in memory and keeps them up to date while the returned handle
    /// or a clone exists.
    ///
    /// # Errors
    ///
    /// Same as [`Registry::instances`].
    pub async fn follow(&self, service: &str) -> Result<Service, Error> {
        let changes = self.changes(service).await?;
        let (seen, instances) = watch::channel(changes.instances().into());
        let stop = CancellationToken::new();
        let following = follow(self.client.clone(), changes, seen, stop.clone());
        self.client.process().spawn(following);
        Ok(Service {
            name: service.into(),
            instances,
            randomness: self.client.randomness().clone(),
            _stop: Arc::new(stop.drop_guard()),
        })
    }

    fn directory(&self, service: &str) -> Result<String, Error> {
        check_name(service, "a service name")?;
        Ok(join(&self.base, service))
    }
}

/// Keeps a [`Service`] up to date. Ends with the session, or with the last handle.
async fn follow(
    client: Client,
    mut changes: RegistryChanges,
    seen: watch::Sender<Arc<[Arc<Instance>]>>,
    stop: CancellationToken,
) {
    let mut retry = Retry::new(&client);
    loop {
        let change = tokio::select! {
            () = stop.cancelled() => return,
            change = changes.next() => change,
        };
        match change {
            None => return,
            Some(Ok(_)) => {
                retry.reset();
                seen.send_replace(changes.instances().into());
            }
            Some(Err(Error::Client(error))) => {
                tracing::debug!(%error, "cannot refresh the service's instances");
                tokio::select! {
                    () = stop.cancelled() => return,
                    goes_on = retry.wait_after(&client, client.session(), &error) => if !goes_on {
                        return;
                    },
                }
            }
            Some(Err(_)) => return,
        }
    }
}

/// A handle to an instance that is registered or about to be.
///
/// Dropping the last clone deregisters the instance in the background.
#[derive(Clone)]
pub struct Registration {
    shared: Arc<Registering>,
}

struct Registering {
    registry: Registry,
    instance: Mutex<Instance>,
    /// Locked for the whole of each change, so that changes are serialized.
    kept: tokio::sync::Mutex<Option<KeptNode>>,
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Registration")
            .field(&*self.shared.instance.lock())
            .finish()
    }
}

impl Registration {
    /// The instance, as it was last set.
    pub fn instance(&self) -> Instance {
        self.shared.instance.lock().clone()
    }

    /// Registers the instance, making it visible to other clients. Does nothing if it is already
    /// registered.
    ///
    /// Cancel safe: once started, the registration continues until [`Registration::not_ready`].
    ///
    /// # Errors
    ///
    /// [`Error::Taken`] if another instance of the service has the id; [`Error::OtherRecipe`];
    /// [`Error::InvalidArgument`]; client errors.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut kept = self.shared.kept.lock().await;
        if let Some(node) = &*kept {
            return node.present().await.map(drop);
        }
        let registry = &self.shared.registry;
        let (path, data) = {
            let mut instance = self.shared.instance.lock();
            instance.check()?;
            instance.registered_ms = now_ms(&registry.client);
            let directory = registry.directory(&instance.name)?;
            (join(&directory, &instance.id), instance.to_json())
        };
        claim(&registry.client, &registry.base, Kind::Registry).await?;
        let node = PersistentNode::new(&registry.client, &path)
            .data(data)
            .acl(registry.acl.clone())
            .keep();
        let present = kept.insert(node).present().await;
        if present.is_err()
            && let Some(node) = kept.take()
        {
            // The caller gets the first error.
            node.close().await.ok();
        }
        present.map(drop)
    }

    /// Withdraws the instance until the next [`Registration::ready`], and waits until its znode is
    /// deleted. Does nothing if it is not registered.
    ///
    /// Cancel safe: the operation continues in the background.
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::close`].
    pub async fn not_ready(&self) -> Result<(), Error> {
        let node = self.shared.kept.lock().await.take();
        match node {
            Some(node) => node.close().await,
            None => Ok(()),
        }
    }

    /// Updates the instance's data, immediately if it is registered and otherwise on registration.
    /// Changes to `name` and `id` are ignored.
    ///
    /// Cancel safe: the operation continues in the background.
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::set`].
    pub async fn update(&self, change: impl FnOnce(&mut Instance)) -> Result<(), Error> {
        let kept = self.shared.kept.lock().await;
        let data = {
            let mut instance = self.shared.instance.lock();
            let (name, id) = (instance.name.clone(), instance.id.clone());
            change(&mut instance);
            (instance.name, instance.id) = (name, id);
            instance.to_json()
        };
        match &*kept {
            Some(node) => node.set(data).await,
            None => Ok(()),
        }
    }

    /// Returns the state of the instance's znode, or `None` if the instance is not marked ready.
    pub async fn state(&self) -> Option<NodeState> {
        let kept = self.shared.kept.lock().await;
        kept.as_ref().map(KeptNode::state)
    }

    /// Deregisters the instance and consumes the handle. See [`Registration::not_ready`].
    ///
    /// # Errors
    ///
    /// Same as [`KeptNode::close`].
    pub async fn deregister(self) -> Result<(), Error> {
        self.not_ready().await
    }
}

fn now_ms(client: &Client) -> u64 {
    let since = client.clock().wall().duration_since(UNIX_EPOCH);
    let ms = since.unwrap_or_default().as_millis();
    u64::try_from(ms).unwrap_or(u64::MAX)
}

/// An instance with the creation zxid and owning session of its znode.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Registered {
    instance: Arc<Instance>,
    created: Zxid,
    owner: Option<SessionId>,
}

impl Entry for Registered {
    fn read(name: &str, data: &Bytes, stat: &Stat) -> Option<Self> {
        let instance = Instance::read(name, data)?;
        Some(Self {
            instance: Arc::new(instance),
            created: stat.czxid,
            owner: SessionId::new(stat.ephemeral_owner),
        })
    }

    fn created(&self) -> Zxid {
        self.created
    }
}

/// A change of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegistryChange {
    /// An instance was registered.
    Added(Arc<Instance>),
    /// An instance was removed.
    Removed(Arc<Instance>),
    /// An instance's data changed.
    Updated {
        /// The state after the change.
        new: Arc<Instance>,
        /// The state before the change.
        old: Arc<Instance>,
    },
    /// Everything was re-read after a lost connection. Contains the differences from the previous
    /// state, which may be empty.
    Resynced(Vec<RegistryChange>),
}

impl From<Step<Registered>> for RegistryChange {
    fn from(step: Step<Registered>) -> Self {
        match step {
            Step::Added(new) => Self::Added(new.instance),
            Step::Removed(old) => Self::Removed(old.instance),
            Step::Updated { new, old } => Self::Updated {
                new: new.instance,
                old: old.instance,
            },
            Step::Resynced(steps) => Self::Resynced(steps.into_iter().map(Self::from).collect()),
        }
    }
}

/// The instances of a service, and their changes. See [`Registry::changes`].
///
/// Changes in quick succession may be coalesced, but the latest state is never missed.
#[derive(Debug)]
pub struct RegistryChanges {
    follow: Follow<Registered>,
}

impl RegistryChanges {
    /// Returns the instances in registration order, as of the last [`RegistryChanges::next`].
    pub fn instances(&self) -> Vec<Arc<Instance>> {
        let mut all: Vec<&Registered> = self.follow.entries().values().collect();
        all.sort_by_key(|one| one.created);
        all.into_iter()
            .map(|one| Arc::clone(&one.instance))
            .collect()
    }

    /// Waits for the next change, or returns `None` when the session has ended. After a retryable
    /// error, call it again.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`Registry::instances`].
    pub async fn next(&mut self) -> Option<Result<RegistryChange, Error>> {
        let step = self.follow.next().await?;
        Some(step.map(RegistryChange::from).map_err(Error::from))
    }
}

/// An in-memory cache of a service's instances. See [`Registry::follow`].
///
/// While the client is disconnected, the cache keeps serving the last known instances.
#[doc(alias("ServiceCache"))]
#[derive(Clone)]
pub struct Service {
    name: Arc<str>,
    instances: watch::Receiver<Arc<[Arc<Instance>]>>,
    randomness: Randomness,
    _stop: Arc<DropGuard>,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("name", &self.name)
            .field("instances", &self.instances())
            .finish_non_exhaustive()
    }
}

impl Service {
    /// Returns the service's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the instances in registration order, including disabled ones.
    pub fn instances(&self) -> Arc<[Arc<Instance>]> {
        Arc::clone(&self.instances.borrow())
    }

    /// Waits until the instances change from what this clone last saw, and returns them. Returns
    /// `None` when the session has ended. Cancel safe.
    pub async fn changed(&mut self) -> Option<Arc<[Arc<Instance>]>> {
        self.instances.changed().await.ok()?;
        Some(Arc::clone(&self.instances.borrow_and_update()))
    }

    /// Returns true while the cache still receives updates. Updates stop when the client is closed,
    /// or when its session expires and it does not start a new one.
    pub fn is_followed(&self) -> bool {
        self.instances.has_changed().is_ok()
    }

    /// Returns a selector that picks instances by `strategy` and skips failing ones
    /// ([`DownPolicy::default`]).
    pub fn selector(&self, strategy: Strategy) -> Selector {
        self.selector_with(strategy, DownPolicy::default())
    }

    /// Like [`Service::selector`], with a custom policy for failing instances. The failure
    /// threshold is clamped to between 1 and 1,000.
    pub fn selector_with(&self, strategy: Strategy, down: DownPolicy) -> Selector {
        Selector {
            service: self.clone(),
            selection: Arc::new(Mutex::new(Selection::new(strategy, down))),
        }
    }
}

/// A client-side load balancer over a service's instances. Clones share their failure history.
#[doc(alias("ServiceProvider"))]
#[derive(Clone, Debug)]
pub struct Selector {
    service: Service,
    selection: Arc<Mutex<Selection>>,
}

impl Selector {
    /// Picks an instance, or returns `None` if none is enabled. If every enabled instance is
    /// considered down, one of them is still returned.
    pub fn select(&self) -> Option<Arc<Instance>> {
        let instances = self.service.instances();
        let chance = self.service.randomness.fraction();
        let mut selection = self.selection.lock();
        selection.choose(&instances, Instant::now(), chance)
    }

    /// Records a failed request to the instance `id`.
    pub fn note_failure(&self, id: &str) {
        let instances = self.service.instances();
        let mut selection = self.selection.lock();
        selection.retain(&instances);
        if instances.iter().any(|instance| instance.id == id) {
            selection.note_failure(id, Instant::now());
        }
    }
}

/// Asserts that any data that decodes survives an encoding round trip.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(data: &[u8]) {
    if let Some(instance) = Instance::from_json(data) {
        let again = Instance::from_json(&instance.to_json());
        assert_eq!(again.as_ref(), Some(&instance));
    }
}
