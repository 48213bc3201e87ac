//! etcd's users and roles, and how it changes and checks them when it applies an entry.
//!
//! The store has its own rules for this, which differ in details that decide whether a logged request took effect. For example,
//! etcd rejects every request whose token is older than the last change to any user or role.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use quorate_state::kv::{Access, BuildError, Builder, Keys, ROOT, Secret};

use crate::database::MINOR_MAX;
use crate::proto::{Header, Permission, Request, RoleName, User};
use crate::replay::{Unknown, Verdict};

/// The default of etcd's `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;
/// Some releases of Go's bcrypt truncate a longer password, and others reject it.
const PASSWORD_BYTES_MAX: usize = 72;

#[derive(Default)]
pub(crate) struct Accounts {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<String, User>,
    /// Each sorted by key. The same range can appear twice.
    pub(crate) roles: BTreeMap<String, Vec<Permission>>,
}

impl User {
    fn is_root(&self) -> bool {
        self.roles.iter().any(|role| role == ROOT)
    }

    fn has_password(&self) -> bool {
        !self.options.as_ref().is_some_and(|it| it.no_password)
    }
}

impl Permission {
    fn keys(&self) -> Keys {
        Keys {
            key: self.key.clone(),
            end: self.range_end.clone(),
        }
    }

    /// Returns `None` if it grants nothing. etcd orders an empty key after all others.
    fn access(&self) -> Option<Access> {
        match self.perm_type {
            _ if self.key.is_empty() => None,
            Self::READ => Some(Access::Read),
            Self::WRITE => Some(Access::Write),
            Self::READ_WRITE => Some(Access::Both),
            _ => None,
        }
    }
}

/// The first key after a range, if there is one.
fn end_of(key: &[u8], end: &[u8]) -> Option<Vec<u8>> {
    match end {
        [] => Some([key, &[0]].concat()),
        [0] => None,
        end => Some(end.to_vec()),
    }
}

impl Accounts {
    pub(crate) fn is_admin(&self, caller: &Header) -> bool {
        !self.is_enabled || self.users.get(&caller.user).is_some_and(User::is_root)
    }

    /// Whether the caller may read, or write, all keys of a range.
    pub(crate) fn check(&self, caller: &Header, key: &[u8], end: &[u8], wanted: Access) -> Verdict {
        if !self.is_enabled {
            return Verdict::Passes;
        }
        let user = self.users.get(&caller.user);
        let Some(user) = user.filter(|_| caller.auth_revision >= self.revision) else {
            return Verdict::Fails;
        };
        if user.is_root() {
            return Verdict::Passes;
        }
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let grants = |access| access == wanted || access == Access::Both;
        let granted = roles.flatten().filter(|it| it.access().is_some_and(grants));
        let (mut next, end) = (key.to_vec(), end_of(key, end));
        // For a range that ends before it starts, a permission in between can misdirect the search of etcd's interval tree.
        let is_between = |it: &Permission| {
            end.as_ref().is_some_and(|end| end[..] <= it.key[..])
                && end_of(&it.key, &it.range_end).is_some_and(|after| after[..] <= *key)
        };
        while let Some(covering) = granted.clone().find(|it| it.keys().contains(&next)) {
            match end_of(&covering.key, &covering.range_end) {
                Some(after) if end.as_ref().is_none_or(|end| after < *end) => next = after,
                _ if granted.clone().any(is_between) => return Verdict::Disputed,
                _ => return Verdict::Passes,
            }
        }
        Verdict::Fails
    }

    /// Applies a change to users or roles, unless etcd rejects it. `minor_min` is the x of the oldest etcd 3.x that may have
    /// applied it.
    pub(crate) fn apply(
        &mut self,
        caller: &Header,
        request: Request,
        minor_min: u32,
    ) -> Result<(), Unknown> {
        if !self.is_admin(caller) {
            return Ok(());
        }
        let is_protected = |name: &str| self.is_enabled && name == ROOT;
        let is_counted = match request {
            Request::EnableAuth(_) => {
                self.is_enabled |= self.users.get(ROOT).is_some_and(User::is_root);
                false
            }
            Request::DisableAuth(_) => std::mem::take(&mut self.is_enabled),
            Request::AddUser(add)
                if !add.name.is_empty() && !self.users.contains_key(&add.name) =>
            {
                let mut user = User {
                    name: add.name,
                    options: add.options,
                    ..User::default()
                };
                let is_set = set_password(&mut user, &add.password, &add.hash, minor_min)?;
                is_set && self.users.insert(user.name.clone(), user).is_none()
            }
            Request::DeleteUser(user) if !is_protected(&user.name) => {
                self.users.remove(&user.name).is_some()
            }
            Request::ChangePassword(change) => match self.users.get_mut(&change.name) {
                Some(user) => set_password(user, &change.password, &change.hash, minor_min)?,
                None => false,
            },
            Request::GrantRole(grant)
                if grant.role == ROOT || self.roles.contains_key(&grant.role) =>
            {
                let user = self.users.get_mut(&grant.user);
                let user = user.filter(|user| !user.roles.contains(&grant.role));
                user.map(|user| user.roles.push(grant.role)).is_some()
            }
            Request::RevokeRole(revoke) if !is_protected(&revoke.name) || revoke.role != ROOT => {
                let user = self.users.get_mut(&revoke.name);
                user.is_some_and(|user| remove(&mut user.roles, |role| *role == revoke.role))
            }
            Request::AddRole(role)
                if !role.name.is_empty() && !self.roles.contains_key(&role.name) =>
            {
                self.roles.insert(role.name, Vec::new()).is_none()
            }
            Request::DeleteRole(RoleName { role })
                if !is_protected(&role) && self.roles.contains_key(&role) =>
            {
                for user in self.users.values_mut() {
                    user.roles.retain(|name| *name != role);
                }
                self.roles.remove(&role).is_some()
            }
            Request::GrantPermission(grant) => {
                match self.roles.get_mut(&grant.name).zip(grant.perm) {
                    Some((role, permission)) => grant_permission(role, permission, minor_min)?,
                    None => false,
                }
            }
            Request::RevokePermission(revoke) => {
                let is_meant =
                    |it: &Permission| it.key == revoke.key && it.range_end == revoke.range_end;
                let role = self.roles.get_mut(&revoke.role);
                role.is_some_and(|role| remove(role, is_meant))
            }
            _ => false,
        };
        self.revision = self.revision.saturating_add(is_counted.into());
        Ok(())
    }

    pub(crate) fn add_to(self, store: &mut Builder) -> Result<(), BuildError> {
        for (name, user) in self.users {
            let hash = user
                .has_password()
                .then(|| Secret(user.hash.to_vec().into()));
            store.add_user(name, hash, user.roles.into_iter().collect());
        }
        for (name, permissions) in self.roles {
            let mut merged = BTreeMap::new();
            for permission in &permissions {
                if let Some(access) = permission.access() {
                    let granted = merged.entry(permission.keys()).or_insert(access);
                    if *granted != access {
                        *granted = Access::Both;
                    }
                }
            }
            store.add_role(name, merged);
        }
        store.set_auth(self.is_enabled, self.revision)
    }
}

/// Returns true if it has removed any.
fn remove<T>(items: &mut Vec<T>, is_meant: impl Fn(&T) -> bool) -> bool {
    let before = items.len();
    items.retain(|item| !is_meant(item));
    items.len() < before
}

/// Returns false if etcd rejects the request.
fn set_password(
    user: &mut User,
    password: &[u8],
    hash: &str,
    minor_min: u32,
) -> Result<bool, Unknown> {
    if !user.has_password() {
        return Ok(true);
    }
    // Since 3.5, an empty password without a hash is stored as an empty hash, which matches no password.
    if !hash.is_empty() || password.is_empty() && minor_min > 4 {
        let hash = BASE64_STANDARD.decode(hash);
        return Ok(hash.map(|hash| user.hash = hash.into()).is_ok());
    }
    let hashed = bcrypt::hash(password, BCRYPT_COST).ok();
    let hashed = hashed.filter(|_| password.len() <= PASSWORD_BYTES_MAX);
    user.hash =
        Bytes::from(hashed.ok_or("it sets a password that only some etcd releases accept")?);
    Ok(true)
}

/// Returns false if etcd rejects the request.
fn grant_permission(
    role: &mut Vec<Permission>,
    new: Permission,
    minor_min: u32,
) -> Result<bool, Unknown> {
    if new.key.is_empty() || new.keys().is_empty() {
        return match minor_min {
            MINOR_MAX => Ok(false),
            _ => Err("it grants an empty range, which only some etcd releases accept"),
        };
    }
    // etcd compares only the first permission that starts at the key, and otherwise adds another.
    match role.iter_mut().find(|it| it.key == new.key) {
        Some(first) if first.range_end == new.range_end => first.perm_type = new.perm_type,
        _ => role.insert(role.partition_point(|it| it.key <= new.key), new),
    }
    Ok(true)
}
