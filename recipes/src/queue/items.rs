//! Putting, locking and taking the items in a directory. All queue recipes share this code.
//!
//! An item is a child of the directory. A consumer locks it by creating two ephemeral children in
//! it: `taken`, which only one consumer can create, and one with a unique name. A znode with
//! children cannot be deleted, so no other client can take a locked item, even with a library that
//! does not know this scheme. The item is unlocked when the consumer's session ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::operation::Sent;
use quorate_client::watch::{Item as WatchItem, WatchStream};
use quorate_client::{
    AclEntry, Client, Error as ClientError, EventType, Outcome, Read, Reason, SessionId, Stat,
    Unfinished,
};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};

use crate::Error;
use crate::queue::item_name::{Entry, Style, order};
use crate::queue::listing::{Listing, Search};
use crate::shared::directory::{Kind, claim_with_acl};
use crate::shared::mark::{Mark, is_mark, new_name};
use crate::shared::retry::Retry;
use crate::shared::waiting::{self, Backoff};

/// The child that locks an item.
const TAKEN: &str = "taken";
/// Maximum attempts at an operation whose responses are lost or whose znodes keep disappearing.
const ATTEMPTS: u32 = 16;
/// Maximum number of items read in one request.
const BATCH: usize = 64;
/// The pause between attempts in the background.
const PAUSE: Duration = Duration::from_millis(50);

/// The wall clock, which must be synchronized across machines.
pub(crate) type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// One handle's view of the queue's directory.
#[derive(Clone)]
pub(crate) struct Items {
    pub(crate) client: Client,
    pub(crate) path: String,
    kind: Kind,
    style: Style,
    pub(crate) identity: Arc<str>,
    pub(crate) acl: Vec<AclEntry>,
    pub(crate) bound: Option<usize>,
    pub(crate) clock: Clock,
    is_claimed: Arc<AtomicBool>,
    has_warned: Arc<AtomicBool>,
    mark: Arc<Mutex<Mark>>,
    listing: Arc<parking_lot::Mutex<Option<Arc<Listing>>>>,
}

impl std::fmt::Debug for Items {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Items")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// The result of a read of the directory.
enum Look {
    Locked(Item),
    /// No item is available. Contains the time until the next delayed item is due, if any.
    Nothing(Option<Duration>),
}

impl Items {
    pub(crate) fn new(client: &Client, path: &str, kind: Kind, style: Style) -> Self {
        let clock = client.clock();
        Self {
            client: client.clone(),
            path: path.to_owned(),
            kind,
            style,
            identity: "".into(),
            acl: vec![AclEntry::open()],
            bound: None,
            clock: Arc::new(move || clock.wall()),
            is_claimed: Arc::default(),
            has_warned: Arc::default(),
            mark: Arc::new(Mutex::new(Mark::new(client, path))),
            listing: Arc::default(),
        }
    }

    async fn claim(&self) -> Result<(), Error> {
        if !self.is_claimed.load(Ordering::Relaxed) {
            claim_with_acl(&self.client, &self.path, self.kind, &self.acl).await?;
            self.is_claimed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the items in queue order, or none if the directory does not exist.
    async fn entries(&self) -> Result<Vec<Entry>, Error> {
        Ok(self.list().await?.0)
    }

    /// Like `entries`, and also returns the directory's stat.
    async fn list(&self) -> Result<(Vec<Entry>, Stat), Error> {
        let (names, stat) =
            match waiting::read(&self.client, || self.client.children(&self.path)).await {
                Ok(listed) => listed,
                Err(error) if error.is(Reason::NoNode) => {
                    self.is_claimed.store(false, Ordering::Relaxed);
                    return Ok(Default::default());
                }
                Err(error) => return Err(error.into()),
            };
        let mut entries = Vec::with_capacity(names.len());
        for name in names {
            match self.style.parse(&name) {
                Some(entry) => entries.push(entry),
                None if is_mark(&name) => {}
                None => {
                    if !self.has_warned.swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            path = self.path,
                            name,
                            "ignoring a child that is not a queue item"
                        );
                    }
                }
            }
        }
        order(&mut entries);
        Ok((entries, stat))
    }

    pub(crate) async fn count(&self) -> Result<usize, Error> {
        self.claim().await?;
        Ok(self.entries().await?.len())
    }

    /// Atomically enqueues `items` with one rank. Returns false if they would exceed the bound.
    pub(crate) async fn put(&self, rank: u64, items: &[Bytes]) -> Result<bool, Error> {
        self.put_as(&self.style.prefix(rank), items).await
    }

    async fn put_as(&self, prefix: &str, items: &[Bytes]) -> Result<bool, Error> {
        if items.is_empty() {
            return Ok(true);
        }
        let mut mark = self.mark.lock().await;
        let mut backoff = Backoff::new(&self.client);
        let mut retry = Retry::new(&self.client);
        let mut attempts = 0;
        while attempts < ATTEMPTS {
            attempts += 1;
            self.claim().await?;
            let session = self.client.session();
            mark.next(session);
            let mut steps = self.client.transaction();
            // In a bounded queue, every put increments the directory's version, so concurrent puts
            // conflict instead of exceeding the bound.
            if let Some(bound) = self.bound {
                let (data, stat) = match self.client.get(&self.path).await {
                    Err(error) if error.is(Reason::NoNode) => {
                        self.is_claimed.store(false, Ordering::Relaxed);
                        continue;
                    }
                    read => read?,
                };
                // The children include marks, so only a listing can show that the queue is full.
                let children = usize::try_from(stat.num_children).unwrap_or(bound);
                let room = bound.checked_sub(items.len());
                if Some(children) > room && Some(self.entries().await?.len()) > room {
                    return Ok(false);
                }
                steps = steps.set(&self.path, data).if_version(stat.version);
            }
            for item in items {
                let path = format!("{}/{prefix}", self.path);
                steps = steps.create(&path, item).sequential().acl(&self.acl[..]);
            }
            let at = items.len() + usize::from(self.bound.is_some());
            let Err(error) = mark.add_to(steps, false, &self.acl).await else {
                mark.exists = true;
                return Ok(true);
            };
            if error.outcome() == Outcome::NotApplied {
                if error.target().index() == Some(at) && mark.learn(&error) {
                    continue;
                }
                if error.is(Reason::NoNode) {
                    self.is_claimed.store(false, Ordering::Relaxed);
                    mark.exists = false;
                    continue;
                }
                if error.is(Reason::BadVersion) {
                    // Another put won the race. Back off so that concurrent puts take turns. The queue
                    // has made progress, so this is no reason to give up.
                    attempts -= 1;
                    backoff.wait().await;
                    continue;
                }
                return Err(error.into());
            }
            match self.was_put(&mark, session).await {
                Ok(Some(true)) => {
                    mark.exists = true;
                    return Ok(true);
                }
                Ok(Some(false)) => retry.pause_if_refused(&error).await,
                Ok(None) | Err(_) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: self.path.clone(),
            attempts: ATTEMPTS,
        })
    }

    /// Enqueues an item again after it was taken. Retries transient failures, across sessions if
    /// necessary.
    async fn put_again(&self, prefix: &str, item: Bytes) -> Result<(), Error> {
        let mut retry = Retry::new(&self.client);
        let items = [item];
        loop {
            let session = self.client.session();
            match self.put_as(prefix, &items).await {
                Ok(_) => return Ok(()),
                Err(Error::Client(error)) if error.outcome() == Outcome::NotApplied => {
                    if !retry.wait_after(&self.client, session, &error).await {
                        return Err(error.into());
                    }
                }
                Err(Error::Contended { .. }) => retry.pause().await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether the last put was applied, or `None` if that cannot be determined.
    async fn was_put(
        &self,
        mark: &Mark,
        session: Option<SessionId>,
    ) -> Result<Option<bool>, ClientError> {
        waiting::read(&self.client, || self.client.sync(&self.path)).await?;
        let read = waiting::read(&self.client, || self.client.get(&mark.path)).await;
        let is_same_session = session.is_some() && self.client.session() == session;
        match read {
            Ok((data, _)) => Ok(Some(mark.is_of_last_write(&data))),
            // An applied put leaves a mark, which disappears only with its session, or with the
            // directory and all its items.
            Err(error) if error.is(Reason::NoNode) => Ok(is_same_session.then_some(false)),
            Err(error) => Err(error),
        }
    }

    /// Enqueues `items`, waiting for capacity if necessary.
    pub(crate) async fn put_when_there_is_room(
        &self,
        rank: u64,
        items: &[Bytes],
    ) -> Result<(), Error> {
        if self.bound.is_some_and(|bound| items.len() > bound) {
            let what = "the batch has more items than the queue's bound";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        loop {
            if self.put(rank, items).await? {
                return Ok(());
            }
            let read =
                waiting::read(&self.client, || self.client.children(&self.path).watch()).await;
            let ((names, _), watcher) = match read {
                // The next attempt recreates the directory.
                Err(error) if error.is(Reason::NoNode) => continue,
                read => read?,
            };
            let count = names.iter().filter(|name| self.style.parse(name).is_some());
            if count.count() + items.len() > self.bound.unwrap_or(usize::MAX) {
                // The items are counted again after any event.
                watcher.changed().await.ok();
            }
        }
    }

    /// Locks and returns the first available item, if there is one.
    pub(crate) async fn try_lock(&self) -> Result<Option<Item>, Error> {
        Ok(match self.look().await? {
            Look::Locked(item) => Some(item),
            Look::Nothing(_) => None,
        })
    }

    /// Waits for an available item and locks it.
    pub(crate) async fn lock(&self) -> Result<Item, Error> {
        // Usually an item is available, and no watch is needed.
        if let Look::Locked(item) = self.look().await? {
            return Ok(item);
        }
        loop {
            // From here on, no new item is missed.
            let mut events =
                waiting::read(&self.client, || self.client.watch(&self.path).recursive()).await?;
            loop {
                let due = match self.look().await? {
                    Look::Locked(item) => return Ok(item),
                    Look::Nothing(due) => due,
                };
                let is_over = tokio::select! {
                    told = self.told(&mut events) => told.is_err(),
                    () = sleep(due) => false,
                };
                // The watch has ended. The next request either runs in a new session or fails.
                if is_over {
                    break;
                }
                // One scan covers all pending events.
                while events.try_next().is_some() {}
            }
        }
    }

    /// Waits until an item may have become available.
    async fn told(&self, events: &mut WatchStream) -> Result<(), quorate_client::watch::End> {
        loop {
            match events.next().await? {
                WatchItem::Event(event) => {
                    let below = event.path.strip_prefix(&self.path);
                    let below = below.and_then(|below| below.strip_prefix('/'));
                    let is_relevant = match below {
                        Some(name) if !name.contains('/') => {
                            event.kind == EventType::NodeCreated && self.style.parse(name).is_some()
                        }
                        Some(name) => {
                            event.kind == EventType::NodeDeleted && name.ends_with("/taken")
                        }
                        None => false,
                    };
                    if is_relevant {
                        return Ok(());
                    }
                }
                // Events may have been missed.
                _ => return Ok(()),
            }
        }
    }

    async fn look(&self) -> Result<Look, Error> {
        self.claim().await?;
        if let Some(item) = self.lock_listed().await? {
            return Ok(Look::Locked(item));
        }
        let (mut entries, listed) = self.list().await?;
        *self.listing.lock() = Listing::of(self.style, listed, &entries).map(Arc::new);
        let mut due_in = None;
        if self.style == Style::Time {
            let now = millis((self.clock)());
            let due = entries.partition_point(|entry| entry.rank <= now);
            let next = entries.get(due);
            due_in = next.map(|entry| Duration::from_millis(entry.rank - now));
            entries.truncate(due);
        }
        let mut entries = &entries[..];
        let mut forbidden = None;
        // The first item is usually available.
        if let Some((first, rest)) = entries.split_first() {
            if let Some(item) = self.lock_if_allowed(&first.name, &mut forbidden).await? {
                return Ok(Look::Locked(item));
            }
            entries = rest;
        }
        for batch in entries.chunks(BATCH) {
            let reads = || {
                let mut reads = self.client.read_many();
                for entry in batch {
                    reads = reads.children(&format!("{}/{}", self.path, entry.name));
                }
                reads
            };
            let reads = waiting::read(&self.client, reads).await?;
            for (entry, read) in batch.iter().zip(reads) {
                let may_be_free = match read {
                    Read::Children(names) => names.is_empty(),
                    Read::Failed(reason) => reason == Reason::NoAuth,
                    _ => false,
                };
                if may_be_free
                    && let Some(item) = self.lock_if_allowed(&entry.name, &mut forbidden).await?
                {
                    return Ok(Look::Locked(item));
                }
            }
        }
        forbidden.map_or(Ok(Look::Nothing(due_in)), Err)
    }

    /// Locks the first available item of the last listing. `None` says nothing about the queue.
    async fn lock_listed(&self) -> Result<Option<Item>, Error> {
        let Some(listing) = self.listing.lock().clone() else {
            return Ok(None);
        };
        let due = match self.style {
            Style::Time => millis((self.clock)()),
            Style::Plain | Style::Priority => u64::MAX,
        };
        let (queue, mut search) = ((&self.client, &*self.path), Search::default());
        while let Some(names) = listing.search(queue, due, &mut search).await {
            for name in names {
                if let Some(item) = self.lock_if_allowed(&name, &mut None).await? {
                    return Ok(Some(item));
                }
            }
        }
        Ok(None)
    }

    /// Like `lock_one`, but stores an ACL error in `forbidden`. An inaccessible item must not block
    /// those behind it, so the error is reported only if no other item is available.
    async fn lock_if_allowed(
        &self,
        name: &str,
        forbidden: &mut Option<Error>,
    ) -> Result<Option<Item>, Error> {
        match self.lock_one(name).await {
            Err(error) if error.is(Reason::NoAuth) => {
                forbidden.get_or_insert(error);
                Ok(None)
            }
            locked => locked,
        }
    }

    /// Locks the item `name`. Returns `None` if it is already locked or no longer exists.
    async fn lock_one(&self, name: &str) -> Result<Option<Item>, Error> {
        let path = format!("{}/{name}", self.path);
        let mut retry = Retry::new(&self.client);
        for _ in 0..ATTEMPTS {
            let mut held = Held {
                client: self.client.clone(),
                taken: format!("{path}/{TAKEN}"),
                own: format!("{path}/{}", new_name(&self.client)),
                session: self.client.session(),
                runtime: Handle::current(),
                is_armed: true,
            };
            let steps = self.client.transaction();
            let steps = steps.create(&held.taken, self.identity.as_bytes());
            let steps = steps.ephemeral().acl(&self.acl[..]);
            let steps = steps.create(&held.own, b"").ephemeral();
            let locking = steps.acl(&self.acl[..]).send();
            let reading = self.client.get(&path).send();
            let Err(error) = locking.await else {
                return self.locked(path, held, Some(reading)).await;
            };
            if error.outcome() == Outcome::NotApplied {
                held.is_armed = false;
                return match error.reason() {
                    Some(Reason::NodeExists | Reason::NoNode | Reason::NoChildrenForEphemerals) => {
                        Ok(None)
                    }
                    _ => Err(error.into()),
                };
            }
            waiting::read(&self.client, || self.client.sync(&path)).await?;
            if waiting::read(&self.client, || self.client.exists(&held.own))
                .await?
                .is_some()
            {
                return self.locked(path, held, None).await;
            }
            // The lock was never created, or was deleted with its session.
            held.is_armed = false;
            retry.pause_if_refused(&error).await;
        }
        Err(Error::Contended {
            path,
            attempts: ATTEMPTS,
        })
    }

    async fn locked(
        &self,
        path: String,
        held: Held,
        reading: Option<Sent<(Bytes, Stat)>>,
    ) -> Result<Option<Item>, Error> {
        let read = match reading {
            Some(reading) => reading.await,
            None => waiting::read(&self.client, || self.client.get(&path)).await,
        };
        let data = match read {
            Ok((data, _)) => data,
            Err(error) if error.is_retryable() => {
                match waiting::read(&self.client, || self.client.get(&path)).await {
                    Ok((data, _)) => data,
                    Err(error) => return Err(error.into()),
                }
            }
            // Another client has deleted the item recursively.
            Err(error) if error.is(Reason::NoNode) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        Ok(Some(Item { path, data, held }))
    }

    /// Locks an item and dequeues it. The item is either returned or left in the queue.
    pub(crate) async fn take(&self) -> Result<Bytes, Error> {
        loop {
            let item = self.lock().await?;
            match self.finish(item).await {
                Ok(Some(data)) => return Ok(data),
                Ok(None) => {}
                Err(error) if is_stuck(&error) => {
                    return self.try_take().await?.ok_or(error);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Like `take`, but returns `None` if no item is available.
    pub(crate) async fn try_take(&self) -> Result<Option<Bytes>, Error> {
        let mut forbidden = None;
        while let Some(item) = self.try_lock().await? {
            match self.finish(item).await {
                Ok(Some(data)) => return Ok(Some(data)),
                Ok(None) => {}
                Err(error) if is_stuck(&error) => {
                    forbidden.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        forbidden.map_or(Ok(None), Err)
    }

    /// Dequeues a locked item in a separate task, which puts it back behind the others if the
    /// caller is cancelled. Returns `None` if the session has ended and so unlocked the item.
    async fn finish(&self, item: Item) -> Result<Option<Bytes>, Error> {
        let (sender, receiver) = oneshot::channel();
        let (items, unfinished) = (self.clone(), self.client.unfinished());
        self.client.process().spawn(async move {
            let data = item.data.clone();
            let prefix = prefix_of(&item.path).to_owned();
            let result = item.done().await;
            let answer = result.map(|()| Unclaimed {
                claim: Some((items, prefix, data, unfinished)),
                runtime: Handle::current(),
            });
            // If the caller was cancelled, the item is dropped here, which puts it back.
            sender.send(answer).ok();
        });
        match receiver.await {
            Ok(Ok(unclaimed)) => Ok(unclaimed.claim()),
            Ok(Err(Error::ItemLost { .. })) | Err(_) => Ok(None),
            Ok(Err(error)) => Err(error),
        }
    }

    /// Lists the locked items, with the identities of their consumers.
    pub(crate) async fn taken(&self) -> Result<Vec<Taken>, Error> {
        self.claim().await?;
        let entries = self.entries().await?;
        let mut taken = Vec::new();
        for batch in entries.chunks(BATCH) {
            let reads = || {
                let mut reads = self.client.read_many();
                for entry in batch {
                    reads = reads.get(&format!("{}/{}/{TAKEN}", self.path, entry.name));
                }
                reads
            };
            for (entry, read) in batch.iter().zip(waiting::read(&self.client, reads).await?) {
                if let Read::Data(identity, _) = read {
                    taken.push(Taken {
                        name: entry.name.clone(),
                        by: String::from_utf8_lossy(&identity).into_owned(),
                    });
                }
            }
        }
        Ok(taken)
    }
}

/// Returns true if an item's ACL allowed us to lock it but not to take or unlock it. The item stays
/// locked until the session ends, but those behind it may be available. A denial by the directory's
/// ACL is different, because it applies to every item.
fn is_stuck(error: &Error) -> bool {
    matches!(error, Error::Client(error)
        if error.is(Reason::NoAuth) && error.target().index() == Some(0))
}

async fn sleep(span: Option<Duration>) {
    match span {
        Some(span) => tokio::time::sleep(span).await,
        None => std::future::pending().await,
    }
}

/// Returns milliseconds since the Unix epoch, or 0 for earlier times.
pub(crate) fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// A description of a queue item that a consumer has locked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Taken {
    /// The name of the item's znode.
    pub name: String,
    /// The identity of the consumer.
    pub by: String,
}

/// A dequeued item that is put back if it is dropped before being claimed.
struct Unclaimed {
    /// `Unfinished` delays closing the client while the item exists only in memory.
    claim: Option<(Items, String, Bytes, Unfinished)>,
    runtime: Handle,
}

impl Unclaimed {
    fn claim(mut self) -> Option<Bytes> {
        self.claim.take().map(|(_, _, data, _)| data)
    }
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if let Some((mut items, prefix, data, unfinished)) = self.claim.take() {
            // Ignore the bound, because the item was already admitted once.
            items.bound = None;
            // The item may be dropped outside the runtime.
            let _runtime = self.runtime.enter();
            let process = items.client.process().clone();
            process.spawn(async move {
                if let Err(error) = items.put_again(&prefix, data).await {
                    tracing::warn!(path = items.path, %error, "cannot put an item back in the queue");
                }
                drop(unfinished);
            });
        }
    }
}

/// A locked queue item that a consumer is processing.
///
/// No other consumer receives the item while it is locked. If this value is dropped or the session
/// ends, the item is unlocked in its original position and redelivered.
#[derive(Debug)]
#[must_use = "dropping it puts the item back"]
pub struct Item {
    path: String,
    data: Bytes,
    held: Held,
}

impl Item {
    /// The data that was put.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// Returns the item's path. It is the same on every redelivery, so it can serve as a
    /// deduplication key.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Acknowledges the item and removes it from the queue.
    ///
    /// Cancel safe: if the future is dropped early, the item is either removed or put back.
    ///
    /// # Errors
    ///
    /// [`Error::ItemLost`] if the session has ended and the item is redelivered; client errors. The
    /// outcome is unknown only if the session ends during this call.
    pub async fn done(mut self) -> Result<(), Error> {
        let held = &self.held;
        let mut retry = Retry::new(&held.client);
        for _ in 0..ATTEMPTS {
            let steps = held.client.transaction().delete(&held.own);
            let steps = steps.delete(&held.taken).delete(&self.path);
            let Err(error) = steps.await else {
                self.held.is_armed = false;
                return Ok(());
            };
            if error.outcome() == Outcome::NotApplied {
                // The lock ended with the session.
                if error.is(Reason::NoNode) || matches!(error, ClientError::SessionExpired { .. }) {
                    let path = self.path.clone();
                    return Err(Error::ItemLost { path });
                }
                return Err(error.into());
            }
            let client = &held.client;
            let read = async {
                waiting::read(client, || client.sync(&self.path)).await?;
                waiting::read(client, || client.read_many().get(&self.path).get(&held.own)).await
            };
            // Return the original error, which reports the unknown outcome.
            let Ok(read) = read.await else {
                return Err(error.into());
            };
            let is_there = |at: usize| matches!(read.get(at), Some(Read::Data(..)));
            match (is_there(0), is_there(1)) {
                // Nothing has changed, so retry.
                (true, true) => retry.pause_if_refused(&error).await,
                (true, false) => {
                    let path = self.path.clone();
                    return Err(Error::ItemLost { path });
                }
                // While the session lives, only the lock's owner can have deleted the item.
                (false, _) if client.session() == held.session => {
                    self.held.is_armed = false;
                    return Ok(());
                }
                (false, _) => return Err(error.into()),
            }
        }
        Err(Error::Contended {
            path: self.path.clone(),
            attempts: ATTEMPTS,
        })
    }

    /// Unlocks the item in its original position and waits for that. Dropping the item does the
    /// same in the background.
    ///
    /// Cancel safe: the operation continues in the background.
    ///
    /// # Errors
    ///
    /// Client errors. The item is unlocked at the latest when the session ends.
    pub async fn put_back(mut self) -> Result<(), Error> {
        self.held.is_armed = false;
        let releasing = self.held.client.process().spawn(self.held.release());
        match releasing.await {
            Ok(result) => Ok(result?),
            Err(_) => Ok(()),
        }
    }
}

/// Returns an item's name without its sequence number.
fn prefix_of(path: &str) -> &str {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    let head = name.trim_end_matches(|c: char| c.is_ascii_digit());
    // A wrapped sequence number has a minus sign, which is not part of the prefix.
    match head.strip_suffix("--") {
        Some(_) => &head[..head.len() - 1],
        None => head,
    }
}

/// The two children that lock an item. Dropping this value deletes them.
#[derive(Debug)]
struct Held {
    client: Client,
    taken: String,
    own: String,
    /// The session at the time of locking.
    session: Option<SessionId>,
    runtime: Handle,
    is_armed: bool,
}

impl Held {
    /// Deletes both children, retrying until they are gone or the session ends.
    fn release(&self) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let (client, own, taken) = (self.client.clone(), self.own.clone(), self.taken.clone());
        let send = move || client.transaction().delete(&own).delete(&taken).send();
        // Send now, so that the request is ordered before later ones.
        let mut sent = send();
        async move {
            loop {
                match sent.await {
                    Ok(_) => return Ok(()),
                    // The lock was never created, or was deleted with its session.
                    Err(error) if error.is(Reason::NoNode) => return Ok(()),
                    Err(error)
                        if !error.needs_new_session()
                            && (error.is_retryable() || error.outcome() == Outcome::Unknown) => {}
                    Err(error) => return Err(error),
                }
                tokio::time::sleep(PAUSE).await;
                sent = send();
            }
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.is_armed {
            // The lock may be dropped outside the runtime.
            let _runtime = self.runtime.enter();
            let releasing = self.release();
            self.client.process().spawn(async move {
                releasing.await.ok();
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_of_recovers_the_original_prefix() {
        for style in [Style::Plain, Style::Priority, Style::Time] {
            let prefix = style.prefix(100);
            for number in ["0000000000", "2147483648", "-000000005", "-2147483648"] {
                let path = format!("/a-1/queue/{prefix}{number}");
                assert_eq!(prefix_of(&path), prefix, "{path}");
            }
        }
    }
}
