//! Checks a reconfig request and computes the new members.
//!
//! Formats, order of checks and error codes are those of ZooKeeper's `PrepRequestProcessor`.
//! Nothing here depends on which servers are reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::{ErrorCode, Id, request};

use super::change::Requester;
use super::seats::is_member;
use crate::config::Member;
use crate::peers::wire;
use crate::raft::types::{Membership, PeerNode};

/// ZooKeeper's limit: 255 is taken by the owner ids of TTL znodes.
const SERVER_ID_MAX: i64 = 254;

/// A client's reconfig request: see [`quorate_protocol::request::Reconfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconfigRequest {
    pub joining: Option<String>,
    pub leaving: Option<String>,
    pub new_members: Option<String>,
    /// The version of the configuration to change; -1 for any.
    pub version: i64,
}

impl From<request::Reconfig> for ReconfigRequest {
    fn from(request: request::Reconfig) -> Self {
        Self {
            joining: request.joining,
            leaving: request.leaving,
            new_members: request.new_members,
            version: request.config_version,
        }
    }
}

impl ReconfigRequest {
    /// Converts a request that a peer forwarded. Also returns its client and its timeout.
    pub(crate) fn from_wire(asked: wire::Reconfig) -> (Self, Requester, Duration) {
        let request = Self {
            joining: asked.joining,
            leaving: asked.leaving,
            new_members: asked.members,
            version: asked.version,
        };
        let identities = asked.identities.into_iter();
        let requester = Requester {
            identities: identities.map(|(scheme, id)| Id { scheme, id }).collect(),
            skip_acl: asked.skip_acl,
        };
        (
            request,
            requester,
            Duration::from_millis(asked.patience_ms.into()),
        )
    }

    /// Converts the request for forwarding to the leader.
    pub fn to_wire(&self, requester: &Requester, patience: Duration) -> wire::Reconfig {
        let pair = |id: &Id| (id.scheme.clone(), id.id.clone());
        wire::Reconfig {
            joining: self.joining.clone(),
            leaving: self.leaving.clone(),
            members: self.new_members.clone(),
            version: self.version,
            identities: requester.identities.iter().map(pair).collect(),
            skip_acl: requester.skip_acl,
            patience_ms: u32::try_from(patience.as_millis()).unwrap_or(u32::MAX),
        }
    }
}

/// The members after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub voters: BTreeSet<u64>,
    /// All members, including observers.
    pub members: BTreeMap<u64, PeerNode>,
}

impl Plan {
    /// Refuses an ensemble without voters, which could have no leader.
    ///
    /// # Errors
    ///
    /// [`ReconfigError::BadArguments`].
    pub(crate) fn with_a_voter(self) -> Result<Self, ReconfigError> {
        match self.voters.is_empty() {
            false => Ok(self),
            true => Err(ReconfigError::BadArguments(
                "no participant would be left: an ensemble needs at least one voter".to_owned(),
            )),
        }
    }
}

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigError {
    #[error("reconfigEnabled is not set")]
    Disabled,
    #[error(
        "this server has no server.N line: add one with its peer ports, and restart the server"
    )]
    Standalone,
    #[error("another membership change is in progress: retry when it has finished")]
    InProgress,
    #[error("the configuration has version {actual:x}, not {expected:x}: read it again")]
    BadVersion { expected: i64, actual: i64 },
    #[error("{0}")]
    BadArguments(String),
    /// A server id that ZooKeeper would accept but that is out of range here.
    #[error("server id {0} is outside the range 0 to {SERVER_ID_MAX}")]
    ServerId(i64),
    /// A request that ZooKeeper would fail to decode.
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    NoQuorum(String),
    #[error("no permission to write /zookeeper/config: only the superuser has it by default")]
    NoAuth,
    /// The leader's refusal, as another server reports it.
    #[error("{reason}")]
    ByLeader { code: i32, reason: String },
    /// Nothing was changed. The request may succeed on another server.
    #[error("this server is not the leader")]
    NotLeader,
    /// The change may still take effect.
    #[error("the leader or the quorum was lost during the membership change")]
    Unknown,
}

impl ReconfigError {
    /// The error code for the client. `None` if the outcome is unknown, in which case the
    /// connection is closed.
    pub fn code(&self) -> Option<ErrorCode> {
        Some(match self {
            Self::Disabled => ErrorCode::ReconfigDisabled,
            Self::Standalone => ErrorCode::Unimplemented,
            Self::InProgress => ErrorCode::ReconfigInProgress,
            Self::BadVersion { .. } => ErrorCode::BadVersion,
            Self::BadArguments(_) | Self::ServerId(_) => ErrorCode::BadArguments,
            Self::Malformed(_) => ErrorCode::MarshallingError,
            Self::NoQuorum(_) => ErrorCode::NewConfigNoQuorum,
            Self::NoAuth => ErrorCode::NoAuth,
            Self::ByLeader { code, .. } => return ErrorCode::from_code(*code),
            Self::NotLeader | Self::Unknown => return None,
        })
    }
}

/// Computes the members that result from applying `request` to the current ones. `silent` holds
/// current members whose addresses the ensemble does not have yet.
///
/// # Errors
///
/// [`ReconfigError::BadArguments`] and [`ReconfigError::Malformed`].
pub fn plan(
    now: &Membership,
    silent: &BTreeMap<u64, PeerNode>,
    request: &ReconfigRequest,
) -> Result<Plan, ReconfigError> {
    let mut listed = silent.clone();
    let members = now.nodes().filter(|(_, node)| is_member(node));
    listed.extend(members.map(|(id, node)| (*id, node.clone())));
    let asked = match &request.new_members {
        Some(text) => replace(text)?,
        None => increment(&listed, request)?,
    };
    let members: BTreeMap<u64, PeerNode> = asked
        .into_iter()
        .map(|(id, asked)| match listed.get(&id) {
            // An unchanged member keeps its node exactly.
            Some(known) if known.line == asked.line => (id, known.clone()),
            _ => (id, asked),
        })
        .collect();
    let voters: BTreeSet<u64> = members
        .iter()
        .filter(|(_, node)| !node.observer)
        .map(|(id, _)| *id)
        .collect();
    Ok(Plan { voters, members })
}

/// Parses a complete new member list.
fn replace(text: &str) -> Result<BTreeMap<u64, PeerNode>, ReconfigError> {
    let mut members = BTreeMap::new();
    let lines = text.split([',', '\n', '\r']).map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        match key.trim().strip_prefix("server.") {
            Some(id) => add(&mut members, parse_id(id)?, value)?,
            // The text of /zookeeper/config ends with its version. The new configuration gets its
            // own.
            None if key.trim() == "version" => {}
            None => {
                return Err(ReconfigError::BadArguments(format!(
                    "\"{key}\" is not a server.N key: groups and weights are not supported"
                )));
            }
        }
    }
    Ok(members)
}

/// Applies the `leaving` and `joining` lists of an incremental request to the current members.
fn increment(
    listed: &BTreeMap<u64, PeerNode>,
    request: &ReconfigRequest,
) -> Result<BTreeMap<u64, PeerNode>, ReconfigError> {
    let mut members = listed.clone();
    for leaving in items(request.leaving.as_deref()) {
        members.remove(&parse_id(leaving)?);
    }
    for joining in items(request.joining.as_deref()) {
        let (key, line) = joining
            .split_once('=')
            .filter(|(_, line)| !line.contains('='))
            .ok_or_else(|| {
                ReconfigError::BadArguments(format!("\"{joining}\" is not server.N=address"))
            })?;
        // As in ZooKeeper, the id follows the last dot.
        let id = parse_id(key.rsplit('.').next().unwrap_or(key))?;
        if !line.contains(';') {
            return Err(ReconfigError::BadArguments(format!(
                "server.{id} has no client port: add ;2181"
            )));
        }
        add(&mut members, id, line)?;
    }
    Ok(members)
}

fn items(text: Option<&str>) -> impl Iterator<Item = &str> {
    let items = text.unwrap_or_default().split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
}

/// Parses a server id. ZooKeeper fails on a non-numeric id before it examines the request, and
/// responds as it does to an undecodable one.
fn parse_id(text: &str) -> Result<u64, ReconfigError> {
    let id: i64 = text.trim().parse().map_err(|_| {
        ReconfigError::Malformed(format!("\"{}\" is not a valid server id", text.trim()))
    })?;
    match u64::try_from(id) {
        Ok(number) if id <= SERVER_ID_MAX => Ok(number),
        _ => Err(ReconfigError::ServerId(id)),
    }
}

/// Adds or updates a server. Fails if another server has one of its addresses.
fn add(members: &mut BTreeMap<u64, PeerNode>, id: u64, line: &str) -> Result<(), ReconfigError> {
    let number =
        u8::try_from(id).map_err(|error| ReconfigError::BadArguments(error.to_string()))?;
    let parse = |id: u8, line: &str| {
        Member::parse(id, line.trim())
            .map_err(|reason| ReconfigError::BadArguments(format!("server.{id}: {reason}")))
    };
    let member = parse(number, line)?;
    let own = endpoints(&member);
    for (other_id, other) in members.iter().filter(|(other_id, _)| **other_id != id) {
        let other = parse(u8::try_from(*other_id).unwrap_or_default(), &other.line)?;
        if let Some((host, port)) = endpoints(&other).iter().find(|taken| own.contains(taken)) {
            return Err(ReconfigError::BadArguments(format!(
                "server.{id} and server.{other_id} both have {host}:{port}"
            )));
        }
    }
    members.insert(id, PeerNode::of(&member));
    Ok(())
}

/// All addresses that the server listens on, except wildcards.
fn endpoints(member: &Member) -> Vec<(String, u16)> {
    let peers = member.addresses.iter().flat_map(|peer| {
        [peer.quorum_port, peer.election_port].map(|port| (peer.host.clone(), port))
    });
    let client = member.client.iter().filter_map(|client| {
        let host = client.host.as_deref()?;
        Some((host.to_owned(), client.port))
    });
    peers
        .chain(client)
        .filter(|(host, _)| !matches!(host.as_str(), "0.0.0.0" | "::"))
        .collect()
}
