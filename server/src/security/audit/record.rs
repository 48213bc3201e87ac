//! One line of the audit log.

use std::io::Write as _;

use quorate_protocol::{AclEntry, ErrorCode, Id, SessionId, Zxid};
use serde::Serialize;

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    #[default]
    Success,
    Failure,
    /// The operation has started, and its result cannot be recorded. Used for server shutdown.
    Invoked,
}

/// An audit record: the actor, the operation and its outcome. Unknown and inapplicable fields are omitted.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// Milliseconds since 1970. 0 stands for the time at which the record is added to the log.
    pub time_ms: i64,
    pub session: Option<SessionId>,
    /// The client's authenticated identities, including its address.
    pub identities: Vec<Id>,
    /// Overrides the names of the identities.
    pub user: Option<String>,
    pub operation: &'static str,
    /// The scheme of an authentication attempt.
    pub scheme: Option<&'static str>,
    pub znode: Option<String>,
    pub znode_type: Option<&'static str>,
    pub acl: Option<String>,
    /// A description of an etcd API request; `answer` describes its result.
    pub request: Option<String>,
    pub answer: Option<String>,
    pub result: Outcome,
    pub error: Option<ErrorCode>,
    pub zxid: Option<Zxid>,
    /// How many records are missing.
    pub lost: Option<u64>,
}

/// The estimated size of a record, excluding its strings.
const RECORD_BYTES: usize = 300;

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<&'a str>,
    operation: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    scheme: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    znode: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    znode_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acl: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<&'a str>,
    result: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zxid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<u64>,
}

impl Record {
    pub(super) fn of_lost(time_ms: i64, lost: u64) -> Self {
        Self {
            time_ms,
            operation: "auditRecordsLost",
            result: Outcome::Failure,
            lost: Some(lost),
            ..Self::default()
        }
    }

    /// Creates a record of a server-wide event, attributed to the user who runs the server.
    pub(crate) fn of_server(operation: &'static str, result: Outcome) -> Self {
        Self {
            user: std::env::var("USER").ok(),
            operation,
            result,
            ..Self::default()
        }
    }

    /// Estimates the record's memory use.
    pub(super) fn bytes(&self) -> usize {
        let texts = [
            &self.user,
            &self.znode,
            &self.acl,
            &self.request,
            &self.answer,
        ];
        let texts: usize = texts.into_iter().flatten().map(String::len).sum();
        let identities: usize = self.identities.iter().map(|id| id.id.len() + 64).sum();
        RECORD_BYTES + texts + identities
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let ip = self.identities.iter().find(|id| id.scheme == "ip");
        let line = Line {
            time: time(self.time_ms),
            session: self.session.map(|id| format!("{:#x}", id.get())),
            user: self.user.clone().unwrap_or_else(|| names(&self.identities)),
            ip: ip.map(|id| &*id.id),
            operation: self.operation,
            scheme: self.scheme,
            znode: self.znode.as_deref(),
            znode_type: self.znode_type,
            acl: self.acl.as_deref(),
            request: self.request.as_deref(),
            answer: self.answer.as_deref(),
            result: self.result,
            error: self.error.map(|error| format!("{error:?}")),
            zxid: self.zxid.map(|zxid| format!("{:#x}", zxid.0)),
            lost: self.lost,
        };
        // Neither serializing these fields nor writing to a vector can fail.
        let encoded = serde_json::to_string(&line).unwrap_or_default();
        let _ = writeln!(out, "{}", crate::system::text::printable(&encoded));
    }
}

/// Formats user names as ZooKeeper does: the IP address is included, and a digest's hash is not.
fn names(identities: &[Id]) -> String {
    let name = |id: &Id| match id.scheme.as_str() {
        "digest" => id.id.split(':').next().unwrap_or_default().to_owned(),
        // A superuser has another identity that carries its name.
        "super" => String::new(),
        _ => id.id.clone(),
    };
    let names: Vec<String> = identities
        .iter()
        .map(name)
        .filter(|name| !name.is_empty())
        .collect();
    names.join(",")
}

/// Formats an ACL with its hashes masked, such as `world:anyone:cdrwa,digest:bob:x:r`.
pub(super) fn acl(entries: &[AclEntry]) -> String {
    const LETTERS: [(i32, char); 5] = [(4, 'c'), (8, 'd'), (1, 'r'), (2, 'w'), (16, 'a')];
    let entry = |entry: &AclEntry| {
        let scheme = entry.scheme.as_deref().unwrap_or_default();
        let id = entry.id.as_deref().unwrap_or_default();
        let (kind, whom) = entry.grantee();
        let id = match (kind, whom.split_once(':')) {
            ("digest", Some((_, hash))) => format!("{}x", &id[..id.len() - hash.len()]),
            _ => id.to_owned(),
        };
        let perms = LETTERS.iter().filter(|(bit, _)| entry.perms.0 & bit != 0);
        let perms: String = perms.map(|(_, letter)| letter).collect();
        format!("{scheme}:{id}:{perms}")
    };
    let entries: Vec<String> = entries.iter().map(entry).collect();
    entries.join(",")
}

/// Formats a timestamp such as `2026-12-20T10:08:38.123Z`.
fn time(wall_ms: i64) -> String {
    let compact = crate::storage::utc(wall_ms);
    // 20261220T100838Z
    let part = |from: usize, to: usize| compact.get(from..to).unwrap_or_default();
    format!(
        "{}-{}-{}T{}:{}:{}.{:03}Z",
        part(0, 4),
        part(4, 6),
        part(6, 8),
        part(9, 11),
        part(11, 13),
        part(13, 15),
        wall_ms.rem_euclid(1000)
    )
}
