//! Prints log entries as JSON Lines, with all their contents except passwords.
//!
//! Field names must stay stable. Tools parse this output, and the history checker uses it as its
//! oracle.

use std::io::{self, Write};

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{AclEntry, CreateMode, Id, Zxid, request};
use quorate_server::repair::offline::ZxidBase;
use quorate_server::repair::offline::contents::{Contents, read as read_entry};
use quorate_server::storage::log::LogEntry;
use quorate_state::{Action, Command, Rules, Session, Write as Request};
use serde::Serialize;

/// One line of output.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Line<'a> {
    /// The header that precedes the entries, printed even if there are none.
    Log,
    Entry(Entry<'a>),
}

#[derive(Serialize)]
struct Entry<'a> {
    zxid: i64,
    term: u64,
    time_ms: i64,
    origin: Origin,
    command: Said<'a>,
}

/// The source of a proposal. All fields are zero for the leader's own proposals.
#[derive(Default, Serialize)]
struct Origin {
    server: u64,
    connection: u64,
    sequence: u64,
}

/// The command in an entry. Passwords are replaced by fingerprints, which can be compared for
/// equality.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Said<'a> {
    Blank,
    /// A key-value store request, as human-readable text.
    Etcd {
        user: Option<&'a str>,
        request: String,
    },
    Open {
        session: i64,
        timeout_ms: i32,
        password: u64,
    },
    Attach {
        session: i64,
        timeout_ms: i32,
        password: u64,
    },
    Close {
        session: i64,
    },
    Expire {
        session: i64,
        attached_at: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        next_sequence: Option<u64>,
    },
    Write {
        session: i64,
        identities: &'a [Id],
        rules: Rules,
        write: Change<'a>,
    },
    Reap {
        paths: &'a [String],
        never_used_ms: i64,
    },
    Configure {
        members: &'a str,
        changed_ms: i64,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Change<'a> {
    Create {
        path: &'a str,
        data: Option<Data<'a>>,
        kind: Kind,
        /// Omitted for the open ACL, which grants all permissions to everyone.
        #[serde(skip_serializing_if = "Option::is_none")]
        acl: Option<&'a [AclEntry]>,
        /// Whether the response includes the stat.
        with_stat: bool,
    },
    Delete {
        path: &'a str,
        version: i32,
    },
    SetData {
        path: &'a str,
        data: Option<Data<'a>>,
        version: i32,
    },
    SetAcl {
        path: &'a str,
        acl: &'a [AclEntry],
        version: i32,
    },
    Check {
        path: &'a str,
        version: i32,
    },
    Multi(Vec<Change<'a>>),
    ExtendedWrite(&'a ExtendedWrite),
    /// A write that is rejected regardless of state: invalid flags, or a reconfiguration.
    Other {
        name: &'static str,
    },
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Persistent,
    PersistentSequential,
    Ephemeral,
    EphemeralSequential,
    Container,
    Ttl { ms: i64 },
    TtlSequential { ms: i64 },
}

/// Znode data: text if it is valid UTF-8, otherwise hex.
#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Text(&'a str),
    Bytes { hex: String },
}

/// Writes the header line that precedes the entries.
pub(super) fn begin(out: &mut dyn Write) -> io::Result<()> {
    record(&Line::Log, out)
}

pub(super) fn entry(entry: &LogEntry, zxids: ZxidBase, out: &mut dyn Write) -> io::Result<()> {
    let contents =
        read_entry(entry).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    contents_of(zxids.zxid(entry.id.index), entry.id.term, &contents, out)
}

pub(super) fn contents_of(
    zxid: Zxid,
    term: u64,
    contents: &Contents,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut entry = Entry {
        zxid: zxid.0,
        term,
        time_ms: 0,
        origin: Origin::default(),
        command: Said::Blank,
    };
    match contents {
        Contents::Command(command) => {
            entry.time_ms = command.time_ms;
            entry.origin = Origin {
                server: command.origin.connection.server,
                connection: command.origin.connection.number,
                sequence: command.origin.sequence,
            };
            entry.command = said(command, zxid);
        }
        Contents::Membership {
            configuration: Some(configuration),
            ..
        } => {
            entry.command = Said::Configure {
                members: &configuration.members,
                changed_ms: configuration.changed_ms,
            };
        }
        Contents::Blank | Contents::Membership { .. } => {}
    }
    record(&Line::Entry(entry), out)
}

/// Writes a record as one JSON line, keyed by the record's kind.
pub(super) fn record(record: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, record)?;
    out.write_all(b"\n")
}

fn said(command: &Command, zxid: Zxid) -> Said<'_> {
    match &command.action {
        Action::OpenSession {
            timeout_ms,
            password,
        } => Said::Open {
            session: Session::id_of(command.origin.connection.server, zxid)
                .map_or(0, quorate_protocol::SessionId::get),
            timeout_ms: *timeout_ms,
            password: fingerprint(password.as_bytes()),
        },
        Action::AttachSession {
            session,
            password,
            timeout_ms,
        } => Said::Attach {
            session: session.get(),
            timeout_ms: *timeout_ms,
            password: fingerprint(&password.0),
        },
        Action::CloseSession { session } => Said::Close {
            session: session.get(),
        },
        Action::ExpireSession {
            session,
            attached_at,
            next_sequence,
        } => Said::Expire {
            session: session.get(),
            attached_at: attached_at.0,
            next_sequence: *next_sequence,
        },
        Action::Write {
            session,
            identities,
            write,
            ..
        } => Said::Write {
            session: session.get(),
            identities,
            rules: command.rules,
            write: change(write).unwrap_or(Change::Other { name: "refused" }),
        },
        Action::Reap {
            paths,
            never_used_ms,
        } => Said::Reap {
            paths,
            never_used_ms: *never_used_ms,
        },
        Action::Kv(command) => Said::Etcd {
            user: command.caller.user(),
            request: command.request.to_string(),
        },
        Action::CompactImport(compaction) => Said::Etcd {
            user: compaction.caller.user(),
            request: compaction.to_string(),
        },
        Action::Marker { .. } | Action::Admit { .. } => Said::Blank,
    }
}

/// Hashes a password with FNV-1a. The result cannot be used to authenticate.
fn fingerprint(password: &[u8]) -> u64 {
    password.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns `None` for a write that is rejected regardless of state.
fn change(write: &Request) -> Option<Change<'_>> {
    Some(match write {
        Request::Create(it) => plain(it, false)?,
        Request::Create2(it) => plain(it, true)?,
        Request::CreateContainer(it) => container(it)?,
        Request::CreateTtl(it) => created_with_ttl(it)?,
        Request::Delete(it) => deleted(it),
        Request::SetData(it) => data_set(it),
        Request::SetAcl(it) => Change::SetAcl {
            path: &it.path,
            acl: &it.acl,
            version: it.version,
        },
        Request::Multi(ops) => Change::Multi(ops.iter().map(part).collect::<Option<_>>()?),
        Request::Extended(it) => Change::ExtendedWrite(it),
        Request::Reconfig(_) => return None,
    })
}

fn part(op: &MultiOp) -> Option<Change<'_>> {
    Some(match op {
        // As in ZooKeeper, the result of creating a container includes the stat.
        MultiOp::Create(it) => {
            let kind = kind(it.flags, None)?;
            created(it, kind, matches!(kind, Kind::Container))
        }
        MultiOp::Create2(it) => created(it, kind(it.flags, None)?, true),
        MultiOp::CreateContainer(it) => container(it)?,
        MultiOp::CreateTtl(it) => created_with_ttl(it)?,
        MultiOp::Extended(it) => Change::ExtendedWrite(it),
        MultiOp::Delete(it) => deleted(it),
        MultiOp::SetData(it) => data_set(it),
        MultiOp::Check(it) => Change::Check {
            path: &it.path,
            version: it.version,
        },
    })
}

fn kind(flags: i32, ttl_ms: Option<i64>) -> Option<Kind> {
    use CreateMode as Mode;
    Some(match Mode::from_flags(flags, ttl_ms).ok()? {
        Mode::Persistent => Kind::Persistent,
        Mode::PersistentSequential => Kind::PersistentSequential,
        Mode::Ephemeral => Kind::Ephemeral,
        Mode::EphemeralSequential => Kind::EphemeralSequential,
        Mode::Container => Kind::Container,
        Mode::PersistentWithTtl { ttl_ms } => Kind::Ttl { ms: ttl_ms },
        Mode::PersistentSequentialWithTtl { ttl_ms } => Kind::TtlSequential { ms: ttl_ms },
    })
}

fn created(create: &request::Create, kind: Kind, with_stat: bool) -> Change<'_> {
    Change::Create {
        path: &create.path,
        data: data(create.data.as_deref()),
        kind,
        acl: unless_open(&create.acl),
        with_stat,
    }
}

/// Converts a top-level create. This operation creates a container only inside a multi.
fn plain(create: &request::Create, with_stat: bool) -> Option<Change<'_>> {
    let kind = match kind(create.flags, None)? {
        Kind::Container => Kind::Persistent,
        kind => kind,
    };
    Some(created(create, kind, with_stat))
}

fn container(create: &request::Create) -> Option<Change<'_>> {
    match kind(create.flags, None)? {
        Kind::Persistent | Kind::Container => Some(created(create, Kind::Container, true)),
        _ => None,
    }
}

fn created_with_ttl(create: &request::CreateTtl) -> Option<Change<'_>> {
    Some(Change::Create {
        path: &create.path,
        data: data(create.data.as_deref()),
        kind: kind(create.flags, Some(create.ttl_ms))?,
        acl: unless_open(&create.acl),
        with_stat: true,
    })
}

fn deleted(delete: &request::Delete) -> Change<'_> {
    Change::Delete {
        path: &delete.path,
        version: delete.version,
    }
}

fn data_set(set: &request::SetData) -> Change<'_> {
    Change::SetData {
        path: &set.path,
        data: data(set.data.as_deref()),
        version: set.version,
    }
}

fn data(bytes: Option<&[u8]>) -> Option<Data<'_>> {
    bytes.map(|bytes| match std::str::from_utf8(bytes) {
        Ok(text) => Data::Text(text),
        Err(_) => Data::Bytes {
            hex: hex::encode(bytes),
        },
    })
}

fn unless_open(acl: &[AclEntry]) -> Option<&[AclEntry]> {
    (acl != [AclEntry::open()]).then_some(acl)
}
