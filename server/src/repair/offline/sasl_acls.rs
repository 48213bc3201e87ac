//! Finds ACLs that name SASL users as whom no client could log in.
//!
//! A server starts with such data, but the applications that own the znodes are locked out. The usual cause is a JAAS file or
//! a `kerberos.*` property that only ZooKeeper's JVM was given.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;

use quorate_protocol::{Acl, Id, Perms};
use quorate_state::State;

use crate::config::Config;

/// Further users are only counted.
const USERS_SHOWN_MAX: usize = 5;

/// The result of comparing the ACLs in the data with the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SaslAcls {
    /// Set if a znode grants permissions to SASL users, and none of those users can log in.
    pub error: Option<String>,
    /// Set if the ACL of another znode names a user that cannot log in.
    pub warning: Option<String>,
}

#[derive(Default)]
struct Affected {
    znodes: u64,
    first_path: String,
    users: BTreeSet<String>,
}

impl Affected {
    fn describe(&self, advice: &str) -> Option<String> {
        let users = self.users.iter().take(USERS_SHOWN_MAX);
        let mut users: Vec<String> = users
            .map(|it| format!("sasl:{}", it.escape_debug()))
            .collect();
        if self.users.len() > USERS_SHOWN_MAX {
            users.push(format!("and {} more", self.users.len() - USERS_SHOWN_MAX));
        }
        (self.znodes > 0).then(|| {
            format!(
                "the ACLs of {} znodes, such as {}, name users that cannot log in with this configuration ({}): {advice}",
                self.znodes,
                self.first_path,
                users.join(", ")
            )
        })
    }
}

impl SaslAcls {
    pub(super) fn of(state: &State, config: &Config) -> Self {
        let passwords = config.authentication.sasl_users.as_deref();
        let kerberos = config.kerberos.as_ref();
        let can_log_in = |user: &str| {
            (passwords.into_iter().flatten()).any(|(name, _)| name == user)
                || kerberos.is_some_and(|kerberos| kerberos.could_authenticate(user))
        };
        let view = state.view();
        let (mut locked, mut stale) = (Affected::default(), Affected::default());
        let mut verdicts = HashMap::new();
        let Ok(()) = view.for_each_znode(|path, znode| {
            let acl = view.acl(znode.acl);
            let is_locked = *verdicts.entry(znode.acl).or_insert_with(|| {
                let (is_locked, unknown) = judge(acl, can_log_in)?;
                let affected = if is_locked { &mut locked } else { &mut stale };
                affected
                    .users
                    .extend(unknown.into_iter().map(str::to_owned));
                Some(is_locked)
            });
            if let Some(is_locked) = is_locked {
                let affected = if is_locked { &mut locked } else { &mut stale };
                if affected.znodes == 0 {
                    path.clone_into(&mut affected.first_path);
                }
                affected.znodes += 1;
            }
            Ok::<(), Infallible>(())
        });
        let advice = match (kerberos, passwords) {
            (Some(_), _) => {
                "set kerberos.removeHostFromPrincipal, kerberos.removeRealmFromPrincipal and security.auth_to_local \
                 as ZooKeeper had them, or change the ACLs"
            }
            (None, Some(_)) => "add the users or Kerberos to the JAAS file, or change the ACLs",
            (None, None) => {
                "set java.security.auth.login.config in zoo.cfg to ZooKeeper's JAAS file, which is often named only \
                 in its JVM flags"
            }
        };
        Self {
            error: locked.describe(advice),
            warning: stale.describe(advice),
        }
    }
}

/// Returns whether an ACL locks out all of its SASL users, and those that cannot log in. `None` if all can.
fn judge(acl: &[Acl], can_log_in: impl Fn(&str) -> bool) -> Option<(bool, Vec<&str>)> {
    let entries = acl.iter().filter(|entry| entry.grantee().0 == "sasl");
    let (known, unknown): (Vec<&Acl>, Vec<&Acl>) =
        entries.partition(|it| can_log_in(it.grantee().1));
    let is_needed = |entry: &&Acl| {
        let user = [Id::new("sasl", entry.grantee().1)];
        let all = [
            Perms::READ,
            Perms::WRITE,
            Perms::CREATE,
            Perms::DELETE,
            Perms::ADMIN,
        ];
        all.into_iter()
            .any(|it| entry.grants(it, &user) && !acl.iter().any(|other| other.grants(it, &[])))
    };
    let is_locked = known.is_empty() && unknown.iter().any(is_needed);
    let users: Vec<&str> = unknown.into_iter().map(|it| it.grantee().1).collect();
    (!users.is_empty()).then_some((is_locked, users))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_is_locked_if_no_sasl_user_of_it_can_log_in_and_the_world_has_less() {
        let user = |name| Acl::new(Perms::ALL, "sasl", name).expect("a valid entry");
        for (acl, is_locked) in [
            (vec![user("known")], None),
            (vec![Acl::world(Perms::READ)], None),
            (vec![user("gone"), Acl::world(Perms::READ)], Some(true)),
            (vec![user("gone"), Acl::world(Perms::ALL)], Some(false)),
            (vec![user("gone"), user("known")], Some(false)),
        ] {
            let verdict = judge(&acl, |name| name == "known");
            assert_eq!(verdict, is_locked.map(|it| (it, vec!["gone"])));
        }
    }
}
