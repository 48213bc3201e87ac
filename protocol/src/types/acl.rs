//! ACLs: permissions, identities, and the entries that grant a permission to an identity.
//!
//! [`AclEntry`] is the unvalidated form that a client sends: any permission bits, and strings that
//! may be null. [`Acl`] is the validated form that a znode stores: the scheme is known and the id
//! is valid for it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::BitOr;

use base64::Engine as _;
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

/// A set of permission bits. As in ZooKeeper, unknown bits are stored and returned unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Perms(pub i32);

impl Perms {
    /// Read data, children and ACL.
    pub const READ: Self = Self(1);
    /// Set data.
    pub const WRITE: Self = Self(2);
    /// Create children.
    pub const CREATE: Self = Self(4);
    /// Delete children. The ACL of the child does not matter.
    pub const DELETE: Self = Self(8);
    /// Set the ACL.
    pub const ADMIN: Self = Self(16);
    /// All five permissions.
    pub const ALL: Self = Self(31);

    /// Returns true if the two sets have a permission in common.
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns the union of the two sets.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Returns the union of the two sets.
impl BitOr for Perms {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.union(other)
    }
}

/// An identity in an authentication scheme, either held by a connection or named in an ACL.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Id {
    /// The scheme, such as `world`, `ip` or `digest`.
    pub scheme: String,
    /// The id, in the scheme's own notation.
    pub id: String,
}

impl Id {
    /// Creates an identity without validating it.
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            scheme: scheme.into(),
            id: id.into(),
        }
    }

    /// The identity of a client that connects from `address`.
    pub fn ip(address: IpAddr) -> Self {
        Self::new("ip", address.to_canonical().to_string())
    }

    /// The identity of a client that presented `credentials`, `user:password`.
    pub fn digest(credentials: &[u8]) -> Self {
        Self::new("digest", digest_id(credentials))
    }

    /// Returns the superuser identity, which bypasses ACLs.
    pub fn superuser() -> Self {
        Self::new("super", "")
    }

    /// Returns true if this identity bypasses ACLs.
    pub fn is_superuser(&self) -> bool {
        self.scheme == "super"
    }

    /// Returns true for the SASL user `super`. As in ZooKeeper, it matches every ACL entry of the
    /// `sasl` scheme.
    pub fn is_sasl_super(&self) -> bool {
        self.scheme == "sasl" && self.id == "super"
    }

    /// Returns true if this identity comes from authentication, unlike an IP address. The `auth`
    /// scheme in an ACL expands to these identities.
    pub fn is_authenticated(&self) -> bool {
        matches!(self.scheme.as_str(), "digest" | "sasl" | "x509")
    }
}

/// Shows a digest's user but omits its hash, which could be cracked offline.
impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scheme, shown(&self.scheme, &self.id))
    }
}

/// Returns the part of an id that is safe to log.
fn shown<'a>(scheme: &str, id: &'a str) -> &'a str {
    match grantee(scheme, id) {
        ("digest", user) => &id[..id.len() - user.find(':').map_or(0, |at| user.len() - at)],
        _ => id,
    }
}

/// The scheme of entries that a new znode inherits from its parent. The id holds the grantee's
/// scheme and id: `inherit:digest:bob:HASH`.
const INHERIT: &str = "inherit";

/// The maximum total length of the ids of an ACL's inherited entries, which every create copies.
const INHERITED_BYTES_MAX: usize = 4_096;

/// Returns the scheme and id that an entry grants access to, without any inheritance marker.
fn grantee<'a>(scheme: &'a str, id: &'a str) -> (&'a str, &'a str) {
    match scheme {
        INHERIT => id.split_once(':').unwrap_or((id, "")),
        _ => (scheme, id),
    }
}

/// The maximum number of entries in an ACL, both as sent and after expansion.
///
/// ZooKeeper accepts as many as fit in a frame, about 45,000. Every server scans the list on each
/// permission check, once per operation in a multi, so a list that long could stall the ensemble
/// for minutes.
pub const ACL_ENTRIES_MAX: usize = 1_000;

/// An ACL entry as a client sends it. Some clients leave the id null with the scheme `auth`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// The permission bits, stored without validation.
    pub perms: Perms,
    /// The scheme. `None` is null, which is invalid in a znode's ACL.
    pub scheme: Option<String>,
    /// The id. `None` is null, which the `auth` scheme allows.
    pub id: Option<String>,
}

/// Omits digest hashes, as [`Id`] does.
impl fmt::Debug for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.scheme.as_deref().unwrap_or("null");
        let id = self.id.as_deref().unwrap_or("null");
        write!(f, "{scheme}:{} {:?}", shown(scheme, id), self.perms)
    }
}

impl AclEntry {
    /// Creates an entry with a non-null scheme and id.
    pub fn new(perms: Perms, scheme: &str, id: &str) -> Self {
        Self {
            perms,
            scheme: Some(scheme.to_owned()),
            id: Some(id.to_owned()),
        }
    }

    /// Marks the entry as inherited: it also applies to znodes created below this one from now on.
    /// A Quorate extension.
    #[must_use]
    pub fn inherited(self) -> Self {
        let (scheme, id) = self.grantee();
        Self::new(self.perms, INHERIT, &format!("{scheme}:{id}"))
    }

    /// Returns true if the entry is [inherited](Self::inherited).
    pub fn is_inherited(&self) -> bool {
        self.scheme.as_deref() == Some(INHERIT)
    }

    /// Returns the scheme and id that the entry grants access to, without any inheritance marker.
    /// Null is returned as an empty string.
    pub fn grantee(&self) -> (&str, &str) {
        let [scheme, id] = [&self.scheme, &self.id].map(|it| it.as_deref().unwrap_or_default());
        grantee(scheme, id)
    }

    /// Returns the open entry: all permissions for `world:anyone`, the default of most clients.
    pub fn open() -> Self {
        Self::new(Perms::ALL, "world", "anyone")
    }
}

impl From<Acl> for AclEntry {
    fn from(acl: Acl) -> Self {
        Self {
            perms: acl.perms,
            scheme: Some(acl.id.scheme),
            id: Some(acl.id.id),
        }
    }
}

/// A validated entry of a znode's ACL: the scheme is known and the id is valid for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// The permission bits, stored without validation.
    pub perms: Perms,
    id: Id,
}

impl PartialOrd for Perms {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Perms {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

/// Why an ACL is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    /// The list is empty; an ACL needs at least one entry.
    #[error("the list is empty")]
    Empty,
    /// The list has more than [`ACL_ENTRIES_MAX`] entries, or its inherited entries exceed 4 KiB.
    #[error(
        "the list has more than {ACL_ENTRIES_MAX} entries, or inherited ones of more than {INHERITED_BYTES_MAX} bytes"
    )]
    TooLong,
    /// A scheme is null, or is not `world`, `ip`, `digest`, `sasl`, `x509`, `auth` or `inherit`.
    #[error("a scheme is unknown")]
    UnknownScheme,
    /// The scheme does not accept the id.
    #[error("an id is not valid for its scheme")]
    BadId,
    /// The ACL uses the `auth` scheme, but the connection has not authenticated.
    #[error("the scheme auth needs a connection that has authenticated")]
    NotAuthenticated,
}

impl Acl {
    /// Creates a validated entry. The `auth` scheme is not accepted here; see [`Acl::resolve`].
    ///
    /// # Errors
    ///
    /// [`InvalidAcl::UnknownScheme`] or [`InvalidAcl::BadId`].
    pub fn new(perms: Perms, scheme: &str, id: &str) -> Result<Self, InvalidAcl> {
        let accepted = match grantee(scheme, id) {
            ("world", id) => id == "anyone",
            ("digest", id) => is_digest_id(id),
            ("ip", id) => parse_ip_id(id).is_some(),
            ("sasl", id) => is_principal(id),
            ("x509", id) => is_distinguished_name(id),
            _ => return Err(InvalidAcl::UnknownScheme),
        };
        if !accepted {
            return Err(InvalidAcl::BadId);
        }
        Ok(Self {
            perms,
            id: Id::new(scheme, id),
        })
    }

    /// Creates an entry without validation, for an ACL that another server already accepted. If the
    /// scheme is unknown here, no client can authenticate as that identity.
    pub fn accepted_elsewhere(perms: Perms, id: Id) -> Self {
        Self { perms, id }
    }

    /// Creates an entry that grants `perms` to `world:anyone`.
    pub fn world(perms: Perms) -> Self {
        Self {
            perms,
            id: Id::new("world", "anyone"),
        }
    }

    /// Validates a client's ACL and converts it to the stored form: exact duplicates are removed,
    /// `auth` is expanded to the connection's authenticated identities, and order is preserved.
    ///
    /// # Errors
    ///
    /// [`InvalidAcl`]. A server reports every variant with the `InvalidAcl` error code.
    pub fn resolve(entries: &[AclEntry], identities: &[Id]) -> Result<Vec<Self>, InvalidAcl> {
        /// Up to this many entries, a linear scan for duplicates is cheaper than a `BTreeSet`.
        const FEW: usize = 8;
        if entries.is_empty() {
            return Err(InvalidAcl::Empty);
        }
        if entries.len() > ACL_ENTRIES_MAX {
            return Err(InvalidAcl::TooLong);
        }
        let mut resolved: Vec<Self> = Vec::with_capacity(entries.len());
        let mut known = BTreeSet::new();
        let mut push = |acl: Self| {
            // Most ACLs have one or two entries, so the set is only built for longer ones.
            let is_new = match resolved.len() {
                0..FEW => !resolved.contains(&acl),
                FEW => {
                    known.extend(resolved.iter().cloned());
                    known.insert(acl.clone())
                }
                _ => known.insert(acl.clone()),
            };
            if is_new && resolved.len() >= ACL_ENTRIES_MAX {
                return Err(InvalidAcl::TooLong);
            }
            if is_new {
                resolved.push(acl);
            }
            Ok(())
        };
        for entry in entries {
            match entry.scheme.as_deref() {
                _ if entry.grantee().0 == "auth" => {
                    let mut proved = identities
                        .iter()
                        .filter(|id| id.is_authenticated())
                        .peekable();
                    if proved.peek().is_none() {
                        return Err(InvalidAcl::NotAuthenticated);
                    }
                    proved.try_for_each(|id| {
                        push(Self {
                            perms: entry.perms,
                            id: match entry.is_inherited() {
                                true => Id::new(INHERIT, format!("{}:{}", id.scheme, id.id)),
                                false => id.clone(),
                            },
                        })
                    })?;
                }
                Some(scheme) => {
                    let id = entry.id.as_deref().ok_or(InvalidAcl::BadId)?;
                    push(Self::new(entry.perms, scheme, id)?)?;
                }
                None => return Err(InvalidAcl::UnknownScheme),
            }
        }
        Self::check_length(resolved)
    }

    /// Computes a new znode's ACL from the requested ACL `own` and the inherited entries of
    /// `parent`.
    ///
    /// `None` stands for the open ACL, which clients send by default; inherited entries replace it.
    ///
    /// # Errors
    ///
    /// [`InvalidAcl::TooLong`].
    pub fn inherit(own: Option<Vec<Self>>, parent: &[Self]) -> Result<Vec<Self>, InvalidAcl> {
        let mut all = own.unwrap_or_default();
        for entry in parent.iter().filter(|entry| entry.is_inherited()) {
            if !all.contains(entry) {
                all.push(entry.clone());
            }
        }
        Self::check_length(all)
    }

    fn check_length(all: Vec<Self>) -> Result<Vec<Self>, InvalidAcl> {
        let inherited = all.iter().filter(|entry| entry.is_inherited());
        let bytes: usize = inherited.map(|entry| entry.id.id.len()).sum();
        match all.len() <= ACL_ENTRIES_MAX && bytes <= INHERITED_BYTES_MAX {
            true => Ok(all),
            false => Err(InvalidAcl::TooLong),
        }
    }

    /// Returns true if znodes created below also receive this entry.
    pub fn is_inherited(&self) -> bool {
        self.id.scheme == INHERIT
    }

    /// Returns the scheme and id that the entry grants access to, without any inheritance marker.
    pub fn grantee(&self) -> (&str, &str) {
        grantee(&self.id.scheme, &self.id.id)
    }

    /// Returns the identity as it is sent to clients, with any inheritance marker. See also
    /// [`Self::grantee`].
    pub fn id(&self) -> &Id {
        &self.id
    }

    /// Whether this entry gives a client with `identities` one of the permissions `wanted`.
    pub fn grants(&self, wanted: Perms, identities: &[Id]) -> bool {
        self.perms.intersects(wanted)
            && match self.grantee() {
                ("world", _) => true,
                ("ip", network) => identities
                    .iter()
                    .any(|id| id.scheme == "ip" && ip_matches(network, &id.id)),
                ("sasl", user) => identities
                    .iter()
                    .any(|id| id.scheme == "sasl" && (id.id == user || id.is_sasl_super())),
                (scheme, who) => identities
                    .iter()
                    .any(|id| id.scheme == scheme && id.id == who),
            }
    }
}

/// Computes the id for the `digest` scheme: `user:BASE64(SHA1(credentials))`, where `user` is the
/// text before the first colon.
pub fn digest_id(credentials: &[u8]) -> String {
    let user = credentials
        .split(|byte| *byte == b':')
        .next()
        .unwrap_or_default();
    let hash = base64::engine::general_purpose::STANDARD.encode(Sha1::digest(credentials));
    format!("{}:{hash}", String::from_utf8_lossy(user))
}

/// Returns true if Java's `split(":")` would yield two parts: there is text after the first colon,
/// and any further colons are trailing.
fn is_digest_id(id: &str) -> bool {
    let mut parts = id.trim_end_matches(':').split(':');
    parts.next().is_some()
        && parts.next().is_some_and(|hash| !hash.is_empty())
        && parts.next().is_none()
}

/// Parses an `ip` id into an address and a prefix length in bits.
fn parse_ip_id(id: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = match id.split_once('/') {
        Some((address, bits)) => (address, Some(bits)),
        None => (id, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let all = if address.is_ipv4() { 32 } else { 128 };
    let bits = match bits {
        Some(bits) => bits.parse().ok().filter(|bits| *bits <= all)?,
        None => all,
    };
    Some((address, bits))
}

/// Returns true if `address` is in the network named by `acl_id`, an id of the `ip` scheme.
pub fn ip_matches(acl_id: &str, address: &str) -> bool {
    let (Some((network, bits)), Ok(address)) = (parse_ip_id(acl_id), address.parse::<IpAddr>())
    else {
        return false;
    };
    match (network, address) {
        (IpAddr::V4(a), IpAddr::V4(b)) => {
            let difference = u32::from(a) ^ u32::from(b);
            difference.checked_shr(32 - bits).unwrap_or(0) == 0
        }
        (IpAddr::V6(a), IpAddr::V6(b)) => {
            let difference = u128::from(a) ^ u128::from(b);
            difference.checked_shr(128 - bits).unwrap_or(0) == 0
        }
        _ => false,
    }
}

/// Accepts any name without an `@`, and the Kerberos forms `name@REALM` and `name/host@REALM`.
fn is_principal(id: &str) -> bool {
    match id.split_once('@') {
        None => true,
        Some((name, realm)) => !realm.contains(['/', '@']) && name.matches('/').count() <= 1,
    }
}

/// Loosely checks RFC 2253 syntax: comma-separated `attribute=value` pairs. This only rejects ids
/// that can never match a certificate's subject; matching itself uses string equality.
fn is_distinguished_name(id: &str) -> bool {
    !id.is_empty()
        && split_unescaped(id).all(|part| {
            part.split_once('=').is_some_and(|(attribute, _)| {
                let attribute = attribute.trim();
                !attribute.is_empty()
                    && attribute
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
            })
        })
}

/// Splits at commas and pluses that no backslash escapes.
fn split_unescaped(name: &str) -> impl Iterator<Item = &str> {
    let mut escaped = false;
    name.split(move |c| {
        let splits = matches!(c, ',' | '+') && !escaped;
        escaped = c == '\\' && !escaped;
        splits
    })
}
