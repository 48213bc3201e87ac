//! The key-value store behind etcd's API: flat, ordered keys with their history, leases, users and roles.
//!
//! It is a part of the [`State`](crate::State) once a [`Request::Open`] was applied, and as pure as the rest: the same
//! commands give the same store and the same digest. A request is checked whole before anything of it is done, so a
//! refusal leaves no trace. Its revision is a counter of its own, which only a change of keys moves.

mod answer;
mod auth;
mod builder;
mod defragment;
mod history;
mod import;
mod keys;
mod notes;
pub(crate) mod partial;
mod reading;
mod request;
pub(crate) mod sizes;
mod snapshot;
#[cfg(test)]
mod tests;
mod txn;
pub(crate) mod versions;
mod words;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::Zxid;
use serde::{Deserialize, Serialize};

pub use self::answer::{Answer, Done, Error, Found, Pair};
pub use self::auth::{Access, Auth, AuthChange, Caller, Permission, ROOT, Secret};
pub use self::builder::{BuildError, Builder};
pub use self::history::{History, VersionRef};
pub use self::import::{Import, Step};
pub use self::keys::Keys;
pub use self::notes::Note;
pub use self::reading::{Cost, Frozen};
pub use self::request::{
    Command, Compare, Delete, Op, Put, Range, Relation, Request, Sort, SortBy, TXN_OPS_LIMIT,
    Target, Txn,
};
pub use self::snapshot::View;
pub(crate) use self::txn::Pairs;
pub use self::versions::Event;
use self::versions::Versions;
use crate::command::ImportCompaction;
use crate::digest::{self, Fact, Fingerprint};

/// The bounds of a lease's time to live, in seconds, as etcd has them by default.
const TTL_MIN: i64 = 2;
const TTL_MAX: i64 = 9_000_000_000;

/// No skip goes beyond it, so no write ever overflows.
const REVISION_MAX: i64 = i64::MAX / 4;

/// What a lease counts against the quota.
const LEASE_BYTES: u64 = 128;

/// The store.
#[derive(Debug)]
pub struct Store {
    pub(crate) versions: Versions,
    leases: BTreeMap<i64, Lease>,
    /// Of each lease that has any.
    lease_keys: BTreeMap<i64, BTreeSet<Bytes>>,
    /// The sum of [`sizes::leased_bytes`] over those keys.
    leased_bytes: u64,
    /// The sum of the leases' hashes.
    leases_digest: u64,
    settings: Arc<Settings>,
    settings_digest: u64,
    /// [`Auth::bytes`] of those settings.
    auth_bytes: u64,
    /// The last command of a client that was not refused.
    written_at: Zxid,
}

/// A lease, but for its keys. When it ends is no part of the state: the leader's clock says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub ttl_s: i64,
    /// The command that has granted it, or last kept it alive.
    pub renewed_at: Zxid,
}

/// The `renewed_at` of a lease that must not be kept alive. No command has this zxid, and every release stores it.
const RETIRED: Zxid = Zxid(-1);

impl Lease {
    /// Returns true if a restore or a recovery may have lost keys of this lease. It then expires after its TTL, which tells its client.
    ///
    /// Servers refuse such a keep-alive before they propose it. Applying one still succeeds, as in every release.
    pub fn is_retired(&self) -> bool {
        self.renewed_at == RETIRED
    }
}

/// What is small, and seldom changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Settings {
    /// Signs tokens.
    secret: Secret,
    auth: Auth,
    /// The alarm NOSPACE.
    is_full: bool,
    /// The import that is under way.
    import: Option<u64>,
    /// Where the servers have this API.
    urls: BTreeMap<u64, String>,
}

/// Applies a command to a store that may not be open yet.
pub(crate) fn apply(
    store: &mut Option<Box<Store>>,
    zxid: Zxid,
    command: Command,
) -> Result<Answer, Error> {
    apply_with(store, zxid, command, Pairs::Listed)
}

pub(crate) fn apply_with(
    store: &mut Option<Box<Store>>,
    zxid: Zxid,
    command: Command,
    pairs: Pairs,
) -> Result<Answer, Error> {
    if let (None, Request::Open { secret }) = (&store, &command.request) {
        *store = Some(Box::new(Store::new(Settings {
            secret: secret.clone(),
            auth: Auth::default(),
            is_full: false,
            import: None,
            urls: BTreeMap::new(),
        })));
    }
    let store = store.as_mut().ok_or(Error::NotOpen)?;
    let is_of_client = command.caller != Caller::Server;
    let done = store.apply(zxid, command, pairs)?;
    if is_of_client {
        store.written_at = zxid;
    }
    Ok(store.answer(done))
}

/// Applies a compaction during an import to a store that may not be open yet.
pub(crate) fn compact_import(
    store: Option<&mut Store>,
    zxid: Zxid,
    compaction: &ImportCompaction,
) -> Result<Answer, Error> {
    let store = store.ok_or(Error::NotOpen)?;
    let done = store.compact_import(compaction)?;
    if compaction.caller != Caller::Server {
        store.written_at = zxid;
    }
    Ok(store.answer(done))
}

impl Store {
    fn new(settings: Settings) -> Self {
        Self {
            versions: Versions::new(),
            leases: BTreeMap::new(),
            lease_keys: BTreeMap::new(),
            leased_bytes: 0,
            leases_digest: 0,
            settings_digest: settings.fingerprint(),
            auth_bytes: settings.auth.bytes(),
            settings: Arc::new(settings),
            written_at: Zxid::ZERO,
        }
    }

    pub fn revision(&self) -> i64 {
        self.versions.counters.revision
    }

    /// The oldest revision that can be read; 0 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.versions.counters.compacted
    }

    /// Returns true if `key` has changed at least `count` times since the compacted revision.
    pub fn has_versions(&self, key: &Bytes, count: usize) -> bool {
        let key = Keys::one(key.clone());
        self.versions.links(&key, self.compacted(), count) == count
    }

    /// Whether a compaction has left work for a [`Request::Sweep`].
    pub fn needs_sweep(&self) -> bool {
        self.versions.needs_sweep()
    }

    /// What counts against the quota: all versions of all keys, and the leases.
    pub fn bytes(&self) -> u64 {
        self.versions.bytes() + self.leases.len() as u64 * LEASE_BYTES
    }

    pub fn key_count(&self) -> u64 {
        self.versions.live()
    }

    /// Whether puts and grants are refused, since the quota was reached.
    pub fn is_full(&self) -> bool {
        self.settings.is_full
    }

    /// Whether it is being filled from an etcd, and no client's yet.
    pub fn is_importing(&self) -> bool {
        self.settings.import.is_some()
    }

    /// # Errors
    ///
    /// It is being imported.
    pub fn check_served(&self) -> Result<(), Error> {
        match self.is_importing() {
            true => Err(Error::Importing),
            false => Ok(()),
        }
    }

    /// Whether no client has written anything.
    pub fn is_unused(&self) -> bool {
        self.revision() == 1 && self.leases.is_empty() && *self.auth() == Auth::default()
    }

    pub fn auth(&self) -> &Auth {
        &self.settings.auth
    }

    pub fn secret(&self) -> &Secret {
        &self.settings.secret
    }

    pub fn url_of(&self, server: u64) -> Option<&str> {
        self.settings.urls.get(&server).map(String::as_str)
    }

    pub fn leases(&self) -> &BTreeMap<i64, Lease> {
        &self.leases
    }

    /// In their order.
    pub fn keys_of(&self, lease: i64) -> impl Iterator<Item = &Bytes> {
        self.lease_keys.get(&lease).into_iter().flatten()
    }

    /// These keys as they are now, in order, whoever asks.
    pub fn pairs(&self, keys: &Keys) -> impl Iterator<Item = Pair> + use<'_> {
        let found = self.versions.at(keys, self.revision());
        found.map(|version| version().pair())
    }

    /// All events from `revision` on, in order; `None` if some of them are gone. They stay for a moment after a
    /// compaction, until they are swept.
    pub fn events_from(&self, revision: i64) -> Option<impl Iterator<Item = Event<'_>>> {
        self.versions.events_at((revision, 0))
    }

    /// Like [`Store::events_from`], but starts at a revision and a [position](Event::position) within it.
    pub fn events_at(&self, from: (i64, u32)) -> Option<impl ExactSizeIterator<Item = Event<'_>>> {
        self.versions.events_at(from)
    }

    /// Returns those of [`Store::events_at`] that concern `keys`, without visiting the events of other keys.
    ///
    /// Returns `None` if some are gone, or if finding them takes more than `steps_max` [steps](Cost::steps).
    pub fn events_of(
        &self,
        keys: &Keys,
        from: (i64, u32),
        steps_max: usize,
    ) -> Option<Vec<Event<'_>>> {
        self.versions.events_of(keys, from, steps_max)
    }

    /// Answers what [changes nothing](Op::is_read).
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read(&self, caller: &Caller, op: &Op) -> Result<Answer, Error> {
        self.check_served()?;
        self.check(caller, op)?;
        Ok(self.answer(self.look(op)?))
    }

    /// Whether the caller has this right to all keys of a lease.
    ///
    /// # Errors
    ///
    /// It has not.
    pub fn check_lease(&self, caller: &Caller, lease: i64, access: Access) -> Result<(), Error> {
        let Some(rights) = self.auth().rights_of(caller)? else {
            return Ok(());
        };
        self.keys_of(lease)
            .try_for_each(|key| rights.check(&Keys::one(key.clone()), access))
    }

    pub(crate) fn written_at(&self) -> Zxid {
        self.written_at
    }

    /// See [`State::renew_kv`](crate::State::renew_kv).
    pub(crate) fn renew_history(&mut self, revision: i64, secret: Secret) {
        let revision = revision.min(REVISION_MAX).max(self.revision());
        self.versions.counters.revision = revision;
        // It is refused only where there is nothing to compact.
        self.versions.compact(revision).ok();
        self.change_settings(|settings| {
            settings.urls.clear();
            settings.secret = secret;
        });
    }

    pub(crate) fn retire_leases(&mut self) {
        for (id, lease) in self.leases.clone() {
            self.renew(RETIRED, id, lease.ttl_s);
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        let parts = [
            self.leases_digest,
            self.settings_digest,
            self.written_at.0.cast_unsigned(),
        ];
        parts
            .into_iter()
            .fold(self.versions.digest(), u64::wrapping_add)
    }

    /// What is wrong with it, if anything: all that is kept in step is made anew from its versions and leases.
    pub(crate) fn flaw(&self) -> Option<String> {
        let sums = |store: &Self| (store.digest(), store.footprint(), store.key_count());
        match self.reloaded() {
            Err(error) => Some(error.to_string()),
            Ok(anew) if sums(&anew) != sums(self) => {
                Some("the store's totals do not match its keys".to_owned())
            }
            Ok(anew) if anew.lease_keys != self.lease_keys => {
                Some("a lease does not list its keys".to_owned())
            }
            Ok(_) => None,
        }
    }

    fn answer(&self, done: Done) -> Answer {
        let revision = self.revision();
        Answer { revision, done }
    }

    fn apply(&mut self, zxid: Zxid, command: Command, pairs: Pairs) -> Result<Done, Error> {
        let Command {
            caller,
            quota_bytes,
            request,
        } = command;
        if !matches!(
            request,
            Request::Import(_)
                | Request::Auth(_)
                | Request::Alarm { .. }
                | Request::Announce { .. }
                | Request::Sweep
        ) {
            self.check_served()?;
        }
        match request {
            Request::Import(import) => {
                self.auth().check_root(&caller)?;
                if let Step::Keys(_) | Step::Events(_) = import.step {
                    self.check_room(import.step.bytes_put(), quota_bytes)?;
                }
                return self.import(zxid, import);
            }
            Request::Op(op) => {
                self.check(&caller, &op)?;
                self.check_room(op.bytes_put(), quota_bytes)?;
                return self.write(&op, pairs);
            }
            Request::Grant { id, ttl_s } => {
                self.auth().rights_of(&caller)?;
                self.check_room(LEASE_BYTES, quota_bytes)?;
                return self.grant(zxid, id, ttl_s);
            }
            Request::Renew { id } => {
                self.check_lease(&caller, id, Access::Write)?;
                let ttl_s = self.leases.get(&id).ok_or(Error::LeaseNotFound)?.ttl_s;
                return Ok(self.renew(zxid, id, ttl_s));
            }
            Request::Revoke { id } => {
                self.check_lease(&caller, id, Access::Write)?;
                return self.revoke(id);
            }
            // It lives on if it was kept alive after the leader had found it expired.
            Request::Expire { id, renewed_at } => {
                if self.leases.get(&id).map(|lease| lease.renewed_at) == Some(renewed_at) {
                    return self.revoke(id);
                }
            }
            Request::Compact { revision } => {
                self.auth().check_root(&caller)?;
                self.versions.compact(revision)?;
            }
            Request::Sweep => self.versions.sweep(),
            Request::Auth(change) => {
                self.auth().check_root(&caller)?;
                self.change_settings(|settings| settings.auth.apply(change))?;
            }
            Request::Alarm { is_full } => {
                self.auth().check_root(&caller)?;
                self.change_settings(|settings| settings.is_full = is_full);
            }
            Request::Announce { server, url } => {
                self.change_settings(|settings| settings.urls.insert(server, url));
            }
            Request::Open { .. } => {}
        }
        Ok(Done::Nothing)
    }

    /// Raises the alarm if so many more bytes do not fit. It stays until somebody disarms it.
    fn check_room(&mut self, bytes: u64, quota_bytes: u64) -> Result<(), Error> {
        if bytes > 0 && !self.is_full() && self.bytes() + bytes > quota_bytes {
            self.change_settings(|settings| settings.is_full = true);
        }
        match bytes > 0 && self.is_full() {
            true => Err(Error::NoSpace),
            false => Ok(()),
        }
    }

    fn change_settings<T>(&mut self, change: impl FnOnce(&mut Settings) -> T) -> T {
        let result = change(Arc::make_mut(&mut self.settings));
        self.settings_digest = self.settings.fingerprint();
        self.auth_bytes = self.auth().bytes();
        result
    }

    fn grant(&mut self, zxid: Zxid, mut id: i64, ttl_s: i64) -> Result<Done, Error> {
        if ttl_s > TTL_MAX {
            return Err(Error::LeaseTooLong);
        }
        if self.leases.contains_key(&id) {
            return Err(Error::LeaseExists);
        }
        // No zxid comes twice, so a client with a lease of the past finds it gone.
        let mut seed = digest::step(digest::ROOT_PATH, &zxid.0.to_le_bytes());
        while id == 0 || self.leases.contains_key(&id) {
            id = (seed >> 1).cast_signed();
            seed = seed.wrapping_add(2);
        }
        Ok(self.renew(zxid, id, ttl_s.max(TTL_MIN)))
    }

    fn renew(&mut self, renewed_at: Zxid, id: i64, ttl_s: i64) -> Done {
        let lease = Lease { ttl_s, renewed_at };
        self.set_lease(id, Some(lease));
        Done::Renewed { id, lease }
    }

    fn revoke(&mut self, id: i64) -> Result<Done, Error> {
        self.set_lease(id, None).ok_or(Error::LeaseNotFound)?;
        let revision = self.revision() + 1;
        for key in self.lease_keys.remove(&id).unwrap_or_default() {
            self.leased_bytes -= sizes::leased_bytes(&key);
            self.versions.delete(&key, revision);
        }
        Ok(Done::Revoked { id })
    }

    /// Returns what it was.
    fn set_lease(&mut self, id: i64, lease: Option<Lease>) -> Option<Lease> {
        let before = match lease {
            Some(lease) => self.leases.insert(id, lease),
            None => self.leases.remove(&id),
        };
        let fingerprint = |lease: Lease| {
            let hash = Fingerprint::of(Fact::Lease, id.cast_unsigned());
            hash.number(lease.ttl_s).number(lease.renewed_at.0).finish()
        };
        self.leases_digest = self
            .leases_digest
            .wrapping_sub(before.map_or(0, fingerprint))
            .wrapping_add(lease.map_or(0, fingerprint));
        before
    }

    /// A key goes from one lease to another; 0 is none.
    fn move_key(&mut self, key: &[u8], from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(keys) = self.lease_keys.get_mut(&from) {
            if keys.remove(key) {
                self.leased_bytes -= sizes::leased_bytes(key);
            }
            if keys.is_empty() {
                self.lease_keys.remove(&from);
            }
        }
        if to != 0 {
            let keys = self.lease_keys.entry(to).or_default();
            if keys.insert(Bytes::copy_from_slice(key)) {
                self.leased_bytes += sizes::leased_bytes(key);
            }
        }
    }
}

impl Settings {
    fn fingerprint(&self) -> u64 {
        let mut hash = digest::Streamed::after(Fingerprint::of(Fact::Store, 0));
        rmp_serde::encode::write(&mut hash, self).expect("maps, texts and numbers can be encoded");
        hash.end().finish()
    }
}
