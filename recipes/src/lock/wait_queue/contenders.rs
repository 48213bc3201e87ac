//! The queue of contenders for a lock: their order, and which one each must wait for.
//!
//! A contender is an ephemeral sequential child of the directory. Each watches only the nearest
//! predecessor that excludes it, so a release does not wake every waiter.
//!
//! Holders from other libraries are never silently ignored. We wait for contenders of known
//! libraries, and for any other znode that is ephemeral and numbered. A holder that has no queue
//! position cannot be waited for, so it causes an error. All other children are logged.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_client::operation::{Pair, Sent};
use quorate_client::watch::Watcher;
use quorate_client::{AclEntry, Client, Reason, SessionId, Stat};

use crate::Error;
use crate::lock::election::transfer::RequestWatch;
use crate::lock::held_here;
use crate::lock::layout::naming::{self, Child, Naming, Parsed, Role};
use crate::lock::layout::rank::Rank;
use crate::lock::layout::token::FencingToken;
use crate::lock::layout::{companion, latch_key};
use crate::lock::options::OnSessionLoss;
use crate::lock::wait_queue::fast_path::FirstLook;
use crate::lock::wait_queue::grant::StoredRecord;
use crate::lock::wait_queue::revocation;
use crate::lock::wait_queue::successor::Next;
use crate::lock::wait_queue::wait_limit::{Obstacle, Waiting};
use crate::shared::directory::{self, Kind, Lifetime};
use crate::shared::sequence::Number;

/// Size above which the cache of unknown children is pruned of those that no longer exist.
const STRANGERS_MAX: usize = 128;
/// Maximum number of unknown children that are read in one pipelined batch.
const PIPELINED: usize = 64;

/// Selects the predecessors that a contender must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// All predecessors.
    All,
    /// All predecessors except readers.
    Writers,
    /// Up to N contenders may request permits concurrently, if all their predecessors support it.
    Ahead(usize),
}

/// A contender, as described by its znode name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) name: String,
    pub(crate) parsed: Parsed,
    pub(crate) has_companion: bool,
}

impl Candidate {
    fn new(name: &str, parsed: Parsed) -> Self {
        Self {
            name: name.to_owned(),
            parsed,
            has_companion: false,
        }
    }

    #[cfg(test)]
    pub(crate) fn of(name: &str) -> Option<Self> {
        Some(Self::new(name, Parsed::of(name)?))
    }

    pub(crate) fn number(&self) -> Number {
        self.parsed.number
    }

    /// A candidate that takes over shares its leader's sequence number, as can any candidate that
    /// was asked to take over earlier. Only one of them may lead, so names break the tie.
    fn comes_before(&self, other: &Self) -> bool {
        match self.number() == other.number() {
            true => self.name < other.name,
            false => self.number().comes_before(other.number()),
        }
    }
}

/// A contender's position in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// No predecessor blocks the contender.
    First,
    /// The contender must wait for the named predecessor.
    After(String),
    /// The contender is not in the queue.
    Missing,
}

/// Returns the position of the contender named `me`.
pub(crate) fn position(candidates: &[Candidate], me: &str, rule: Rule) -> Position {
    let Some(own) = candidates.iter().find(|candidate| candidate.name == me) else {
        return Position::Missing;
    };
    let nearest = in_the_way(candidates, own, rule).into_iter().next();
    nearest.map_or(Position::First, |other| Position::After(other.name.clone()))
}

/// Returns the predecessors that `own` must wait for, nearest first.
fn in_the_way<'a>(candidates: &'a [Candidate], own: &Candidate, rule: Rule) -> Vec<&'a Candidate> {
    let before = candidates.iter().filter(|other| other.comes_before(own));
    let mut before: Vec<&Candidate> = before.collect();
    before.sort_unstable_by(|one, other| {
        let distance = |other: &Candidate| own.number().distance_from(other.number());
        let by_name = || other.name.cmp(&one.name);
        distance(one).cmp(&distance(other)).then_with(by_name)
    });
    let mut places = 0;
    before.retain(|other| {
        places += 1;
        match rule {
            Rule::All => true,
            Rule::Writers => other.parsed.role != Role::Shared,
            Rule::Ahead(at_once) => places >= at_once || !naming::goes_ahead(&other.name),
        }
    });
    before
}

/// Sorts contenders into arrival order.
pub(crate) fn in_order(mut candidates: Vec<Candidate>) -> Vec<Candidate> {
    let Some(pivot) = candidates.first().map(Candidate::number) else {
        return candidates;
    };
    candidates.sort_by_key(|candidate| candidate.number().distance_from(pivot));
    candidates
}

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
    /// The highest latch key in the latest listing of an election's candidates.
    latch_key: Arc<Mutex<u64>>,
}

/// An entry in the queue. Dropping it deletes the znode in the background, retrying for as long as
/// the session lives.
#[derive(Debug)]
pub(crate) struct Place {
    client: Client,
    path: String,
    name: String,
    /// The path of the companion znode.
    pub(crate) companion: Option<String>,
    pub(crate) session: SessionId,
    /// The creation zxid, which increases along the queue. Zero if the server did not report it,
    /// which is the case for a place with a companion on Apache ZooKeeper before 3.8.4.
    pub(crate) created: FencingToken,
    /// The znode's data.
    pub(crate) identity: String,
    /// The leader that this place directly follows, and whose sequence number it shares.
    behind: Option<String>,
    /// The znode and companion that may have replaced the current ones, while the outcome of the
    /// move is unknown.
    moving_to: Option<(String, Option<String>)>,
    /// The listing that the latch key was checked against, kept for the wait to reuse.
    first_list: Option<Vec<Candidate>>,
    /// The record as read when the place became first. The grant's write starts from it.
    pub(crate) record: Option<StoredRecord>,
    /// The lock's stat, if the listing pipelined with the create showed this place as first.
    pub(crate) listed: Option<Stat>,
    /// The lock's stat just before the create. Only a contender with a lock delay reads it.
    pub(crate) before_joining: Option<Stat>,
    /// A watch on the znode, which contained no request when it was last read.
    pub(crate) requests: Option<Watcher>,
    runtime: tokio::runtime::Handle,
    /// If true, dropping the place does not delete the znode.
    is_kept: bool,
}

impl Place {
    fn new(client: Client, pair: Pair, session: SessionId, identity: &str) -> Self {
        let Pair { created, companion } = pair;
        let path = created.path;
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        Self {
            client,
            path,
            name,
            companion,
            session,
            created: FencingToken::of(created.stat.czxid),
            identity: identity.to_owned(),
            behind: None,
            moving_to: None,
            first_list: None,
            record: None,
            listed: None,
            before_joining: None,
            requests: None,
            runtime: tokio::runtime::Handle::current(),
            is_kept: false,
        }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns this place's position. A place that has lost its companion counts as missing,
    /// because kazoo would not wait for it.
    pub(crate) fn position(&self, candidates: &[Candidate], rule: Rule) -> Position {
        let is_whole = |it: &Candidate| it.name == self.name && it.has_companion;
        match self.companion.is_none() || candidates.iter().any(is_whole) {
            true => position(candidates, &self.name, rule),
            false => Position::Missing,
        }
    }

    /// Returns true, and keeps what the grant needs, if `look` shows this place as first.
    pub(crate) fn accept(&mut self, look: &FirstLook, rule: Rule) -> bool {
        let is_first = self.position(&look.candidates, rule) == Position::First;
        if is_first {
            (self.record, self.listed) = (Some(look.record.clone()), Some(look.listed));
            // Every earlier holder has left, and every later one has yet to join, so this zxid serves as well.
            if self.created.get() == 0 && look.candidates.len() == 1 {
                self.created = FencingToken::of(look.listed.pzxid);
            }
        }
        is_first
    }

    /// Returns true if a leader has chosen this place as its successor.
    pub(crate) fn is_chosen(&self) -> bool {
        self.behind.is_some()
    }

    /// Records a pending move to `path`, so that dropping the place also deletes the new znodes.
    pub(crate) fn may_move_to(&mut self, path: &str, companion: Option<&str>) {
        self.moving_to = Some((path.to_owned(), companion.map(str::to_owned)));
    }

    /// Records that the place has moved to `path`, directly behind `leader`.
    pub(crate) fn moved_to(&mut self, path: String, leader: String) {
        path.rsplit('/')
            .next()
            .unwrap_or_default()
            .clone_into(&mut self.name);
        self.path = path;
        if let Some((_, companion)) = self.moving_to.take_if(|(to, _)| *to == self.path) {
            self.companion = companion;
        }
        self.behind = Some(leader);
    }

    /// Consumes the place without deleting its znode.
    pub(crate) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // If the session has ended, the server deletes the znode, and the next session may have
        // created another with the same name.
        if !self.is_kept && self.client.session() == Some(self.session) {
            // The place may be dropped outside the runtime.
            let _runtime = self.runtime.enter();
            companion::delete_in_background(&self.client, &self.path, self.companion.as_deref());
            if let Some((path, companion)) = &self.moving_to {
                companion::delete_in_background(&self.client, path, companion.as_deref());
            }
        }
    }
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
                    corrected = latch_key::correction(place.name(), &candidates);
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
        let companion = is_universal.then(|| companion::prefix(role));
        (create.send_with_companion(companion), identity)
    }

    /// Returns `None`, and deletes the znodes, if a later session than `session` may have created them.
    pub(crate) fn place(&self, pair: Pair, session: SessionId, identity: &str) -> Option<Place> {
        let owner = SessionId::new(pair.created.stat.ephemeral_owner);
        if owner.or(self.client.session()) != Some(session) {
            companion::delete_in_background(
                &self.client,
                &pair.created.path,
                pair.companion.as_deref(),
            );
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
            let mark = naming::split_mark(name);
            candidates.push(Candidate {
                has_companion: mark.is_some_and(|(mark, _)| paired.contains(mark)),
                ..Candidate::new(name, parsed)
            });
        }
        if self.kind == Kind::Election {
            *self.latch_key.lock() = latch_key::highest(&candidates);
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
        if !revocation::is_ours(name) || self.kind == Kind::Semaphore {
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

    /// Waits until this place is first, and returns the next waiter.
    ///
    /// A child with a lower number was created before ours, so any server that has ours also has
    /// that child. A lagging server can therefore lengthen the wait, but never shorten it.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Displaced`]: the znode is gone. Those of a session that is over.
    pub(crate) async fn wait_until_first(
        &self,
        place: &mut Place,
        rule: Rule,
        mut first_look: Option<FirstLook>,
        waiting: &Waiting,
    ) -> Result<Option<Next>, Error> {
        let mut is_told = false;
        let mut requests = RequestWatch::default();
        loop {
            // Pipeline the record read with the listing, because the grant needs both if we are
            // first. Elections skip this, since most candidates wait for a long time. Semaphores
            // have no record.
            let is_soon = matches!(self.kind, Kind::Lock | Kind::ReadWriteLock);
            let (record, candidates) = match first_look.take() {
                Some(look) if place.accept(&look, rule) => {
                    return Ok(self.next_after(place.name(), &look.candidates));
                }
                Some(look) => (None, look.candidates),
                None => {
                    let record = is_soon.then(|| self.client.get(&self.path).send());
                    match place.first_list.take() {
                        Some(candidates) => (record, candidates),
                        None => (record, self.read().await?),
                    }
                }
            };
            let mut position = place.position(&candidates, rule);
            if let (Position::First, Some(leader)) = (&position, &place.behind)
                && candidates.iter().any(|other| other.name == *leader)
            {
                position = Position::After(leader.clone());
            }
            let ahead = match position {
                Position::First if self.kind == Kind::Semaphore => return Ok(None),
                Position::First => {
                    let record = record.unwrap_or_else(|| self.client.get(&self.path).send());
                    place.record = self.seen(record.await)?;
                    place.requests = requests.if_idle();
                    return Ok(self.next_after(place.name(), &candidates));
                }
                Position::Missing => return Err(self.displaced()),
                Position::After(ahead) => ahead,
            };
            drop(record);
            waiting.set(Obstacle::Contender);
            if !is_told {
                let own = candidates.iter().find(|own| own.name == place.name());
                let before = own.map(|own| in_the_way(&candidates, own, rule));
                let mut before = before.into_iter().flatten();
                match before.find(|other| held_here::is_held(&self.child(&other.name))) {
                    Some(_) => held_here::tell(&self.path),
                    None => {
                        tracing::info!(path = %self.path, %ahead, "waiting for the preceding contender");
                    }
                }
                is_told = true;
            }
            let (found, gone) = self.client.exists(&self.child(&ahead)).watch().await?;
            if found.is_none() {
                continue;
            }
            // An event does not identify the next holder, so the queue is always read again. If the
            // session has ended, the next request reports it.
            match self.kind {
                Kind::Election => {
                    let asked = self.take_over_request(place, &mut requests);
                    tokio::select! {
                        _ = gone.changed() => {}
                        asked = asked => self.move_behind(&asked?, place).await?,
                    }
                }
                _ => drop(gone.changed().await),
            }
        }
    }

    /// Sets the data of a contender's znode. Returns false if the znode no longer exists.
    pub(crate) async fn tell(&self, name: &str, data: String) -> Result<bool, Error> {
        revocation::tell(&self.client, &self.child(name), data).await
    }

    pub(crate) fn displaced(&self) -> Error {
        Error::Displaced {
            path: self.path.clone(),
        }
    }
}

/// Prepares to retry after `error`, waiting for a new session if needed. Returns the error if the
/// policy forbids a retry or a retry cannot succeed.
pub(crate) async fn after_loss(
    client: &Client,
    lost: Option<SessionId>,
    policy: OnSessionLoss,
    error: Error,
) -> Result<(), Error> {
    let may_go_on = match &error {
        // `Lost` arises between the grant and the first check of the session.
        Error::Displaced { .. } | Error::Lost { .. } => true,
        Error::Client(error) => error.needs_new_session() || client.session() != lost,
        _ => false,
    };
    if policy == OnSessionLoss::Fail || !may_go_on {
        return Err(error);
    }
    if matches!(error, Error::Displaced { .. }) {
        return Ok(());
    }
    match crate::shared::retry::wait_for_new_session(client, lost).await {
        true => Ok(()),
        false => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn candidate(name: &str) -> Candidate {
        Candidate::of(name).unwrap_or_else(|| panic!("{name} is a contender"))
    }

    fn line(numbers: &[i64]) -> Vec<Candidate> {
        let names = numbers
            .iter()
            .map(|number| format!("_c_x-lock-{number:010}"));
        names.map(|name| candidate(&name)).collect()
    }

    #[test]
    fn contender_waits_for_its_nearest_predecessor() {
        let line = line(&[30, 10, 20]);
        let after = |me: usize| position(&line, &line[me].name, Rule::All);
        assert_eq!(after(1), Position::First);
        assert_eq!(after(2), Position::After(line[1].name.clone()));
        assert_eq!(after(0), Position::After(line[2].name.clone()));
        assert_eq!(
            position(&line, "_c_y-lock-0000000001", Rule::All),
            Position::Missing
        );
    }

    #[test]
    fn contenders_of_all_libraries_share_one_queue() {
        let names = [
            "_c_a-lock-0000000003",
            "b__lock__0000000001",
            "x-77-0000000002",
            "_c_d-lock-0000000004",
        ];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        let ordered = in_order(line.clone());
        let ordered: Vec<_> = ordered
            .iter()
            .map(|candidate| candidate.name.as_str())
            .collect();
        assert_eq!(ordered, [names[1], names[2], names[0], names[3]]);
        assert_eq!(
            position(&line, names[3], Rule::All),
            Position::After(names[0].to_owned())
        );
    }

    #[test]
    fn readers_wait_for_writers_only() {
        let names = [
            "_c_a-__READ__0000000001",
            "_c_b-__WRIT__0000000002",
            "_c_c-__READ__0000000003",
            "_c_d-__READ__0000000004",
        ];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        assert_eq!(position(&line, names[0], Rule::Writers), Position::First);
        for reader in [names[2], names[3]] {
            assert_eq!(
                position(&line, reader, Rule::Writers),
                Position::After(names[1].to_owned())
            );
        }
        assert_eq!(
            position(&line, names[1], Rule::All),
            Position::After(names[0].to_owned())
        );
    }

    #[test]
    fn ahead_rule_admits_n_contenders_unless_a_predecessor_lacks_support() {
        let ahead = |number: u32| format!("_c_{number:032x}-ahead-lock-{number:010}");
        let earlier = format!("_c_{:032x}-lock-{:010}", 4, 4);
        let names = [ahead(1), ahead(2), ahead(3), earlier, ahead(5), ahead(6)];
        let line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        let of = |line: &[Candidate], me: usize, at_once| {
            position(line, &names[me], Rule::Ahead(at_once))
        };
        let after = |other: usize| Position::After(names[other].clone());
        assert_eq!(
            [0, 1, 2].map(|me| of(&line, me, 3)),
            [const { Position::First }; 3]
        );
        assert_eq!(of(&line, 2, 2), after(0));
        assert_eq!(of(&line, 1, 1), after(0));
        // A contender from an earlier version blocks all behind it, whatever the limit.
        assert_eq!([4, 5].map(|me| of(&line, me, 9)), [after(3), after(3)]);
        let mut line = line;
        line.remove(3);
        assert_eq!(of(&line, 4, 3), after(0));
        assert_eq!(of(&line, 4, 4), Position::First);
    }

    #[test]
    fn names_break_ties_between_equal_sequence_numbers() {
        let names = ["b", "a", "c"].map(|mark| format!("_c_{mark}-latch-0000000005"));
        let mut line: Vec<_> = names.iter().map(|name| candidate(name)).collect();
        line.push(candidate("_c_0-latch-0000000009"));
        let after = |me: usize| position(&line, &line[me].name, Rule::All);
        assert_eq!(after(1), Position::First);
        assert_eq!(after(0), Position::After(names[1].clone()));
        assert_eq!(after(2), Position::After(names[0].clone()));
        assert_eq!(after(3), Position::After(names[2].clone()));
    }

    proptest! {
        #[test]
        fn contenders_form_a_single_chain_across_wraparound(
            start in any::<u32>(),
            steps in prop::collection::vec(1_u32..1000, 1..20),
            is_quorate in any::<bool>(),
        ) {
            let mut number = start;
            let mut numbers = Vec::new();
            for step in steps {
                numbers.push(match is_quorate {
                    true => i64::from(number),
                    false => i64::from(number.cast_signed()),
                });
                number = number.wrapping_add(step);
            }
            let line = line(&numbers);
            let mut waited_for = HashSet::new();
            for (index, own) in line.iter().enumerate() {
                match position(&line, &own.name, Rule::All) {
                    Position::First => prop_assert_eq!(index, 0),
                    Position::After(other) => {
                        prop_assert_eq!(&other, &line[index - 1].name);
                        prop_assert!(waited_for.insert(other), "two wait for one");
                    }
                    Position::Missing => prop_assert!(false, "it is there"),
                }
            }
            let mut shuffled = line.clone();
            shuffled.reverse();
            prop_assert_eq!(in_order(shuffled), line);
        }
    }
}
