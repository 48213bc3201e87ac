//! ACL permission checks, and interning, which stores each distinct ACL once.

use std::sync::Arc;

use hashbrown::HashTable;
use quorate_protocol::{Acl, AclEntry, Id, Perms};

use crate::command::Rules;
use crate::digest::{Fact, Fingerprint};
use crate::error::OpError;
use crate::pages::{Indexes, Pages};

/// Returns true if an ACL grants `identities` any of the permissions `wanted`. An empty ACL allows everyone, and a
/// superuser may do everything.
pub fn permits(acl: &[Acl], wanted: Perms, identities: &[Id]) -> bool {
    acl.is_empty()
        || acl.iter().any(|entry| entry.grants(wanted, identities))
        || identities.iter().any(Id::is_superuser)
}

/// The id of an interned ACL. Ids are local to a server and differ between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AclId(pub(crate) u32);

impl AclId {
    /// Returns a number that is unique among the ACLs of a state.
    pub fn number(self) -> u32 {
        self.0
    }

    /// All permissions for everyone: the ACL of nearly every znode.
    pub(crate) const OPEN: Self = Self(0);
    /// Read permission for everyone: the ACL of `/zookeeper/config`.
    pub(crate) const READ_ONLY: Self = Self(1);

    /// The two built-in ACLs are never dropped, so they have no reference count.
    fn is_counted(self) -> bool {
        self.0 > Self::READ_ONLY.0
    }
}

/// An ACL and its hash.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownAcl {
    entries: Arc<[Acl]>,
    fingerprint: u64,
    has_inherited: bool,
}

/// The interned ACLs, without the bookkeeping that a view does not need.
#[derive(Clone, Debug)]
pub(crate) struct Acls(pub(super) Pages<KnownAcl>);

/// The reference count and id of each interned ACL.
#[derive(Debug)]
pub(crate) struct AclUses {
    indexes: Indexes,
    /// How many records refer to each ACL.
    counts: Vec<u32>,
    numbers: HashTable<AclId>,
    /// The sum of [`bytes_of`] all lists.
    bytes: usize,
    /// The sum of all decreases of `bytes`.
    pub(super) freed_bytes: u64,
}

impl Acls {
    /// Returns the bytes of a list's first ID, whose address represents the list's location in memory. Empty for a free
    /// number, and `None` beyond the last one.
    pub(crate) fn first_id(&self, number: u32) -> Option<&[u8]> {
        let first = self.0.try_get(number)?.entries.first();
        Some(first.map_or(&[], |entry| entry.id().id.as_bytes()))
    }

    /// Replaces a list with a copy, and returns the original.
    pub(super) fn reallocate(&mut self, number: u32) -> Arc<[Acl]> {
        let entries = &mut self.0.get_mut(number).entries;
        let copy = Arc::from(&entries[..]);
        std::mem::replace(entries, copy)
    }

    pub(crate) fn get(&self, id: AclId) -> &Arc<[Acl]> {
        &self.0.get(id.0).entries
    }

    pub(crate) fn fingerprint(&self, id: AclId) -> u64 {
        self.0.get(id.0).fingerprint
    }

    pub(crate) fn has_inherited(&self, id: AclId) -> bool {
        self.0.get(id.0).has_inherited
    }

    /// Returns all interned ACLs.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (AclId, &[Acl])> {
        (0..)
            .map(AclId)
            .zip(self.0.iter())
            // A free slot has a zero fingerprint.
            .filter(|(_, known)| known.fingerprint != 0)
            .map(|(id, known)| (id, &*known.entries))
    }
}

impl AclUses {
    pub(crate) fn new() -> (Acls, Self) {
        let mut acls = Acls(Pages::new());
        let mut uses = Self {
            indexes: Indexes::default(),
            counts: Vec::new(),
            numbers: HashTable::new(),
            bytes: 0,
            freed_bytes: 0,
        };
        let open = uses.number(&mut acls, vec![Acl::world(Perms::ALL)]);
        let read_only = uses.number(&mut acls, vec![Acl::world(Perms::READ)]);
        debug_assert_eq!((open, read_only), (AclId::OPEN, AclId::READ_ONLY));
        (acls, uses)
    }

    /// An estimate of the memory of all lists.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Interns a list and returns its id, which stays valid as long as a record uses it.
    pub(crate) fn number(&mut self, acls: &mut Acls, entries: Vec<Acl>) -> AclId {
        let fingerprint = fingerprint(&entries);
        let known = self
            .numbers
            .find(fingerprint, |id| **acls.get(*id) == *entries);
        if let Some(id) = known {
            return *id;
        }
        let id = AclId(self.indexes.take());
        let has_inherited = entries.iter().any(Acl::is_inherited);
        self.bytes += bytes_of(&entries);
        let entries = entries.into();
        acls.0.set(
            id.0,
            KnownAcl {
                entries,
                fingerprint,
                has_inherited,
            },
        );
        self.counts
            .resize(self.counts.len().max(id.0 as usize + 1), 0);
        self.numbers
            .insert_unique(fingerprint, id, |id| acls.fingerprint(*id));
        id
    }

    /// Increments the ACL's reference count.
    pub(crate) fn keep(&mut self, id: AclId) {
        if id.is_counted() {
            self.counts[id.0 as usize] += 1;
        }
    }

    /// Returns how many records refer to the ACL; 0 for the built-in ACLs.
    pub(crate) fn count(&self, id: AclId) -> u32 {
        self.counts.get(id.0 as usize).copied().unwrap_or(0)
    }

    /// Decrements the ACL's reference count, and drops the ACL at zero.
    pub(crate) fn release(&mut self, acls: &mut Acls, id: AclId) {
        if !id.is_counted() {
            return;
        }
        self.counts[id.0 as usize] -= 1;
        if self.counts[id.0 as usize] == 0 {
            self.drop_acl(acls, id);
        }
    }

    fn drop_acl(&mut self, acls: &mut Acls, id: AclId) {
        let fingerprint = acls.fingerprint(id);
        if let Ok(entry) = self.numbers.find_entry(fingerprint, |other| *other == id) {
            entry.remove();
        }
        let bytes = bytes_of(acls.get(id));
        self.bytes -= bytes;
        self.freed_bytes += bytes as u64;
        acls.0.set(id.0, KnownAcl::default());
        self.indexes.give_back(id.0);
    }
}

fn bytes_of(entries: &[Acl]) -> usize {
    /// The overhead of a list: its slot, reference counts and table entry.
    const LIST_BYTES: usize = 64;
    let allocated = |text: &str| text.len().next_multiple_of(16);
    let texts = entries.iter().map(Acl::id);
    let texts = texts.map(|id| allocated(&id.scheme) + allocated(&id.id));
    LIST_BYTES + size_of_val(entries) + texts.sum::<usize>()
}

/// Resolves a requested ACL to the one that the znode will have. `None` stands for the open ACL, which avoids an
/// allocation.
pub(crate) fn resolve(
    entries: &[AclEntry],
    identities: &[Id],
    rules: Rules,
) -> Result<Option<Vec<Acl>>, OpError> {
    if let [entry] = entries
        && entry.perms == Perms::ALL
        && entry.scheme.as_deref() == Some("world")
        && entry.id.as_deref() == Some("anyone")
    {
        return Ok(None);
    }
    match Acl::resolve(entries, identities) {
        // A disabled scheme is invalid, as it is in ZooKeeper without the scheme's provider.
        Ok(acl) if names_unproven(&acl, identities, rules) => Err(OpError::InvalidAcl),
        Ok(acl) => Ok(Some(acl)),
        Err(_) => Err(OpError::InvalidAcl),
    }
}

/// Returns true if an entry uses a disabled authentication scheme. A SASL entry for one of the client's own identities
/// is exempt.
fn names_unproven(acl: &[Acl], identities: &[Id], rules: Rules) -> bool {
    acl.iter().any(|entry| match entry.grantee() {
        ("x509", _) => !rules.x509_enabled,
        ("sasl", user) => !rules.sasl_enabled && !identities.contains(&Id::new("sasl", user)),
        _ => false,
    })
}

/// Returns the ACL with digest hashes masked, for readers without the admin permission.
pub(crate) fn masked(acl: &[Acl]) -> Vec<AclEntry> {
    acl.iter()
        .map(|entry| {
            let (scheme, id) = entry.grantee();
            match (scheme, id.split_once(':')) {
                ("digest", Some((user, _))) => {
                    let masked = AclEntry::new(entry.perms, "digest", &format!("{user}:x"));
                    if entry.is_inherited() {
                        masked.inherited()
                    } else {
                        masked
                    }
                }
                _ => AclEntry::from(entry.clone()),
            }
        })
        .collect()
}

fn fingerprint(entries: &[Acl]) -> u64 {
    entries
        .iter()
        .fold(Fingerprint::of(Fact::Acl, 0), |hash, entry| {
            hash.number(entry.perms.0.into())
                .bytes(entry.id().scheme.as_bytes())
                .bytes(entry.id().id.as_bytes())
        })
        .finish()
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{AclEntry, Id, Perms};

    use super::resolve;
    use crate::command::Rules;
    use crate::error::OpError;

    #[test]
    fn x509_entries_require_x509_to_be_enabled() {
        let entries = [AclEntry::new(Perms::ALL, "x509", "CN=a")];
        let with = |x509_enabled| Rules {
            x509_enabled,
            ..Rules::default()
        };
        assert_eq!(
            resolve(&entries, &[], with(false)),
            Err(OpError::InvalidAcl)
        );
        let acl = resolve(&entries, &[], with(true)).expect("it is valid");
        assert_eq!(acl.map(|acl| acl.len()), Some(1));
    }

    #[test]
    fn sasl_entries_require_sasl_to_be_enabled_or_the_auth_scheme() {
        let named = [AclEntry::new(Perms::ALL, "sasl", "bob")];
        let with = |sasl_enabled| Rules {
            sasl_enabled,
            ..Rules::default()
        };
        assert_eq!(resolve(&named, &[], with(false)), Err(OpError::InvalidAcl));
        assert!(resolve(&named, &[], with(true)).is_ok());
        // The `auth` scheme still resolves, as in releases from before `sasl` could be named in an ACL.
        let own = [AclEntry::new(Perms::ALL, "auth", "")];
        let me = [Id::new("sasl", "bob")];
        assert!(resolve(&own, &me, with(false)).is_ok());
    }
}
