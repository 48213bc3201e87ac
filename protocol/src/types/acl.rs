//! ACLs: permissions, identities, and the entries that join them.
//!
//! [`AclEntry`] is what a client sends: any numbers, and strings that may be null. [`Acl`] is what a
//! znode has: entries whose scheme is known and whose id that scheme accepts.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::BitOr;

use base64::Engine as _;
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

/// A set of permission bits. ZooKeeper stores and returns any value as it came, so this does too.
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
    /// All of the above.
    pub const ALL: Self = Self(31);

    /// Whether they share a bit.
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The bits of both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The bits of both.
impl BitOr for Perms {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.union(other)
    }
}

/// An identity in a scheme of authentication: one that a connection has proved, or that an ACL
/// names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Id {
    /// How the identity is known: `world`, `ip`, `digest`, ...
    pub scheme: String,
    /// The id, in the scheme's own notation.
    pub id: String,
}

impl Id {
    /// As given; nothing is checked.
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

    /// The superuser, who may do everything.
    pub fn superuser() -> Self {
        Self::new("super", "")
    }

    /// Whether no ACL applies to this identity.
    pub fn is_superuser(&self) -> bool {
        self.scheme == "super"
    }

    /// Whether this is the user `super` of SASL, whom ZooKeeper takes for every other one: an ACL
    /// that lets some SASL user do something lets this one.
    pub fn is_sasl_super(&self) -> bool {
        self.scheme == "sasl" && self.id == "super"
    }

    /// Whether the connection proved this, rather than merely having it: what the scheme `auth`
    /// stands for in an ACL.
    pub fn is_authenticated(&self) -> bool {
        matches!(self.scheme.as_str(), "digest" | "sasl" | "x509")
    }
}

/// Shows a digest's user and not its hash: a hash can be attacked off line.
impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scheme, shown(&self.scheme, &self.id))
    }
}

/// The part of an id that may be shown.
fn shown<'a>(scheme: &str, id: &'a str) -> &'a str {
    match grantee(scheme, id) {
        ("digest", user) => &id[..id.len() - user.find(':').map_or(0, |at| user.len() - at)],
        _ => id,
    }
}

/// The scheme of an entry that znodes get from their parent when they are created. Its id is the scheme and the id of
/// whom it is for: `inherit:digest:bob:HASH`.
const INHERIT: &str = "inherit";

/// How long the ids of one ACL's inherited entries may be together: each create copies them.
const INHERITED_BYTES_MAX: usize = 4_096;

/// The scheme and the id of whom an entry is for.
fn grantee<'a>(scheme: &'a str, id: &'a str) -> (&'a str, &'a str) {
    match scheme {
        INHERIT => id.split_once(':').unwrap_or((id, "")),
        _ => (scheme, id),
    }
}

/// How many entries an ACL may have, as sent and as the znode will have it. ZooKeeper takes what fits a
/// frame, some 45,000. Every check of a permission walks the list on every server, in a multi once for
/// each operation: a list as long as that would stop them all for minutes.
pub const ACL_ENTRIES_MAX: usize = 1_000;

/// An ACL entry as a client sends it. Some clients leave the id null with the scheme `auth`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclEntry {
    /// As sent: any number.
    pub perms: Perms,
    /// `None` is null, which no znode's ACL can have.
    pub scheme: Option<String>,
    /// `None` is null, which the scheme `auth` does not mind.
    pub id: Option<String>,
}

/// As [`Id`] shows it.
impl fmt::Debug for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.scheme.as_deref().unwrap_or("null");
        let id = self.id.as_deref().unwrap_or("null");
        write!(f, "{scheme}:{} {:?}", shown(scheme, id), self.perms)
    }
}

impl AclEntry {
    /// An entry as most clients send it, with nothing null.
    pub fn new(perms: Perms, scheme: &str, id: &str) -> Self {
        Self {
            perms,
            scheme: Some(scheme.to_owned()),
            id: Some(id.to_owned()),
        }
    }

    /// The same, also for all that is created below the znode from now on. Only Quorate knows it.
    #[must_use]
    pub fn inherited(self) -> Self {
        let (scheme, id) = self.grantee();
        Self::new(self.perms, INHERIT, &format!("{scheme}:{id}"))
    }

    /// Whether it is [inherited](Self::inherited).
    pub fn is_inherited(&self) -> bool {
        self.scheme.as_deref() == Some(INHERIT)
    }

    /// The scheme and the id of whom it is for, inherited or not. Null is empty.
    pub fn grantee(&self) -> (&str, &str) {
        let [scheme, id] = [&self.scheme, &self.id].map(|it| it.as_deref().unwrap_or_default());
        grantee(scheme, id)
    }

    /// Everything for everyone, which is what most clients send.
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

/// One entry of a znode's ACL: its scheme is known and its id is one the scheme accepts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// As sent: any number.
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

/// An ACL that no znode can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    /// A znode's ACL has at least one entry.
    #[error("the list is empty")]
    Empty,
    /// More than [`ACL_ENTRIES_MAX`], or inherited ones of more than 4 KiB.
    #[error(
        "the list has more than {ACL_ENTRIES_MAX} entries, or inherited ones of more than {INHERITED_BYTES_MAX} bytes"
    )]
    TooLong,
    /// Not `world`, `ip`, `digest`, `sasl`, `x509`, `auth` or `inherit`, or null.
    #[error("a scheme is unknown")]
    UnknownScheme,
    /// The scheme does not accept the id.
    #[error("an id is not one its scheme accepts")]
    BadId,
    /// `auth` stands for proved identities, and the connection has none.
    #[error("the scheme auth needs a connection that has authenticated")]
    NotAuthenticated,
}

impl Acl {
    /// An entry of a scheme that stands for itself (not `auth`).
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

    /// An entry that another server has accepted, with whatever schemes that one knows. It grants
    /// nothing to anybody who cannot prove that identity here.
    pub fn accepted_elsewhere(perms: Perms, id: Id) -> Self {
        Self { perms, id }
    }

    /// `perms` for everyone.
    pub fn world(perms: Perms) -> Self {
        Self {
            perms,
            id: Id::new("world", "anyone"),
        }
    }

    /// The ACL that a client asked for, as the znode will have it: exact duplicates removed, `auth`
    /// replaced by the identities that the connection has proved, order kept.
    ///
    /// # Errors
    ///
    /// [`InvalidAcl`], which a server answers with `InvalidAcl` whatever the reason.
    pub fn resolve(entries: &[AclEntry], identities: &[Id]) -> Result<Vec<Self>, InvalidAcl> {
        /// Up to here, comparing with each costs less than a tree.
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
            // Most lists have an entry or two, and want no tree.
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

    /// The ACL of a new znode for which `own` was asked, below one with `parent`. `None` is the open ACL, which
    /// clients send where nobody has thought of any: it gives way.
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

    /// Whether znodes that are created below get it, too.
    pub fn is_inherited(&self) -> bool {
        self.id.scheme == INHERIT
    }

    /// The scheme and the id of whom it is for, inherited or not.
    pub fn grantee(&self) -> (&str, &str) {
        grantee(&self.id.scheme, &self.id.id)
    }

    /// As clients are told it: see [`Self::grantee`].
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

/// `user:BASE64(SHA1(credentials))`, where user is what stands before the first colon.
pub fn digest_id(credentials: &[u8]) -> String {
    let user = credentials
        .split(|byte| *byte == b':')
        .next()
        .unwrap_or_default();
    let hash = base64::engine::general_purpose::STANDARD.encode(Sha1::digest(credentials));
    format!("{}:{hash}", String::from_utf8_lossy(user))
}

/// Whether Java's `split(":")` makes two parts of it: text behind the first colon, and no second
/// colon but at the very end.
fn is_digest_id(id: &str) -> bool {
    let mut parts = id.trim_end_matches(':').split(':');
    parts.next().is_some()
        && parts.next().is_some_and(|hash| !hash.is_empty())
        && parts.next().is_none()
}

/// The address and the number of leading bits that count.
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

/// Whether `address` lies in the network that an ACL id of the scheme `ip` names.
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

/// Any name without an `@`; otherwise `name@REALM` or `name/host@REALM`, as Kerberos has them.
fn is_principal(id: &str) -> bool {
    match id.split_once('@') {
        None => true,
        Some((name, realm)) => !realm.contains(['/', '@']) && name.matches('/').count() <= 1,
    }
}

/// A loose reading of RFC 2253: comma-separated `attribute=value` pairs. It keeps out what can never
/// match a certificate's subject; equality decides the rest.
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
