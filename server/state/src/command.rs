//! Commands: the contents of one log entry, and their stored form.
//!
//! A [`Command`] carries everything that determines its effect, including the time, so that all replicas apply it
//! identically. It is stored as one version byte, the time in eight bytes, and MessagePack. The fixed offset lets the
//! leader set the time of a command that another server has encoded.
//!
//! [`Command`] and [`Action`] may change, but their stored form may not: it consists of the names of variants and the order
//! of fields.

mod common;
mod fallback;
mod legacy;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request;
use quorate_protocol::{AclEntry, Id, Password, SessionId, Zxid};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::kv;

/// Format versions of stored commands. Each command is stored with the lowest version that can represent it, so that
/// earlier releases can read every command that they can apply.
pub mod version {
    /// The commands of the first release.
    pub const BASE: u8 = 1;
    /// Commands for the key-value store.
    pub const KV: u8 = 2;
    /// [Extended writes](crate::Write::is_extended).
    pub const EXTENDED: u8 = 3;
    /// [Extended requests](crate::kv::Request::is_extended) to the key-value store.
    pub const KV_EXTENDED: u8 = 4;
    /// [Advances](super::Action::enable_advances).
    pub const ADVANCE: u8 = 5;
    /// The newest version that this release reads.
    pub const MAX: u8 = ADVANCE;
}

/// The time follows the version, little-endian.
const TIME: std::ops::Range<usize> = 1..9;

/// The approximate size of a command excluding the client's data, with one or two identities.
const OVERHEAD_BYTES: usize = 160;

/// A client request or a decision of the leader, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The leader's wall clock in milliseconds since 1970. It may go backwards between commands.
    pub time_ms: i64,
    pub origin: Origin,
    pub rules: Rules,
    pub action: Action,
}

/// Identifies a connection to one server. Numbers are never reused, even across restarts, so an entry that is replayed
/// after a restart has no connection to reply to.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Connection {
    pub server: u64,
    pub number: u64,
}

/// The origin of a command: a connection, and the number of the command among those that the
/// connection has proposed.
///
/// The leader's own commands (expiry, clean-up) come from connection number 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub connection: Connection,
    /// Counts from 0 (the command that opens or attaches the session) without gaps.
    pub sequence: u64,
}

/// Settings of the proposing server that affect a command's result. They are stored in the command, because replicas
/// with different local settings would diverge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// `skipACL`: permissions are not checked.
    pub skip_acl: bool,
    /// `enforceQuota`: writes that exceed a hard quota are rejected.
    pub enforce_quota: bool,
    /// `extendedTypesEnabled=false`: TTL modes are not implemented.
    pub ttl_disabled: bool,
    /// Clients may authenticate by certificate, so ACLs may use the `x509` scheme.
    pub x509_enabled: bool,
    /// Clients may authenticate by SASL, so ACLs may use the `sasl` scheme. Stored only if true, so that earlier
    /// releases can read all other commands; see [`Action::relevant_rules`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sasl_enabled: bool,
}

/// The effect of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Opens a session for the origin's connection. The id is built from the origin's server and the zxid, so it is
    /// never reused. With an empty password, the session gets the one that ZooKeeper would generate.
    OpenSession { timeout_ms: i32, password: Password },
    /// Moves an existing session to the origin's connection.
    AttachSession {
        session: SessionId,
        password: SentPassword,
        timeout_ms: i32,
    },
    /// The client ends its session.
    CloseSession { session: SessionId },
    /// Expires a session that the leader found idle for its timeout. Has no effect if the session was attached after
    /// `attached_at` or has written since, which the leader had not yet seen.
    ExpireSession {
        session: SessionId,
        attached_at: Zxid,
        /// [`Session::next_sequence`](crate::Session::next_sequence) as the leader saw it. With `None`, the session
        /// expires even if it has written since.
        #[serde(default)]
        next_sequence: Option<u64>,
    },
    /// A client's write.
    Write {
        session: SessionId,
        /// The connection's authenticated identities when the request arrived.
        identities: Arc<[Id]>,
        write: Write,
        /// Whether its requests to raise a znode's numbers take effect. See [`Action::enable_advances`].
        #[serde(skip)]
        advances_enabled: bool,
    },
    /// Deletes the listed containers and TTL znodes that are still due for deletion.
    Reap {
        paths: Vec<String>,
        /// `znode.container.maxNeverUsedIntervalMs`; 0 spares containers that never had a child.
        never_used_ms: i64,
    },
    /// Changes nothing, but notifies the origin's server when it is applied. Any earlier proposal of that server that
    /// has not been applied by then never will be.
    Marker { run: u32, epoch: u64 },
    /// Records the incarnation of a server's data when the leader first sees that server.
    Admit { server: u64, incarnation: u64 },
    /// A key-value command, logged only if all members support it. Use [`Action::of_kv`] for a client's request.
    Kv(Box<kv::Command>),
    /// Compacts the history that an import has copied so far.
    #[serde(skip)]
    CompactImport(ImportCompaction),
}

/// A compaction during an import into the key-value store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportCompaction {
    pub caller: kv::Caller,
    /// Has no effect, but is part of the stored form.
    quota_bytes: u64,
    pub(crate) import_id: u64,
    /// Earlier revisions can no longer be read. From 1 to 2^63.
    pub(crate) revision: u64,
}

impl fmt::Display for ImportCompaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "compact an import before revision {}", self.revision)
    }
}

impl Action {
    /// Returns the action for a request to the key-value store.
    pub fn of_kv(command: Box<kv::Command>) -> Self {
        match ImportCompaction::from_request(&command) {
            Some(compaction) => Self::CompactImport(compaction),
            None => Self::Kv(command),
        }
    }

    /// Returns true if the action is for the key-value store.
    pub fn is_kv(&self) -> bool {
        match self {
            Self::Kv(_) | Self::CompactImport(_) => true,
            Self::OpenSession { .. }
            | Self::AttachSession { .. }
            | Self::CloseSession { .. }
            | Self::ExpireSession { .. }
            | Self::Write { .. }
            | Self::Reap { .. }
            | Self::Marker { .. }
            | Self::Admit { .. } => false,
        }
    }

    /// Returns `rules` without those that do not affect this action and that earlier releases cannot read.
    pub fn relevant_rules(&self, rules: Rules) -> Rules {
        let sasl_matters = || match self {
            Self::Write {
                identities, write, ..
            } => identities.iter().any(Id::is_sasl_super) || write.names_scheme("sasl"),
            _ => false,
        };
        Rules {
            sasl_enabled: rules.sasl_enabled && sasl_matters(),
            ..rules
        }
    }

    /// The lowest format version that can hold this action.
    fn version(&self) -> u8 {
        match self {
            Self::Write {
                advances_enabled: true,
                ..
            } => version::ADVANCE,
            Self::Write { write, .. } if write.is_extended() => version::EXTENDED,
            Self::CompactImport(_) => version::KV_EXTENDED,
            Self::Kv(command) if command.request.is_extended() => version::KV_EXTENDED,
            Self::Kv(_) => version::KV,
            Self::OpenSession { .. }
            | Self::AttachSession { .. }
            | Self::CloseSession { .. }
            | Self::ExpireSession { .. }
            | Self::Write { .. }
            | Self::Reap { .. }
            | Self::Marker { .. }
            | Self::Admit { .. } => version::BASE,
        }
    }
}

/// A session password as a client sent it: any bytes. `Debug` does not show them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SentPassword(pub Bytes);

impl<T: Into<Bytes>> From<T> for SentPassword {
    fn from(bytes: T) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for SentPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SentPassword(..)")
    }
}

/// A client's write, as requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    Create(request::Create),
    Create2(request::Create),
    CreateContainer(request::Create),
    CreateTtl(request::CreateTtl),
    Delete(request::Delete),
    SetData(request::SetData),
    SetAcl(request::SetAcl),
    Multi(Vec<MultiOp>),
    Reconfig(request::Reconfig),
    /// An extended write, logged only if all members support it.
    Extended(ExtendedWrite),
}

impl Write {
    /// Returns true if an ACL in this write has an entry for a grantee of `scheme`.
    pub fn names_scheme(&self, scheme: &str) -> bool {
        self.acl_entries().any(|entry| entry.grantee().0 == scheme)
    }

    /// Returns true if the write uses an extension that the first releases cannot apply.
    pub fn is_extended(&self) -> bool {
        let is_extended = |op: &MultiOp| matches!(op, MultiOp::Extended(_));
        matches!(self, Self::Extended(_))
            || matches!(self, Self::Multi(ops) if ops.iter().any(is_extended))
            || self.acl_entries().any(AclEntry::is_inherited)
    }

    /// Limits each recursive delete to at most `znodes_max` znodes.
    pub fn limit_deletes(&mut self, znodes_max: i32) {
        let limit = |write: &mut ExtendedWrite| {
            if let ExtendedWrite::RemoveRecursive(top) = write
                && !(0..=znodes_max).contains(&top.limit)
            {
                top.limit = znodes_max;
            }
        };
        match self {
            Self::Extended(write) => limit(write),
            Self::Multi(ops) => {
                for op in ops {
                    if let MultiOp::Extended(write) = op {
                        limit(write);
                    }
                }
            }
            _ => {}
        }
    }

    fn acl_entries(&self) -> impl Iterator<Item = &AclEntry> {
        let (own, ops): (&[AclEntry], &[MultiOp]) = match self {
            Self::Create(r)
            | Self::Create2(r)
            | Self::CreateContainer(r)
            | Self::Extended(ExtendedWrite::CreateIfNotExists(r)) => (&r.acl, &[]),
            Self::CreateTtl(r) => (&r.acl, &[]),
            Self::SetAcl(r) => (&r.acl, &[]),
            Self::Multi(ops) => (&[], ops),
            Self::Delete(_) | Self::SetData(_) | Self::Reconfig(_) | Self::Extended(_) => {
                (&[], &[])
            }
        };
        own.iter().chain(ops.iter().flat_map(|op| match op {
            MultiOp::Create(r)
            | MultiOp::Create2(r)
            | MultiOp::CreateContainer(r)
            | MultiOp::Extended(ExtendedWrite::CreateIfNotExists(r)) => &r.acl[..],
            MultiOp::CreateTtl(r) => &r.acl,
            MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_) | MultiOp::Extended(_) => {
                &[]
            }
        }))
    }
}

/// An error encoding a command, or decoding a log entry as a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("the entry is empty")]
    Empty,
    #[error("the entry ends inside its timestamp")]
    Short,
    #[error(
        "the entry has format version {0}, but this release reads up to {max}: run a newer release", max = version::MAX
    )]
    Version(u8),
    #[error("cannot decode the entry: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("cannot encode the command: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

impl Command {
    /// Returns the stored form. `payload_bytes` is the approximate size of the client's data, used to preallocate the
    /// buffer.
    ///
    /// # Errors
    ///
    /// [`CommandError::Encode`], which cannot occur for a command built from a decoded request.
    pub fn encode(&self, payload_bytes: usize) -> Result<Bytes, CommandError> {
        self.encode_from(payload_bytes, None)
    }

    /// Like [`Command::encode`], and appends the address and the connection number of the client that sent the command.
    /// Decoding ignores this trailer in every release, so it affects neither the result nor the format version.
    ///
    /// # Errors
    ///
    /// As [`Command::encode`].
    pub fn encode_from(
        &self,
        payload_bytes: usize,
        sender: Option<(IpAddr, u64)>,
    ) -> Result<Bytes, CommandError> {
        let mut out = Vec::with_capacity(OVERHEAD_BYTES + payload_bytes);
        let version = self.action.version();
        debug_assert!(
            version <= version::MAX,
            "decoding would reject this version"
        );
        out.put_u8(version);
        out.put_i64_le(self.time_ms);
        let (origin, rules) = (&self.origin, &self.rules);
        if let Some(stored) = legacy::stored_form(&self.action) {
            rmp_serde::encode::write(&mut out, &(origin, rules, stored))?;
        } else if !common::encode(&mut out, origin, rules, &self.action)? {
            rmp_serde::encode::write(&mut out, &(origin, rules, &self.action))?;
        }
        if let Some(sender) = sender {
            rmp_serde::encode::write(&mut out, &sender)?;
        }
        Ok(out.into())
    }

    /// Returns the sender that [`Command::encode_from`] has appended to a stored command.
    pub fn sender_of(stored: &[u8]) -> Option<(IpAddr, u64)> {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(split(stored).ok()?.1);
        IgnoredAny::deserialize(&mut decoder).ok()?;
        Deserialize::deserialize(&mut decoder).ok()
    }

    /// Returns the format [`version`] of a stored command.
    pub fn version_of(stored: &[u8]) -> u8 {
        stored.first().copied().unwrap_or(version::BASE)
    }

    /// Sets the time of a stored command.
    ///
    /// # Errors
    ///
    /// [`CommandError`] if the bytes are not a command that this release can read.
    pub fn set_time(stored: &mut [u8], time_ms: i64) -> Result<(), CommandError> {
        split(stored)?;
        stored[TIME].copy_from_slice(&time_ms.to_le_bytes());
        Ok(())
    }

    /// Reads the stored form.
    ///
    /// # Errors
    ///
    /// [`CommandError`]: the entry comes from another version, or is damaged.
    pub fn decode(stored: &[u8]) -> Result<Self, CommandError> {
        CommandDecoder::default().decode(&Bytes::copy_from_slice(stored))
    }
}

/// Reads commands in sequence, with fewer copies than [`Command::decode`].
#[derive(Debug, Default)]
pub struct CommandDecoder {
    identities: common::LastIdentities,
}

impl CommandDecoder {
    /// Decodes a command, which may share the memory of `stored`.
    ///
    /// # Errors
    ///
    /// As [`Command::decode`].
    pub fn decode(&mut self, stored: &Bytes) -> Result<Command, CommandError> {
        let (time_ms, body) = split(stored)?;
        let (origin, rules, action) = match common::decode(stored, body, &mut self.identities) {
            Some(command) => command,
            None => rmp_serde::from_slice(body)?,
        };
        Ok(Command {
            time_ms,
            origin,
            rules,
            action: action.recognize_legacy_form(),
        })
    }
}

/// Splits a stored command into its time and its MessagePack body.
fn split(stored: &[u8]) -> Result<(i64, &[u8]), CommandError> {
    match stored.split_first() {
        None => Err(CommandError::Empty),
        Some((&(version::BASE..=version::MAX), rest)) => {
            let (time, body) = rest.split_first_chunk().ok_or(CommandError::Short)?;
            Ok((i64::from_le_bytes(*time), body))
        }
        Some((&version, _)) => Err(CommandError::Version(version)),
    }
}

#[cfg(test)]
mod tests;
