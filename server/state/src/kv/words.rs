//! A request in one line for people: which keys, and how large. Values and passwords are not shown.

use std::fmt::{self, Display, Formatter};

use super::{AuthChange, Keys, Note, Op, Request, Step};

impl Display for Keys {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (key, end) = (self.key.escape_ascii(), self.end.escape_ascii());
        match &*self.end {
            [] => write!(f, "{key}"),
            _ if *self == Self::with_prefix(self.key.clone()) => write!(f, "{key}*"),
            [0] => write!(f, "{key}.."),
            _ => write!(f, "{key}..{end}"),
        }
    }
}

impl Display for Op {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let all = |ops: &[Self]| {
            ops.iter()
                .map(Self::to_string)
                .collect::<Vec<_>>()
                .join("; ")
        };
        match self {
            Self::Range(range) => write!(f, "get {}", range.keys),
            Self::Delete(delete) => write!(f, "delete {}", delete.keys),
            Self::Put(put) => {
                write!(f, "put {}", put.key.escape_ascii())?;
                if let Some(value) = &put.value {
                    write!(f, " ({} bytes)", value.len())?;
                }
                match put.lease {
                    None | Some(0) => Ok(()),
                    Some(lease) => write!(f, " with lease {lease:x}"),
                }
            }
            Self::Txn(txn) => {
                let compared: Vec<String> =
                    txn.compare.iter().map(|it| it.keys.to_string()).collect();
                let (then, otherwise) = (all(&txn.success), all(&txn.failure));
                write!(
                    f,
                    "compare [{}] then [{then}] else [{otherwise}]",
                    compared.join("; ")
                )
            }
        }
    }
}

impl Display for AuthChange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enable => write!(f, "enable authentication"),
            Self::Disable => write!(f, "disable authentication"),
            Self::AddUser { user, .. } => write!(f, "add user {user:?}"),
            Self::DeleteUser { user } => write!(f, "delete user {user:?}"),
            Self::ChangePassword { user, .. } => write!(f, "change the password of {user:?}"),
            Self::GrantRole { user, role } => write!(f, "grant role {role:?} to {user:?}"),
            Self::RevokeRole { user, role } => write!(f, "revoke role {role:?} from {user:?}"),
            Self::AddRole { role } => write!(f, "add role {role:?}"),
            Self::DeleteRole { role } => write!(f, "delete role {role:?}"),
            Self::GrantPermission { role, permission } => {
                write!(
                    f,
                    "permit {:?} of {} to role {role:?}",
                    permission.access, permission.keys
                )
            }
            Self::RevokePermission { role, keys } => write!(f, "revoke {keys} from role {role:?}"),
        }
    }
}

impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Op(op) => op.fmt(f),
            Self::Auth(change) => change.fmt(f),
            Self::Grant { ttl_s, .. } => write!(f, "grant a lease of {ttl_s} s"),
            Self::Renew { id } => write!(f, "keep lease {id:x} alive"),
            Self::Revoke { id } => write!(f, "revoke lease {id:x}"),
            Self::Expire { id, .. } => write!(f, "expire lease {id:x}"),
            Self::Compact { revision } => write!(f, "compact before revision {revision}"),
            Self::Import(import) => match &import.step {
                Step::Begin { revision } => write!(f, "begin an import at revision {revision}"),
                Step::Keys(pairs) => write!(f, "import {} keys", pairs.len()),
                Step::Events(pairs) => write!(f, "import {} events", pairs.len()),
                Step::Leases(leases) => write!(f, "import {} leases", leases.len()),
                step @ Step::Finish { revision } => match step.compacts_to() {
                    Some(revision) => write!(f, "compact an import before revision {revision}"),
                    None => write!(f, "finish an import at revision {revision}"),
                },
            },
            Self::Sweep => write!(f, "free compacted revisions"),
            Self::Alarm { is_full: true } => write!(f, "raise the NOSPACE alarm"),
            Self::Alarm { is_full: false } => write!(f, "disarm the NOSPACE alarm"),
            Self::Open { .. } => write!(f, "open the store"),
            Self::Announce { server, url } => match Note::in_slot(*server) {
                Some(note) => write!(f, "set {note} to {url:?}"),
                None => write!(f, "server {server} is at {url}"),
            },
        }
    }
}
