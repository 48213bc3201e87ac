//! Builds a store from what another program has stored: its history of keys, its leases, and its users and roles.
//!
//! The result has the same revisions as the original, so clients can continue their reads and watches. Nothing here takes part
//! in replication: a built store reaches other servers as a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::Zxid;

use super::{
    Access, Auth, Caller, Command, Done, Error, Keys, Pair, Pairs, REVISION_MAX, Request, Secret,
    Settings, Store, TTL_MAX, TTL_MIN, TXN_OPS_LIMIT,
};
use crate::State;
use crate::command::ImportCompaction;

/// Why a part does not fit into a store. The part was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    #[error("a revision is lower than the one before it")]
    OutOfOrder,
    #[error("a revision, version, ID or key length is out of range")]
    OutOfRange,
}

/// Builds a [`State`] that has only a key-value store.
///
/// Add the versions, then [set the revisions](Builder::set_revisions), then [apply](Builder::apply) any later requests.
#[derive(Debug)]
pub struct Builder {
    store: Store,
}

impl Builder {
    /// Starts with an empty store whose tokens are signed with `secret`.
    pub fn new(secret: Secret) -> Self {
        let store = Store::new(Settings {
            secret,
            auth: Auth::default(),
            is_full: false,
            import: None,
            urls: BTreeMap::new(),
        });
        Self { store }
    }

    /// The store as built so far.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Adds the next version in the order of the history. A deletion has the version 0.
    ///
    /// # Errors
    ///
    /// [`BuildError`].
    pub fn add_version(&mut self, pair: &Pair) -> Result<(), BuildError> {
        let store = &self.store;
        let numbers = [pair.mod_revision, pair.create_revision, pair.version];
        if !numbers.iter().all(|it| (0..=REVISION_MAX).contains(it))
            || !matches!(u32::try_from(pair.key.len()), Ok(1..))
        {
            return Err(BuildError::OutOfRange);
        }
        if pair.mod_revision < store.revision() || pair.mod_revision <= store.compacted() {
            return Err(BuildError::OutOfOrder);
        }
        self.copy_version(pair);
        Ok(())
    }

    /// Like [`Builder::add_version`], for a version that another store has accepted.
    pub(super) fn copy_version(&mut self, pair: &Pair) {
        let store = &mut self.store;
        let before = store.versions.get(&pair.key).map_or(0, |old| old.lease);
        let after = if pair.version > 0 { pair.lease } else { 0 };
        store.move_key(&pair.key, before, after);
        store.versions.copy_event(pair);
    }

    /// Sets the current revision to that of the store that the versions come from.
    pub(super) fn copy_revision(&mut self, revision: i64) {
        self.store.versions.counters.revision = revision;
    }

    /// Sets the compacted revision, which is 0 for none, and the current one. Versions that the compaction removes are dropped.
    ///
    /// # Errors
    ///
    /// [`BuildError`].
    pub fn set_revisions(&mut self, compacted: i64, current: i64) -> Result<(), BuildError> {
        if current > REVISION_MAX || !(0..=current).contains(&compacted) {
            return Err(BuildError::OutOfRange);
        }
        if current < self.store.revision() || compacted < self.store.compacted() {
            return Err(BuildError::OutOfOrder);
        }
        let versions = &mut self.store.versions;
        versions.counters.revision = current;
        // It is refused only if the store is already compacted to this revision.
        versions.compact(compacted).ok();
        versions.finish_compaction();
        Ok(())
    }

    /// Adds a lease. Its time to live is brought within the bounds of a grant.
    ///
    /// # Errors
    ///
    /// The ID is 0.
    pub fn add_lease(&mut self, id: i64, ttl_s: i64) -> Result<(), BuildError> {
        if id == 0 {
            return Err(BuildError::OutOfRange);
        }
        self.store
            .renew(Zxid::ZERO, id, ttl_s.clamp(TTL_MIN, TTL_MAX));
        Ok(())
    }

    /// Adds or replaces a user. Without the bcrypt hash of a password, the user can authenticate only by certificate.
    pub fn add_user(&mut self, name: String, hash: Option<Secret>, roles: BTreeSet<String>) {
        self.auth().restore_user(name, hash, roles);
    }

    /// Adds or replaces a role.
    pub fn add_role(&mut self, name: String, permissions: BTreeMap<Keys, Access>) {
        self.auth().restore_role(name, permissions);
    }

    /// Sets whether authentication is enabled, and the [revision](Auth::revision) of users and roles.
    ///
    /// # Errors
    ///
    /// The revision is out of range.
    pub fn set_auth(&mut self, is_enabled: bool, revision: u64) -> Result<(), BuildError> {
        if !(1..=REVISION_MAX.cast_unsigned()).contains(&revision) {
            return Err(BuildError::OutOfRange);
        }
        self.auth().restore_status(is_enabled, revision);
        Ok(())
    }

    /// Applies a request, without a quota and with all permissions.
    ///
    /// A transaction may write a key more than once, in the order of its operations. etcd accepts some such transactions.
    ///
    /// # Errors
    ///
    /// The store has refused the request, which then has no effect.
    pub fn apply(&mut self, request: Request) -> Result<Done, Error> {
        if let Request::Op(op) = &request
            && op.validate_with(TXN_OPS_LIMIT) == Err(Error::DuplicateKey)
        {
            return self.store.write(op, Pairs::Listed);
        }
        let command = Command {
            caller: Caller::Server,
            quota_bytes: u64::MAX,
            request,
        };
        match ImportCompaction::from_request(&command) {
            Some(compaction) => self.store.compact_import(&compaction),
            None => self.store.apply(Zxid::ZERO, command, Pairs::Listed),
        }
    }

    /// Returns the state. If a key refers to a lease that was never added, the key is kept, as in etcd: its lease is created
    /// with the longest time to live.
    pub fn finish(self) -> State {
        let mut store = self.store;
        store.versions.finish_compaction();
        for id in store.lease_keys.keys().copied().collect::<Vec<_>>() {
            if !store.leases.contains_key(&id) {
                store.renew(Zxid::ZERO, id, TTL_MAX);
            }
        }
        store.settings_digest = store.settings.fingerprint();
        store.auth_bytes = store.auth().bytes();
        let mut state = State::new();
        state.kv = Some(Box::new(store));
        state
    }

    /// The digest is left to [`Builder::finish`], since it takes time for each user.
    fn auth(&mut self) -> &mut Auth {
        &mut Arc::make_mut(&mut self.store.settings).auth
    }
}
