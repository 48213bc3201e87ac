//! Users, roles, and which keys each may read and write.
//!
//! Rights are judged when a command is applied, by what they are then. Passwords arrive hashed, and tokens checked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Error, Keys};

/// The role that may do all, and the user who has to have it.
pub const ROOT: &str = "root";

/// Bytes that `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub Bytes);

impl Secret {
    /// For signing tokens, of bytes that `fill` draws by chance.
    pub fn drawn(fill: impl FnOnce(&mut [u8])) -> Self {
        let mut secret = vec![0; 32];
        fill(&mut secret);
        Self(secret.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    #[default]
    Nobody,
    /// Has shown a token that was given out at this revision of users and roles.
    Token { user: String, revision: u64 },
    /// Has shown a token that no server has given out, or one that has run out.
    BadToken,
    /// Has shown a certificate with this name.
    Certificate { user: String },
    /// Is no client, and may do all.
    Server,
}

impl Caller {
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Token { user, .. } | Self::Certificate { user } => Some(user),
            Self::Nobody | Self::BadToken | Self::Server => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    Read,
    Write,
    Both,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    pub keys: Keys,
    pub access: Access,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    Enable,
    Disable,
    /// Without a hash the user can only come by certificate.
    AddUser {
        user: String,
        hash: Option<Secret>,
    },
    DeleteUser {
        user: String,
    },
    ChangePassword {
        user: String,
        hash: Secret,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        role: String,
    },
    DeleteRole {
        role: String,
    },
    GrantPermission {
        role: String,
        permission: Permission,
    },
    RevokePermission {
        role: String,
        keys: Keys,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    /// The revision since which it is on, if it is.
    enabled_at: Option<u64>,
    changes: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, BTreeMap<Keys, Access>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    hash: Option<Secret>,
    roles: BTreeSet<String>,
    /// Tokens of earlier revisions are void.
    password_set_at: u64,
}

/// What one user may do who is not root.
pub(super) struct Rights<'a> {
    auth: &'a Auth,
    user: Option<&'a User>,
}

impl Auth {
    pub fn is_enabled(&self) -> bool {
        self.enabled_at.is_some()
    }

    /// Counts the changes, from 1.
    pub fn revision(&self) -> u64 {
        self.changes + 1
    }

    pub fn users(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    pub fn hash_of(&self, user: &str) -> Option<&Secret> {
        self.users.get(user)?.hash.as_ref()
    }

    pub fn roles_of(&self, user: &str) -> Option<&BTreeSet<String>> {
        Some(&self.users.get(user)?.roles)
    }

    pub fn permissions_of(&self, role: &str) -> Option<&BTreeMap<Keys, Access>> {
        self.roles.get(role)
    }

    /// # Errors
    ///
    /// Authentication is on, and the caller is no user.
    pub fn check_user(&self, caller: &Caller) -> Result<(), Error> {
        self.rights_of(caller).map(drop)
    }

    /// # Errors
    ///
    /// Authentication is on, and the caller has not the role root.
    pub fn check_root(&self, caller: &Caller) -> Result<(), Error> {
        match self.rights_of(caller)? {
            None => Ok(()),
            Some(_) => Err(Error::PermissionDenied),
        }
    }

    /// # Errors
    ///
    /// Authentication is on, and the caller has not this right to all of the keys.
    pub fn check(&self, caller: &Caller, keys: &Keys, access: Access) -> Result<(), Error> {
        let rights = self.rights_of(caller)?;
        rights.map_or(Ok(()), |rights| rights.check(keys, access))
    }

    /// `None` for a caller who may do all.
    pub(super) fn rights_of(&self, caller: &Caller) -> Result<Option<Rights<'_>>, Error> {
        let Some(enabled_at) = self.enabled_at else {
            return Ok(None);
        };
        let user = match caller {
            Caller::Server => return Ok(None),
            Caller::Nobody => return Err(Error::NoUser),
            Caller::BadToken => return Err(Error::InvalidToken),
            Caller::Certificate { user } => self.users.get(user),
            Caller::Token { user, revision } => {
                let is_valid = |user: &&User| *revision >= enabled_at.max(user.password_set_at);
                Some(
                    self.users
                        .get(user)
                        .filter(is_valid)
                        .ok_or(Error::InvalidToken)?,
                )
            }
        };
        let is_root = user.is_some_and(|user| user.roles.contains(ROOT));
        Ok((!is_root).then_some(Rights { auth: self, user }))
    }

    pub(super) fn apply(&mut self, change: AuthChange) -> Result<(), Error> {
        let (is_enabled, password_set_at) = (self.is_enabled(), self.revision() + 1);
        let is_protected = |name: &str| is_enabled && name == ROOT;
        let refuse_if = |condition, error| if condition { Err(error) } else { Ok(()) };
        match change {
            AuthChange::Enable if is_enabled => return Ok(()),
            AuthChange::Enable => {
                let root = self.users.get(ROOT).ok_or(Error::NoRootUser)?;
                refuse_if(!root.roles.contains(ROOT), Error::NoRootRole)?;
                self.enabled_at = Some(self.revision());
                // etcd does not count this one.
                return Ok(());
            }
            AuthChange::Disable if !is_enabled => return Ok(()),
            AuthChange::Disable => self.enabled_at = None,
            AuthChange::AddUser { user, hash } => {
                refuse_if(user.is_empty(), Error::NoUser)?;
                refuse_if(self.users.contains_key(&user), Error::UserExists)?;
                let roles = BTreeSet::new();
                self.users.insert(
                    user,
                    User {
                        hash,
                        roles,
                        password_set_at,
                    },
                );
            }
            AuthChange::DeleteUser { user } => {
                refuse_if(is_protected(&user), Error::InvalidAuthChange)?;
                self.users.remove(&user).ok_or(Error::UserNotFound)?;
            }
            AuthChange::ChangePassword { user, hash } => {
                let user = self.user(&user)?;
                // Who was to come by certificate only does not get one.
                user.hash = user.hash.take().and(Some(hash));
                user.password_set_at = password_set_at;
            }
            AuthChange::GrantRole { user, role } => {
                let exists = role == ROOT || self.roles.contains_key(&role);
                let user = self.user(&user)?;
                refuse_if(!exists, Error::RoleNotFound)?;
                if !user.roles.insert(role) {
                    return Ok(());
                }
            }
            AuthChange::RevokeRole { user, role } => {
                refuse_if(
                    is_protected(&user) && role == ROOT,
                    Error::InvalidAuthChange,
                )?;
                refuse_if(
                    !self.user(&user)?.roles.remove(&role),
                    Error::RoleNotGranted,
                )?;
            }
            AuthChange::AddRole { role } => {
                refuse_if(role.is_empty(), Error::EmptyRole)?;
                refuse_if(self.roles.contains_key(&role), Error::RoleExists)?;
                self.roles.insert(role, BTreeMap::new());
            }
            AuthChange::DeleteRole { role } => {
                refuse_if(is_protected(&role), Error::InvalidAuthChange)?;
                self.roles.remove(&role).ok_or(Error::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&role);
                }
            }
            AuthChange::GrantPermission { role, permission } => {
                let Permission { keys, access } = permission;
                refuse_if(
                    keys.key.is_empty() || keys.is_empty(),
                    Error::InvalidAuthChange,
                )?;
                self.role(&role)?.insert(keys, access);
            }
            AuthChange::RevokePermission { role, keys } => {
                let granted = self.role(&role)?.remove(&keys);
                granted.ok_or(Error::PermissionNotGranted)?;
            }
        }
        self.changes += 1;
        Ok(())
    }

    /// Estimates the memory of all users and roles. It visits all of them.
    pub(super) fn bytes(&self) -> u64 {
        /// An entry in a map or set, apart from its name or keys.
        const ENTRY_BYTES: usize = 128;
        /// The first node of a user's roles, and of a role's permissions.
        const ROLE_LIST_BYTES: usize = 288;
        const PERMISSION_LIST_BYTES: usize = 768;
        let of_name = |name: &String| ENTRY_BYTES + name.len();
        let of_keys = |keys: &Keys| ENTRY_BYTES + keys.key.len() + keys.end.len();
        let users = self.users.iter().map(|(name, user)| {
            of_name(name)
                + user.hash.as_ref().map_or(0, |hash| hash.0.len())
                + usize::from(!user.roles.is_empty()) * ROLE_LIST_BYTES
                + user.roles.iter().map(of_name).sum::<usize>()
        });
        let roles = self.roles.iter().map(|(name, permissions)| {
            of_name(name)
                + usize::from(!permissions.is_empty()) * PERMISSION_LIST_BYTES
                + permissions.keys().map(of_keys).sum::<usize>()
        });
        users.chain(roles).sum::<usize>() as u64
    }

    pub(super) fn restore_user(
        &mut self,
        name: String,
        hash: Option<Secret>,
        roles: BTreeSet<String>,
    ) {
        let user = User {
            hash,
            roles,
            password_set_at: 0,
        };
        self.users.insert(name, user);
    }

    pub(super) fn restore_role(&mut self, name: String, permissions: BTreeMap<Keys, Access>) {
        self.roles.insert(name, permissions);
    }

    /// `revision` is at least 1.
    pub(super) fn restore_status(&mut self, is_enabled: bool, revision: u64) {
        self.enabled_at = is_enabled.then_some(revision);
        self.changes = revision - 1;
    }

    fn user(&mut self, name: &str) -> Result<&mut User, Error> {
        self.users.get_mut(name).ok_or(Error::UserNotFound)
    }

    fn role(&mut self, name: &str) -> Result<&mut BTreeMap<Keys, Access>, Error> {
        self.roles.get_mut(name).ok_or(Error::RoleNotFound)
    }
}

impl Rights<'_> {
    pub(super) fn check(&self, keys: &Keys, access: Access) -> Result<(), Error> {
        let may = match access {
            Access::Both => self.cover(keys, Access::Read) && self.cover(keys, Access::Write),
            access => self.cover(keys, access),
        };
        may.then_some(()).ok_or(Error::PermissionDenied)
    }

    /// Whether the permissions of all roles together leave none of the keys out.
    fn cover(&self, keys: &Keys, wanted: Access) -> bool {
        let roles = self.user.into_iter().flat_map(|user| &user.roles);
        let permissions = roles.filter_map(|role| self.auth.roles.get(role)).flatten();
        let granted = permissions.filter(|(_, access)| [wanted, Access::Both].contains(access));
        let mut next = keys.key.to_vec();
        while let Some((covered, _)) = granted.clone().find(|(covered, _)| covered.contains(&next))
        {
            match covered.after() {
                Some(after) if !keys.ends_before(&after) => next = after,
                _ => return true,
            }
        }
        false
    }
}
