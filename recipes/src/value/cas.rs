//! Compare-and-set on a znode's data, with exactly-once writes.
//!
//! If the connection drops before a write's response arrives, rereading the data cannot show
//! whether the write was applied, because another client may have written the same value. Each
//! write is therefore a transaction that also sets a mark: an ephemeral child of the znode, one per
//! handle, whose data is the number of the write. The mark changes atomically with the data and no
//! other client modifies it, so reading it reveals the outcome. If the mark has disappeared with
//! its session, an unchanged znode version still proves that the write was not applied. Otherwise
//! the outcome is unknown, and the error reports that.
//!
//! The mark also distinguishes a znode from a later one at the same path. Versions restart in the
//! new znode and the server compares only version numbers, but the mark was deleted with the old
//! one.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{
    AclEntry, Client, Error as ClientError, Outcome, Read, Reason, SessionId, Stat, Transaction,
    Zxid,
};
use tokio::sync::Mutex;

use crate::Error;
use crate::shared::directory::{Kind, owner};
use crate::shared::mark::{Mark, is_mark};
use crate::shared::retry::Retry;
use crate::shared::waiting;

/// Default number of attempts at an update that conflicts with other clients.
const ATTEMPTS: u32 = 64;

/// A handle for the znode. Clones share one mark, and their writes are serialized.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
    attempts: u32,
    /// The recipe that owns the znode, or `None` if the znode holds plain user data.
    kind: Option<Kind>,
    mark: Arc<Mutex<Mark>>,
    /// Held from the read to the write, so that clones do not conflict with each other.
    updating: Arc<Mutex<()>>,
}

/// The version of a znode's data.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    number: i32,
    /// [`Zxid::ZERO`] if unknown.
    czxid: Zxid,
}

impl Version {
    /// Returns how many times the data has been set since the znode was created
    /// ([`Stat::version`]). It restarts at 0 if the znode is recreated.
    pub fn number(&self) -> i32 {
        self.number
    }

    pub(crate) fn of(stat: &Stat) -> Self {
        Self {
            number: stat.version,
            czxid: stat.czxid,
        }
    }
}

/// The state of the znode that a write depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Base {
    /// There is no such znode.
    Absent,
    /// The znode has this version.
    At(Version),
    /// The znode exists, with any version.
    Any,
}

impl Base {
    fn of(read: Option<&(Bytes, Stat)>) -> Self {
        read.map_or(Self::Absent, |(_, stat)| Self::At(Version::of(stat)))
    }
}

/// The result of an update.
#[derive(Debug)]
pub(crate) struct Updated<T> {
    /// The value that the closure returned along with the new data.
    pub(crate) answer: T,
    /// `None` if the closure wanted no change.
    pub(crate) version: Option<Version>,
}

impl Cell {
    pub(crate) fn new(client: &Client, path: impl Into<String>) -> Self {
        let path = path.into();
        let mark = Mark::new(client, &path);
        Self {
            client: client.clone(),
            path,
            acl: vec![AclEntry::open()],
            attempts: ATTEMPTS,
            kind: None,
            mark: Arc::new(Mutex::new(mark)),
            updating: Arc::default(),
        }
    }

    pub(crate) fn set_acl(&mut self, acl: Vec<AclEntry>) {
        self.acl = acl;
    }

    pub(crate) fn set_attempts(&mut self, attempts: u32) {
        self.attempts = attempts.max(1);
    }

    pub(crate) fn set_kind(&mut self, kind: Kind) {
        self.kind = Some(kind);
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the data and stat, or `None` if the znode does not exist.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]; those of a read.
    pub(crate) async fn read(&self) -> Result<Option<(Bytes, Stat)>, Error> {
        match self.client.get(&self.path).await {
            Ok((data, stat)) => {
                self.refuse_others(&data)?;
                Ok(Some((data, stat)))
            }
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn refuse_others(&self, data: &[u8]) -> Result<(), Error> {
        match (owner(data), self.kind) {
            (Some(found), Some(wanted)) if found != wanted => Err(Error::OtherRecipe {
                path: self.path.clone(),
                wanted,
                found,
            }),
            (Some(found), None) => Err(Error::Foreign {
                path: self.path.clone(),
                found: format!("the record of {found}"),
                wanted: "a value",
            }),
            _ => Ok(()),
        }
    }

    /// Writes `data` if the znode matches `base`. Returns the new version, or `None` on a mismatch.
    ///
    /// Cancel safe, but a write that was already sent may still be applied.
    ///
    /// # Errors
    ///
    /// Those of a transaction. The outcome is unknown only where neither the mark nor the version can
    /// tell.
    pub(crate) async fn write(&self, base: Base, data: &[u8]) -> Result<Option<Version>, Error> {
        // The mutex is fair, so writes are made in call order.
        let mut mark = self.mark.lock().await;
        let znode = match base {
            Base::At(version) if version.czxid != Zxid::ZERO => Some(version.czxid),
            _ => None,
        };
        for _ in 0..self.attempts {
            if let Some(znode) = znode
                && !self.is_still(znode, &mut mark).await?
            {
                return Ok(None);
            }
            let session = self.client.session();
            mark.next(session);
            if znode.is_some() && !mark.exists {
                // The mark has just disappeared with its session.
                continue;
            }
            let error = match self.steps(base, data, &mark).await {
                Ok(committed) => {
                    let created = committed.created(0).map(|created| &created.stat);
                    let stat = committed.set(0).or(created);
                    // Old servers omit the stat from a create result. The version is then 0.
                    let stat = stat.copied().unwrap_or_default();
                    mark.is_in(stat.czxid);
                    return Ok(Some(Version::of(&stat)));
                }
                Err(error) => error,
            };
            if error.outcome() == Outcome::NotApplied {
                match (error.target().index(), error.reason()) {
                    (Some(0), Some(Reason::BadVersion | Reason::NodeExists)) => return Ok(None),
                    (Some(0), Some(Reason::NoNode)) if !matches!(base, Base::Absent) => {
                        mark.exists = false;
                        return Ok(None);
                    }
                    (Some(0), Some(Reason::NoNode)) if self.has_parent() => {
                        self.ensure_parent().await?;
                    }
                    (Some(1), _) if mark.learn(&error) => {}
                    _ => return Err(error.into()),
                }
                continue;
            }
            match self.resolve(base, &mark, session).await {
                Ok(Found::Applied(version)) => {
                    mark.is_in(version.czxid);
                    return Ok(Some(version));
                }
                Ok(Found::NotApplied) => {}
                // Return the original error, which reports the unknown outcome.
                Ok(Found::Unknown) | Err(_) => return Err(error.into()),
            }
        }
        Err(self.contended())
    }

    /// Returns true if the znode's creation zxid is still `znode`. If so, the mark exists in it,
    /// and any transaction that sets the mark fails once the znode has been recreated.
    async fn is_still(&self, znode: Zxid, mark: &mut Mark) -> Result<bool, Error> {
        for _ in 0..self.attempts {
            mark.next(self.client.session());
            if mark.exists && mark.parent == znode {
                return Ok(true);
            }
            let making = (!mark.exists).then(|| mark.make(&self.acl));
            // This read is ordered after the mark's creation, so it finds either the mark's parent
            // or a later znode at the same path.
            let reading = self.client.exists(&self.path).send();
            if let Some(making) = making {
                match making.await {
                    Ok(_) => {}
                    // Created by an earlier attempt whose response was lost.
                    Err(error) if error.is(Reason::NodeExists) => {}
                    Err(error) if error.is(Reason::NoNode) => return Ok(false),
                    Err(error) if error.is_retryable() && error.reason().is_none() => continue,
                    Err(error) => return Err(error.into()),
                }
            }
            let found = match reading.await {
                Err(error) if error.is_retryable() => {
                    waiting::read(&self.client, || self.client.exists(&self.path)).await?
                }
                found => found?,
            };
            let Some(found) = found else {
                mark.exists = false;
                return Ok(false);
            };
            mark.is_in(found.czxid);
            return Ok(found.czxid == znode);
        }
        Err(self.contended())
    }

    /// Builds the transaction that writes the data and the mark.
    fn steps(&self, base: Base, data: &[u8], mark: &Mark) -> Transaction {
        let steps = self.client.transaction();
        let steps = match base {
            Base::Absent => steps.create(&self.path, data).acl(self.acl.clone()),
            Base::At(version) => steps.set(&self.path, data).if_version(version.number),
            Base::Any => steps.set(&self.path, data),
        };
        // A newly created znode has no children, so the mark must be created too.
        mark.add_to(steps, matches!(base, Base::Absent), &self.acl)
    }

    /// Determines whether a write whose response was lost has been applied.
    async fn resolve(
        &self,
        base: Base,
        mark: &Mark,
        session: Option<SessionId>,
    ) -> Result<Found, ClientError> {
        // This server may lag behind the one that we were connected to.
        waiting::read(&self.client, || self.client.sync(&self.path)).await?;
        let reads = || self.client.read_many().get(&self.path).get(&mark.path);
        let reads = waiting::read(&self.client, reads).await?;
        let is_same_session = session.is_some() && self.client.session() == session;
        let found = |at: usize| match reads.get(at) {
            Some(Read::Data(data, stat)) => Ok(Some((data, stat))),
            Some(Read::Failed(Reason::NoNode)) => Ok(None),
            // For example, the ACL denies the read.
            _ => Err(Found::Unknown),
        };
        let (value, marked) = match (found(0), found(1)) {
            (Ok(value), Ok(marked)) => (value, marked),
            (Err(unknown), _) | (_, Err(unknown)) => return Ok(unknown),
        };
        if let (Some((_, value)), Some((data, _))) = (value, marked) {
            // The mark and the data change together.
            if !mark.is_of_last_write(data) {
                return Ok(Found::NotApplied);
            }
            let number = match base {
                // Others may have written since.
                Base::Absent => 0,
                Base::At(version) => version.number.wrapping_add(1),
                Base::Any => value.version,
            };
            let czxid = value.czxid;
            return Ok(Found::Applied(Version { number, czxid }));
        }
        // The mark was never created, or was deleted with its session or with the znode.
        let is_not_applied = match (base, value) {
            // If another client has deleted the znode and the mark meanwhile, the outcome is
            // unknown, but repeating the write is then harmless.
            (Base::Absent | Base::Any, None) => true,
            (Base::Absent | Base::Any, Some(_)) => is_same_session,
            (Base::At(version), Some((_, now))) => {
                let is_same_znode = version.czxid == now.czxid;
                // Every write increments the version.
                is_same_znode && (is_same_session || version.number == now.version)
            }
            (Base::At(_), None) => false,
        };
        Ok(if is_not_applied {
            Found::NotApplied
        } else {
            Found::Unknown
        })
    }

    /// Returns true if the parent is not the root. The root can be missing only under a chroot.
    fn has_parent(&self) -> bool {
        self.path.rfind('/').is_some_and(|at| at > 0)
    }

    async fn ensure_parent(&self) -> Result<(), Error> {
        match self.path.rsplit_once('/') {
            Some((parent, _)) if !parent.is_empty() => Ok(self.client.ensure_path(parent).await?),
            _ => Ok(()),
        }
    }

    /// Writes `data` unconditionally, creating the znode if it is missing.
    pub(crate) async fn put(&self, data: &[u8]) -> Result<Version, Error> {
        // A znode that has our mark is already known not to belong to another recipe.
        if !self.mark.lock().await.exists {
            match self.read().await {
                // The ACL may allow writes but not reads.
                Err(error) if error.is(Reason::NoAuth) => {}
                read => drop(read?),
            }
        }
        for _ in 0..self.attempts {
            if let Some(version) = self.write(Base::Any, data).await? {
                return Ok(version);
            }
            if let Some(version) = self.write(Base::Absent, data).await? {
                return Ok(version);
            }
        }
        Err(self.contended())
    }

    /// Reads the data, applies `change` and writes the result, retrying on conflicts. Stops if
    /// `change` fails or returns no new data.
    pub(crate) async fn update<T>(
        &self,
        mut change: impl FnMut(Option<&[u8]>) -> Result<(Option<Vec<u8>>, T), Error>,
    ) -> Result<Updated<T>, Error> {
        let _updating = self.updating.lock().await;
        let mut backoff = waiting::Backoff::new(&self.client);
        for attempt in 0..self.attempts {
            if attempt > 0 {
                backoff.wait().await;
            }
            let read = self.read().await?;
            let (data, answer) = change(read.as_ref().map(|(data, _)| &data[..]))?;
            let Some(data) = data else {
                return Ok(Updated {
                    answer,
                    version: None,
                });
            };
            let written = self.write(Base::of(read.as_ref()), &data).await?;
            if written.is_some() {
                return Ok(Updated {
                    answer,
                    version: written,
                });
            }
        }
        Err(self.contended())
    }

    /// Deletes the znode and all its marks. Returns false if the znode does not exist.
    pub(crate) async fn remove(&self) -> Result<bool, Error> {
        if self.read().await?.is_none() {
            return Ok(false);
        }
        let mut retry = Retry::new(&self.client);
        for _ in 0..self.attempts {
            let (names, stat) = match self.client.children(&self.path).await {
                Ok(found) => found,
                Err(error) if error.is(Reason::NoNode) => return Ok(false),
                Err(error) => return Err(error.into()),
            };
            let mut steps = self.client.transaction();
            for name in names.iter().filter(|name| is_mark(name)) {
                steps = steps.delete(&format!("{}/{name}", self.path));
            }
            match steps.delete(&self.path).await {
                Ok(_) => return Ok(true),
                // Children other than marks are never deleted, so the znode must remain.
                Err(error)
                    if error.is(Reason::NotEmpty) && !names.iter().all(|name| is_mark(name)) =>
                {
                    return Err(error.into());
                }
                // A mark was created or deleted concurrently.
                Err(error) if error.is(Reason::NoNode) || error.is(Reason::NotEmpty) => {}
                // Succeed if the znode is gone, whichever client deleted it.
                Err(error) if error.outcome() == Outcome::Unknown && !error.needs_new_session() => {
                    let is_gone = waiting::is_gone(&self.client, &self.path, stat.czxid).await;
                    // Return the original error, which reports the unknown outcome.
                    if is_gone.map_err(|_| error.clone())? {
                        return Ok(true);
                    }
                    retry.pause_if_refused(&error).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(self.contended())
    }

    fn contended(&self) -> Error {
        Error::Contended {
            path: self.path.clone(),
            attempts: self.attempts,
        }
    }
}

/// The outcome of a write whose response was lost.
#[derive(Debug)]
enum Found {
    /// The write was applied and produced this version.
    Applied(Version),
    NotApplied,
    Unknown,
}
