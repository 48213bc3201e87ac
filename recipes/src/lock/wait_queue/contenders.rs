//! The queue of contenders for a lock: joins it, and reads who is in it.
//!
//! A contender is an ephemeral sequential child of the directory. Each watches only the nearest
//! predecessor that excludes it, so a release does not wake every waiter.
//!
//! Holders from other libraries are never silently ignored. We wait for contenders of known
//! libraries, and for any other znode that is ephemeral and numbered. A holder that has no queue
//! position cannot be waited for, so it causes an error. All other children are logged.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::operation::{Pair, Sent};
use quorate_client::{AclEntry, Client, Reason, SessionId, Stat};

use crate::Error;
use crate::lock::layout::mark::{is_ours, split_mark};
use crate::lock::layout::naming::{self, Child, Naming, Parsed, Role};
use crate::lock::layout::rank::Rank;
use crate::lock::layout::record::{Record, StoredRecord};
use crate::lock::layout::{companion, latch_key};
use crate::lock::rules::latch_order;
use crate::lock::rules::position::Candidate;
use crate::lock::wait_queue::place::{Place, delete_in_background};
use crate::shared::directory::{self, Kind, Lifetime, refuse_strangers};

/// Size above which the cache of unknown children is pruned of those that no longer exist.
const STRANGERS_MAX: usize = 128;
/// Maximum number of unknown children that are read in one pipelined batch.
const PIPELINED: usize = 64;

/// The queue in one directory, and the options for joining it.
#[derive(Clone, Debug)]
pub(crate) struct Contenders {
    pub(crate) client: Client,
    pub(crate) path: String,
    pub(crate) kind: Kind,
    pub(crate) acl: Vec<AclEntry>,
    /// The lifetime of the directory, if it has to be created.
    pub(crate) lifetime: Lifetime,
    /// Maps each unrecognized child to whether we wait for it, so that none is logged twice.
    strangers: Arc<Mutex<HashMap<String, bool>>>,
    /// Whether the directory is known to belong to this kind of recipe.
    claimed: Arc<Mutex<bool>>,
    /// Whether the last contender that read the queue with its create found others there.
    pub(super) was_contended: Arc<Mutex<bool>>,
    /// The highest latch key in the latest listing of an election's candidates.
    latch_key: Arc<Mutex<u64>>,
}

impl Contenders {
    pub(crate) fn new(client: &Client, path: &str, kind: Kind) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            kind,
            acl: vec![AclEntry::open()],
            lifetime: Lifetime::Persistent,
            strangers: Arc::default(),
            claimed: Arc::default(),
            was_contended: Arc::default(),
            latch_key: Arc::default(),
        }
    }

    pub(crate) fn child(&self, name: &str) -> String {
        match self.path.as_str() {
            "/" => format!("/{name}"),
            path => format!("{path}/{name}"),
        }
    }

    /// Joins the end of the queue. The znode's data is `identity`, or the session ID by default.
    ///
    /// Cancel safe: no znode is left behind.
    pub(crate) async fn join(
        &self,
        (naming, rank): (Naming, Option<Rank>),
        role: Role,
        identity: Option<&str>,
    ) -> Result<Place, Error> {
        let mut corrected = None;
        loop {
            let Some(session) = self.client.session() else {
                // The client is between sessions or closed for good. This request reveals which.
                self.client.exists(&self.path).await?;
                continue;
            };
            self.claim().await?;
            let (create, identity) =
                self.create(session, (naming, rank), role, identity, corrected);
            match create.await {
                Ok(pair) => {
                    let Some(mut place) = self.place(pair, session, &identity) else {
                        continue;
                    };
                    if role != Role::Lead || place.companion.is_none() {
                        return Ok(place);
                    }
                    let candidates = self.read().await?;
                    corrected = latch_order::correction(place.name(), &candidates);
                    if corrected.is_none() {
                        place.first_list = Some(candidates);
                        return Ok(place);
                    }
                }
                // The directory was deleted.
                Err(error) if error.is(Reason::NoNode) => self.disclaim(),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Sends the request that creates a contender's znodes, and returns it with their identity.
    /// Without a `key`, a candidate takes its latch key from the latest listing.
    pub(crate) fn create(
        &self,
        session: SessionId,
        (naming, rank): (Naming, Option<Rank>),
        role: Role,
        identity: Option<&str>,
        key: Option<u64>,
    ) -> (Sent<Pair>, String) {
        let is_universal =
            naming == Naming::Universal && rank.is_none() && self.kind != Kind::Semaphore;
        let prefix = match role {
            Role::Lead if is_universal => latch_key::prefix(key.unwrap_or(*self.latch_key.lock())),
            _ => naming::prefix(self.kind, naming, role, session.get()),
        };
        let prefix = rank.map(Rank::label).unwrap_or_default() + &prefix;
        let identity = identity.map_or_else(|| session.to_string(), str::to_owned);
        let create = self.client.create(&self.child(&prefix), &identity);
        let create = create.ephemeral().sequential().acl(self.acl.clone());
        let companion = is_universal.then(|| naming::companion_prefix(role));
        (create.send_with_companion(companion), identity)
    }

    /// Returns `None`, and deletes the znodes, if a later session than `session` may have created them.
    pub(crate) fn place(&self, pair: Pair, session: SessionId, identity: &str) -> Option<Place> {
        let owner = SessionId::new(pair.created.stat.ephemeral_owner);
        if owner.or(self.client.session()) != Some(session) {
            delete_in_background(&self.client, &pair.created.path, pair.companion.as_deref());
            return None;
        }
        Some(Place::new(self.client.clone(), pair, session, identity))
    }

    pub(crate) fn is_claimed(&self) -> bool {
        *self.claimed.lock()
    }

    pub(crate) fn set_claimed(&self, is_claimed: bool) {
        *self.claimed.lock() = is_claimed;
    }

    /// Ensures that the directory exists and does not belong to another recipe. Success is cached.
    pub(crate) async fn claim(&self) -> Result<(), Error> {
        if self.is_claimed() {
            return Ok(());
        }
        directory::claim_as(
            &self.client,
            &self.path,
            self.kind,
            &self.acl,
            self.lifetime,
        )
        .await?;
        // Reject a directory that has another recipe's contenders before creating ours.
        let (names, _) = match self.client.children(&self.path).await {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            children => children?,
        };
        self.candidates(&names).await?;
        self.set_claimed(true);
        Ok(())
    }

    /// Makes the next `claim` check the directory again, after it was found missing.
    pub(crate) fn disclaim(&self) {
        self.set_claimed(false);
    }

    /// Returns the contenders among the children `names`. Other children are logged once each.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::OtherRecipe`]. [`Error::Foreign`]: others hold something here without a place in the line.
    /// Those of any read.
    pub(crate) async fn candidates(&self, names: &[String]) -> Result<Vec<Candidate>, Error> {
        let mut candidates = Vec::with_capacity(names.len());
        let paired: HashSet<&str> = names
            .iter()
            .filter_map(|it| companion::mark_of(it))
            .collect();
        let (mut numbered, mut strangers, mut hexadecimal) = (Vec::new(), Vec::new(), Vec::new());
        for name in names {
            let parsed = match Child::of(name) {
                Child::Contender(parsed) => parsed,
                Child::Companion => continue,
                Child::Numbered(parsed) => {
                    numbered.push(self.unknown(name, parsed));
                    continue;
                }
                Child::Other(found) => return Err(self.foreign(found)),
                Child::Hexadecimal => {
                    hexadecimal.push(name);
                    continue;
                }
                Child::Leases if self.has_leases(names).await? => {
                    return Err(self.foreign(
                        "the leases of a Curator InterProcessSemaphoreMutex (use a Semaphore with \
                         1 permit to share it)",
                    ));
                }
                Child::Leases | Child::Stranger => {
                    strangers.push(name);
                    continue;
                }
            };
            if let Some(found) = parsed.other_recipe(self.kind)
                && !(found == Kind::ReadWriteLock && self.will_withdraw(name).await?)
            {
                return Err(Error::OtherRecipe {
                    path: self.path.clone(),
                    wanted: self.kind,
                    found,
                });
            }
            let mark = split_mark(name);
            candidates.push(Candidate {
                has_companion: mark.is_some_and(|(mark, _)| paired.contains(mark)),
                ..Candidate::new(name, parsed)
            });
        }
        if self.kind == Kind::Election {
            *self.latch_key.lock() = latch_order::highest(&candidates);
        }
        if !numbered.is_empty() || !strangers.is_empty() || !hexadecimal.is_empty() {
            self.forget_strangers_but(names);
            self.refuse_kazoo_semaphore(hexadecimal).await?;
            for name in strangers {
                self.note_stranger(name, false);
            }
            candidates.extend(self.ephemeral(numbered).await?);
        }
        Ok(candidates)
    }

    /// Returns true if the lock contender `name` will leave without intervention. This library's
    /// locks create their child before reading the directory, and withdraw on finding our record
    /// there, so their mistake must not fail the directory's rightful users.
    async fn will_withdraw(&self, name: &str) -> Result<bool, Error> {
        if !is_ours(name) || self.kind == Kind::Semaphore {
            return Ok(false);
        }
        let record = self.read_record().await?;
        Ok(record.is_some_and(|it| it.stat.data_length > 0))
    }

    /// Fails if the directory has a holder from a recipe that does not queue.
    ///
    /// # Errors
    ///
    /// [`Error::Foreign`]. Those of any read.
    pub(crate) async fn refuse_others(&self) -> Result<(), Error> {
        let (names, _) = match self.client.children(&self.path).await {
            Err(error) if error.is(Reason::NoNode) => return Ok(()),
            children => children?,
        };
        let hexadecimal = names
            .iter()
            .filter(|name| Child::of(name) == Child::Hexadecimal);
        self.refuse_kazoo_semaphore(Vec::from_iter(hexadecimal))
            .await?;
        let mut others = names.iter().filter_map(|name| match Child::of(name) {
            Child::Other(found) => Some(found),
            _ => None,
        });
        others
            .next()
            .map_or(Ok(()), |found| Err(self.foreign(found)))
    }

    /// Fails if one of these children is ephemeral. The others are nested locks, and are read only
    /// once.
    async fn refuse_kazoo_semaphore(&self, mut names: Vec<&String>) -> Result<(), Error> {
        names.retain(|name| !self.strangers.lock().contains_key(*name));
        for batch in names.chunks(PIPELINED) {
            let mut reads = Vec::with_capacity(batch.len());
            for name in batch {
                reads.push(self.client.exists(&self.child(name)).send());
            }
            for (name, read) in batch.iter().zip(reads) {
                let Some(stat) = read.await? else { continue };
                if SessionId::new(stat.ephemeral_owner).is_some() {
                    return Err(self.foreign("a holder of kazoo's Semaphore"));
                }
                self.strangers.lock().insert((*name).clone(), false);
            }
        }
        Ok(())
    }

    fn foreign(&self, found: &str) -> Error {
        Error::Foreign {
            path: self.path.clone(),
            found: found.to_owned(),
            wanted: "a queue of contenders",
        }
    }

    /// Builds a candidate for a contender from an unknown library, which is assumed to exclude us.
    fn unknown(&self, name: &str, mut parsed: Parsed) -> Candidate {
        if self.kind == Kind::Semaphore {
            parsed.role = Role::Permit;
        }
        Candidate::new(name, parsed)
    }

    /// Returns true if the child `leases` belongs to a Curator semaphore, rather than being a
    /// user's directory that happens to have this name.
    async fn has_leases(&self, names: &[String]) -> Result<bool, Error> {
        let leases = match self.client.children(&self.child("leases")).await {
            Ok((leases, _)) => leases,
            Err(error) if error.is(Reason::NoNode) => return Ok(false),
            Err(error) if error.is(Reason::NoAuth) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let is_lease =
            |name: &String| Parsed::of(name).is_some_and(|lease| lease.role == Role::Permit);
        // If there are no leases, a sibling named `locks` indicates a semaphore.
        if !leases.is_empty() || !names.iter().any(|name| name == "locks") {
            return Ok(leases.iter().any(is_lease));
        }
        match self.client.get(&self.child("leases")).await {
            // `leases` may itself be an idle lock.
            Ok((data, _)) => Ok(directory::owner(&data).is_none_or(|kind| kind == Kind::Semaphore)),
            Err(error) if error.is(Reason::NoNode) => Ok(false),
            Err(error) if error.is(Reason::NoAuth) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the unknown children that are ephemeral and so may hold the lock. Each is read only
    /// once, because a znode's type never changes.
    async fn ephemeral(&self, strangers: Vec<Candidate>) -> Result<Vec<Candidate>, Error> {
        let (known, new): (Vec<_>, Vec<_>) = {
            let known = self.strangers.lock();
            let strangers = strangers.into_iter();
            strangers
                .map(|stranger| (known.get(&stranger.name).copied(), stranger))
                .partition(|(contends, _)| contends.is_some())
        };
        let contends = |(contends, stranger)| (contends == Some(true)).then_some(stranger);
        let mut waited_for: Vec<_> = known.into_iter().filter_map(contends).collect();
        for batch in new.chunks(PIPELINED) {
            let reads: Vec<_> = batch
                .iter()
                .map(|(_, stranger)| self.client.exists(&self.child(&stranger.name)).send())
                .collect();
            for ((_, stranger), read) in batch.iter().zip(reads) {
                let Some(stat) = read.await? else { continue };
                let is_ephemeral = SessionId::new(stat.ephemeral_owner).is_some();
                self.note_stranger(&stranger.name, is_ephemeral);
                if is_ephemeral {
                    waited_for.push(stranger.clone());
                }
            }
        }
        Ok(waited_for)
    }

    fn note_stranger(&self, name: &str, is_waited_for: bool) {
        let known = self.strangers.lock().insert(name.to_owned(), is_waited_for);
        match is_waited_for {
            _ if known.is_some() => {}
            true => tracing::warn!(path = %self.path, name,
                "waiting for an unrecognized child, which may be a contender from another library"),
            false => tracing::warn!(path = %self.path, name,
                "ignoring a child that is not a contender"),
        }
    }

    fn forget_strangers_but(&self, names: &[String]) {
        let mut strangers = self.strangers.lock();
        if strangers.len() > STRANGERS_MAX {
            let names: HashSet<&String> = names.iter().collect();
            strangers.retain(|name, _| names.contains(name));
        }
    }

    /// Reads the contenders, in no particular order. A directory that does not exist has none.
    pub(crate) async fn read(&self) -> Result<Vec<Candidate>, Error> {
        match self.client.children(&self.path).await {
            Ok((names, _)) => self.candidates(&names).await,
            Err(error) if error.is(Reason::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the directory's record. Returns `None` if the directory does not exist.
    pub(crate) async fn read_record(&self) -> Result<Option<StoredRecord>, Error> {
        self.seen(self.client.get(&self.path).await)
    }

    /// Parses the record from the result of reading the directory's znode.
    pub(crate) fn seen(
        &self,
        read: Result<(Bytes, Stat), quorate_client::Error>,
    ) -> Result<Option<StoredRecord>, Error> {
        match read {
            Ok((data, stat)) => {
                refuse_strangers(&self.path, &data, self.kind)?;
                let record = Record::parse(self.kind, &data);
                Ok(Some(StoredRecord { record, stat }))
            }
            Err(error) if error.is(Reason::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns true if a Curator `LeaderLatch` waits directly behind the znode `name`, whose data must then not change.
    ///
    /// A latch ignores that event and sets no new watch. It would miss the deletion, and block the election for ever.
    pub(crate) async fn has_latch_behind(&self, name: &str) -> Result<bool, Error> {
        Ok(latch_order::is_watched_by_latch(name, &self.read().await?))
    }

    /// Sets the data of a contender's znode. Returns false if the znode no longer exists.
    pub(crate) async fn tell(&self, name: &str, data: String) -> Result<bool, Error> {
        tell(&self.client, &self.child(name), data).await
    }

    pub(crate) fn displaced(&self) -> Error {
        Error::Displaced {
            path: self.path.clone(),
        }
    }
}

/// Sets the data of a contender's znode. `false` if it has gone.
pub(crate) async fn tell(client: &Client, znode: &str, data: String) -> Result<bool, Error> {
    match client.set(znode, data).idempotent().await {
        Ok(_) => Ok(true),
        Err(error) if error.is(Reason::NoNode) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
