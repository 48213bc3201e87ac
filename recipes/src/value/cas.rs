//! Compare-and-set on a znode's data, each write exactly once.
//!
//! Where the connection breaks before the answer to a write, reading the data again does not tell
//! whether it was applied: another client may have written the same. So each write is a transaction
//! that sets a mark as well: an ephemeral child of the znode, one for each handle, whose data is the
//! number of the write. The mark and the data change together, and nobody else touches the mark:
//! reading the mark tells. It goes with its session, and then the version of the znode still tells as
//! long as nobody else has changed it. Only if both are gone is the outcome unknown, and the error
//! says so.
//!
//! The mark also tells a znode from a later one at the same path: versions begin anew there, and
//! the server compares numbers only, but the mark was deleted with the old znode.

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

/// Attempts at an update while other clients are faster.
const ATTEMPTS: u32 = 64;

/// The znode. Clones share their mark, and their writes are made one after the other.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    client: Client,
    path: String,
    acl: Vec<AclEntry>,
    attempts: u32,
    /// The recipe that marks the znode. `None`: the data is the user's, and the znode no recipe's.
    kind: Option<Kind>,
    mark: Arc<Mutex<Mark>>,
    /// Held from the read to the write, or clones would spoil each other's attempts.
    updating: Arc<Mutex<()>>,
}

/// The version of a znode's data.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    number: i32,
    /// [`Zxid::ZERO`]: not known.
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
    /// It exists.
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
    /// The closure's answer beside the data.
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

    /// The data and stat; `None` if there is no such znode.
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

    /// Writes, if the znode is as `base` has it; answers its new version, or `None` if it is not.
    ///
    /// Cancel safe: what was sent may be applied.
    ///
    /// # Errors
    ///
    /// Those of a transaction. The outcome is unknown only where neither the mark nor the version can
    /// tell.
    pub(crate) async fn write(&self, base: Base, data: &[u8]) -> Result<Option<Version>, Error> {
        // A fair lock: writes are made in the order of their callers.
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
                // It went with its session just now.
                continue;
            }
            let error = match self.steps(base, data, &mark).await {
                Ok(committed) => {
                    let created = committed.created(0).map(|created| &created.stat);
                    let stat = committed.set(0).or(created);
                    // Old servers leave the stat out of a created one, which has the version 0.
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
                // Not applied: tried again.
                Ok(Found::NotApplied) => {}
                // The first error says what is not known.
                Ok(Found::Unknown) | Err(_) => return Err(error.into()),
            }
        }
        Err(self.contended())
    }

    /// Whether the znode is the one that was created by that write. If so, the mark is in it, and a
    /// transaction that sets the mark is refused as soon as it is another.
    async fn is_still(&self, znode: Zxid, mark: &mut Mark) -> Result<bool, Error> {
        for _ in 0..self.attempts {
            mark.next(self.client.session());
            if mark.exists && mark.parent == znode {
                return Ok(true);
            }
            let making = (!mark.exists).then(|| mark.make(&self.acl));
            // Answered after the mark is made: what is found is where the mark is, or came after it.
            let reading = self.client.exists(&self.path).send();
            if let Some(making) = making {
                match making.await {
                    Ok(_) => {}
                    // By an attempt whose answer was lost.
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

    /// The write, and with it the mark.
    fn steps(&self, base: Base, data: &[u8], mark: &Mark) -> Transaction {
        let steps = self.client.transaction();
        let steps = match base {
            Base::Absent => steps.create(&self.path, data).acl(self.acl.clone()),
            Base::At(version) => steps.set(&self.path, data).if_version(version.number),
            Base::Any => steps.set(&self.path, data),
        };
        // A znode that is created has no children yet.
        mark.add_to(steps, matches!(base, Base::Absent), &self.acl)
    }

    /// Finds out whether a write without an answer was applied.
    async fn resolve(
        &self,
        base: Base,
        mark: &Mark,
        session: Option<SessionId>,
    ) -> Result<Found, ClientError> {
        // The server may be behind the one that was lost.
        waiting::read(&self.client, || self.client.sync(&self.path)).await?;
        let reads = || self.client.read_many().get(&self.path).get(&mark.path);
        let reads = waiting::read(&self.client, reads).await?;
        let is_same_session = session.is_some() && self.client.session() == session;
        let found = |at: usize| match reads.get(at) {
            Some(Read::Data(data, stat)) => Ok(Some((data, stat))),
            Some(Read::Failed(Reason::NoNode)) => Ok(None),
            // Not permitted, say.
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
        // There is no mark: it was not made, or went with its session, or with the znode.
        let is_not_applied = match (base, value) {
            // If others have deleted it meanwhile, mark and all, it cannot be known; but then a
            // second write disturbs nothing.
            (Base::Absent | Base::Any, None) => true,
            (Base::Absent | Base::Any, Some(_)) => is_same_session,
            (Base::At(version), Some((_, now))) => {
                let is_same_znode = version.czxid == now.czxid;
                // Each write makes another version.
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

    /// Below the root, which is missing only if it is that of a chroot.
    fn has_parent(&self) -> bool {
        self.path.rfind('/').is_some_and(|at| at > 0)
    }

    async fn ensure_parent(&self) -> Result<(), Error> {
        match self.path.rsplit_once('/') {
            Some((parent, _)) if !parent.is_empty() => Ok(self.client.ensure_path(parent).await?),
            _ => Ok(()),
        }
    }

    /// Writes whatever is there, and creates the znode if there is none.
    pub(crate) async fn put(&self, data: &[u8]) -> Result<Version, Error> {
        // A znode with our mark is known to be no other recipe's.
        if !self.mark.lock().await.exists {
            match self.read().await {
                // It may be written, and not read.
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

    /// Reads, has `change` compute the new data, and writes it; again if another client was faster.
    /// It ends if `change` fails or wants no change.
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

    /// Deletes the znode with all marks; `false` if there is none.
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
                // Children of others stay, and so does the znode.
                Err(error)
                    if error.is(Reason::NotEmpty) && !names.iter().all(|name| is_mark(name)) =>
                {
                    return Err(error.into());
                }
                // Marks come and go.
                Err(error) if error.is(Reason::NoNode) || error.is(Reason::NotEmpty) => {}
                // It is gone, by us or by another client.
                Err(error) if error.outcome() == Outcome::Unknown && !error.needs_new_session() => {
                    let is_gone = waiting::is_gone(&self.client, &self.path, stat.czxid).await;
                    // The first error says what is not known.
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

/// The outcome of a write without an answer, as far as known.
#[derive(Debug)]
enum Found {
    /// It has made this version.
    Applied(Version),
    NotApplied,
    Unknown,
}
