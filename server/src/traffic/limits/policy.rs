//! The limits that operators have set, as they are stored: JSON in the znode [`PATH`].
//!
//! An entry that this release does not understand is kept, and has no effect.

use std::fmt;
use std::net::IpAddr;

use quorate_protocol::Id;
use serde::{Deserialize, Serialize};

use crate::traffic::namespaces::Target;

pub(crate) const PATH: &str = "/zookeeper/limits";
/// Each request is compared with every limit.
pub(crate) const ENTRIES_MAX: usize = 256;
/// Users of different schemes are different, or a client could claim the name of a verified user as a digest user.
const SCHEMES: [&str; 4] = ["digest", "sasl", "x509", "etcd"];
const NAME_BYTES_MAX: usize = 512;
const VALUE_MAX: u64 = i64::MAX as u64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Policy {
    /// Enforces hard quotas like `enforceQuota=true` on every server.
    pub(crate) enforce_quotas: bool,
    pub(crate) limits: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) scope: String,
    pub(crate) name: String,
    pub(crate) resource: String,
    pub(crate) soft: bool,
    pub(crate) value: u64,
}

/// The clients or the data that share a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// `scheme:name`.
    User(String),
    /// A network, and the length of its prefix in bits.
    Address(IpAddr, u32),
    Path(String),
    Prefix(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Requests,
    WriteBytes,
    Sessions,
    Watches,
    Keys,
    Bytes,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Who<'a> {
    pub(crate) address: IpAddr,
    pub(crate) identities: &'a [Id],
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PolicyError {
    #[error("unknown scope {0:?}: use user, address, path or prefix")]
    Scope(String),
    #[error("a user, address, path or prefix must have 1 to {NAME_BYTES_MAX} bytes")]
    NameLength,
    #[error(
        "give the user as `quorate top` shows it, without a password or hash: digest:NAME, sasl:NAME, x509:NAME or etcd:NAME"
    )]
    User,
    #[error("etcd: only marks a namespace of keys in reports: give the prefix without it")]
    Namespace,
    #[error("a path has no wildcards, and always includes its descendants: give it without the *")]
    Wildcard,
    #[error("{0:?} is not an IP address or a network such as 10.1.0.0/16")]
    Address(String),
    #[error(
        "{0:?} is not a valid znode path: it must begin with a slash, and have no empty component"
    )]
    Path(String),
    #[error("{resource} cannot be limited by {scope}: {advice}")]
    Mismatch {
        resource: Resource,
        scope: &'static str,
        advice: &'static str,
    },
    #[error("a limit must be at most {VALUE_MAX}")]
    Value,
    #[error(
        "there are already {ENTRIES_MAX} limits: remove some, or limit a network instead of its addresses"
    )]
    TooMany,
    #[error("no such limit is set for {0}")]
    NotSet(Scope),
}

/// Returns the scheme and the name by which limits and reports know an authenticated user. It has no password hash.
pub(crate) fn user_of(id: &Id) -> Option<(&str, &str)> {
    let name = match id.scheme.as_str() {
        "digest" => id.id.split(':').next()?,
        _ => &id.id,
    };
    SCHEMES.contains(&&*id.scheme).then_some((&id.scheme, name))
}

impl Resource {
    pub(crate) const ALL: [Self; 6] = [
        Self::Requests,
        Self::WriteBytes,
        Self::Sessions,
        Self::Watches,
        Self::Keys,
        Self::Bytes,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::WriteBytes => "write_bytes",
            Self::Sessions => "sessions",
            Self::Watches => "watches",
            Self::Keys => "keys",
            Self::Bytes => "bytes",
        }
    }

    fn check(self, scope: &Scope) -> Result<(), PolicyError> {
        let advice = match (self, scope) {
            (Self::Requests | Self::WriteBytes, _)
            | (Self::Sessions | Self::Watches, Scope::User(_) | Scope::Address(..))
            | (Self::Keys | Self::Bytes, Scope::Prefix(_)) => return Ok(()),
            (Self::Sessions | Self::Watches, _) => "limit a user or an address",
            (Self::Keys | Self::Bytes, _) => {
                "limit a key prefix, or use `quorate quota set` for the znodes of a subtree"
            }
        };
        Err(PolicyError::Mismatch {
            resource: self,
            scope: scope.kind(),
            advice,
        })
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requests => "requests per second",
            Self::WriteBytes => "written bytes per second",
            Self::Bytes => "stored bytes",
            other => other.name(),
        })
    }
}

impl Scope {
    /// Different spellings of one scope give equal results.
    pub(crate) fn parse(kind: &str, name: &str) -> Result<Self, PolicyError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(PolicyError::NameLength);
        }
        match kind {
            "user" => match name.split_once(':') {
                Some(("digest", user)) if user.contains(':') => Err(PolicyError::User),
                Some((scheme, user)) if SCHEMES.contains(&scheme) && !user.is_empty() => {
                    Ok(Self::User(name.to_owned()))
                }
                _ => Err(PolicyError::User),
            },
            "prefix" if name.starts_with("etcd:") => Err(PolicyError::Namespace),
            "path" if name.trim_end_matches('/').ends_with('*') => Err(PolicyError::Wildcard),
            "prefix" => Ok(Self::Prefix(name.to_owned())),
            "address" => network(name).ok_or_else(|| PolicyError::Address(name.to_owned())),
            "path" if name.starts_with('/') && !name.contains("//") => {
                Ok(Self::Path(name.trim_end_matches('/').to_owned()))
            }
            "path" => Err(PolicyError::Path(name.to_owned())),
            _ => Err(PolicyError::Scope(kind.to_owned())),
        }
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::User(_) => "user",
            Self::Address(..) => "address",
            Self::Path(_) => "path",
            Self::Prefix(_) => "prefix",
        }
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Self::Path(path) if path.is_empty() => "/".to_owned(),
            Self::User(name) | Self::Path(name) | Self::Prefix(name) => name.clone(),
            Self::Address(address, bits) if *bits == width(*address) => address.to_string(),
            Self::Address(address, bits) => format!("{address}/{bits}"),
        }
    }

    /// Returns true if this is a scope of clients, and includes this one.
    pub(crate) fn covers(&self, who: Who<'_>) -> bool {
        match self {
            Self::User(name) => {
                let user = name.split_once(':');
                user.is_some() && who.identities.iter().any(|id| user_of(id) == user)
            }
            Self::Address(network, bits) => {
                network.is_ipv4() == who.address.is_ipv4() && masked(who.address, *bits) == *network
            }
            Self::Path(_) | Self::Prefix(_) => false,
        }
    }

    /// Returns true if this is a scope of data, and includes the target.
    pub(crate) fn contains(&self, target: Target<'_>) -> bool {
        match (self, target) {
            (Self::Path(top), Target::Path(path)) => path
                .strip_prefix(top.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            (Self::Prefix(prefix), Target::Key(key)) => key.starts_with(prefix.as_bytes()),
            _ => false,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name())
    }
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// `bits` must not exceed the address's width.
fn masked(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            IpAddr::V4((address.to_bits() & mask).into())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            IpAddr::V6((address.to_bits() & mask).into())
        }
    }
}

fn network(text: &str) -> Option<Scope> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse().ok()?)),
        None => (text, None),
    };
    let address = address.trim_start_matches('[').trim_end_matches(']');
    let address = address.parse::<IpAddr>().ok()?.to_canonical();
    let bits = bits.unwrap_or(width(address));
    (bits <= width(address)).then(|| Scope::Address(masked(address, bits), bits))
}

impl Entry {
    /// Returns `None` for an entry that this release does not understand.
    pub(crate) fn meaning(&self) -> Option<(Scope, Resource)> {
        let scope = Scope::parse(&self.scope, &self.name).ok()?;
        let mut resources = Resource::ALL.into_iter();
        let resource = resources.find(|it| it.name() == self.resource)?;
        resource.check(&scope).ok().map(|()| (scope, resource))
    }

    fn is_of(&self, scope: &Scope) -> bool {
        Scope::parse(&self.scope, &self.name).as_ref() == Ok(scope)
    }
}

impl Policy {
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, serde_json::Error> {
        match stored.trim_ascii() {
            [] => Ok(Self::default()),
            stored => serde_json::from_slice(stored),
        }
    }

    /// Returns true if `data` is valid, and this release would enforce all of it. Unlike [`Policy::decode`], it therefore
    /// rejects a misspelt name.
    pub(crate) fn is_understood(data: &[u8]) -> bool {
        let fields = serde_json::from_slice::<serde_json::Map<_, _>>(data).unwrap_or_default();
        let is_known = |name: &String| name == "limits" || name == "enforce_quotas";
        let has_meaning = |policy: Self| policy.limits.iter().all(|it| it.meaning().is_some());
        fields.keys().all(is_known) && Self::decode(data).is_ok_and(has_meaning)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers can be encoded")
    }

    /// Sets one limit, or removes it if `value` is `None`. A soft and a hard limit are independent.
    pub(crate) fn set(
        &mut self,
        scope: &Scope,
        resource: Resource,
        soft: bool,
        value: Option<u64>,
    ) -> Result<(), PolicyError> {
        resource.check(scope)?;
        self.limits.retain(|entry| {
            !(entry.is_of(scope) && entry.resource == resource.name() && entry.soft == soft)
        });
        match value {
            None => return Ok(()),
            Some(value) if value > VALUE_MAX => return Err(PolicyError::Value),
            Some(_) if self.limits.len() >= ENTRIES_MAX => return Err(PolicyError::TooMany),
            Some(value) => self.limits.push(Entry {
                scope: scope.kind().to_owned(),
                name: scope.name(),
                resource: resource.name().to_owned(),
                soft,
                value,
            }),
        }
        self.limits.sort();
        Ok(())
    }

    /// Removes all limits of a scope.
    pub(crate) fn remove(&mut self, scope: &Scope) -> Result<(), PolicyError> {
        let before = self.limits.len();
        self.limits.retain(|entry| !entry.is_of(scope));
        match self.limits.len() < before {
            true => Ok(()),
            false => Err(PolicyError::NotSet(scope.clone())),
        }
    }
}
