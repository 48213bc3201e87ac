//! A log entry in one line for people: who asked for what, and how large it was.
//!
//! Data and passwords are not shown. Neither are the hashes in ACLs.

use std::fmt::Display;

use quorate_protocol::extension::ExtendedWrite;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{CreateMode, request};
use quorate_server::repair::offline::ZxidBase;
use quorate_server::repair::offline::contents::{Contents, read as read_entry};
use quorate_server::storage::log::LogEntry;
use quorate_state::kv::Caller;
use quorate_state::{Action, Command, Write};

use crate::shared::past::time_text;

/// The line without its end.
pub(super) fn line(entry: &LogEntry, zxids: Option<ZxidBase>) -> String {
    let (index, term) = (entry.id.index, entry.id.term);
    let zxid = zxids.map(|zxids| format!("{:#x}", zxids.zxid(index).0));
    let what = match read_entry(entry) {
        Ok(Contents::Blank) => "a new leader's first entry".to_owned(),
        Ok(Contents::Membership {
            servers, voters, ..
        }) => format!("members {servers:?}, voters {voters:?}"),
        Ok(Contents::Command(command)) => {
            format!("{}  {}", time_text(command.time_ms), described(&command))
        }
        Err(error) => format!("unreadable: {error}"),
    };
    let (zxid, bytes) = (zxid.as_deref().unwrap_or("-"), entry.payload.len());
    format!("{index:>8}  {zxid}  term {term}  {what}  [{bytes} bytes]")
}

fn described(command: &Command) -> String {
    let server = command.origin.connection.server;
    match &command.action {
        Action::OpenSession { timeout_ms, .. } => {
            format!("open a session at server {server} (timeout {timeout_ms} ms)")
        }
        Action::AttachSession {
            session: id,
            timeout_ms,
            ..
        } => {
            let id = id.get();
            format!("attach session {id:#x} at server {server} (timeout {timeout_ms} ms)")
        }
        Action::CloseSession { session } => format!("close session {:#x}", session.get()),
        Action::ExpireSession {
            session: id,
            attached_at: at,
            ..
        } => {
            let (id, at) = (id.get(), at.0);
            format!("expire session {id:#x}, last attached at {at:#x}")
        }
        Action::Write { session, write, .. } => {
            format!("session {:#x}: {}", session.get(), written(write))
        }
        Action::Reap { paths, .. } => format!("delete if still due: {}", paths.join(" ")),
        Action::Kv(command) => etcd(&command.caller, &command.request),
        Action::CompactImport(compaction) => etcd(&compaction.caller, compaction),
        Action::Marker { .. } => format!("server {server} requests the log position"),
        Action::Admit {
            server,
            incarnation,
        } => format!("admit server {server} with data incarnation {incarnation:016x}"),
    }
}

fn etcd(caller: &Caller, request: &dyn Display) -> String {
    match caller.user() {
        Some(user) => format!("etcd, user {user:?}: {request}"),
        None => format!("etcd: {request}"),
    }
}

fn written(write: &Write) -> String {
    match write {
        Write::Create(it) | Write::Create2(it) => created(it),
        Write::CreateContainer(it) => container_created(it),
        Write::CreateTtl(it) => created_with_ttl(it),
        Write::Delete(it) => deleted(it),
        Write::SetData(it) => data_set(it),
        Write::SetAcl(it) => {
            let (path, entries, at) = (it.path.escape_debug(), it.acl.len(), at(it.version));
            format!("set the ACL of {path} ({entries} entries){at}")
        }
        Write::Multi(ops) => {
            let parts: Vec<String> = ops.iter().map(|op| format!(" {}", part(op))).collect();
            format!("multi of {}:{}", ops.len(), parts.join(";"))
        }
        Write::Extended(it) => extended(it),
        Write::Reconfig(_) => "reconfigure".to_owned(),
    }
}

fn part(op: &MultiOp) -> String {
    match op {
        MultiOp::Create(it) | MultiOp::Create2(it) => created(it),
        MultiOp::CreateContainer(it) => container_created(it),
        MultiOp::CreateTtl(it) => created_with_ttl(it),
        MultiOp::Delete(it) => deleted(it),
        MultiOp::SetData(it) => data_set(it),
        MultiOp::Check(it) => format!("check {}{}", it.path.escape_debug(), at(it.version)),
        MultiOp::Extended(it) => extended(it),
    }
}

fn extended(write: &ExtendedWrite) -> String {
    let path = write.path().escape_debug();
    match write {
        ExtendedWrite::CheckNotExists(it) => {
            format!("check that {path} does not exist{}", at(it.version))
        }
        ExtendedWrite::CreateIfNotExists(it) => format!("{} if it is missing", created(it)),
        ExtendedWrite::RemoveRecursive(it) => {
            format!("delete {path} recursively, up to {} znodes", it.limit())
        }
        ExtendedWrite::CheckStat(it) => format!("check the stat of {path}{}", at(it.version)),
        ExtendedWrite::TryRemove(it) => format!("{} if possible", deleted(it)),
    }
}

fn created(it: &request::Create) -> String {
    use CreateMode as Mode;
    let kind = match Mode::from_flags(it.flags, None) {
        Ok(Mode::Ephemeral) => " ephemeral".to_owned(),
        Ok(Mode::EphemeralSequential) => " ephemeral sequential".to_owned(),
        Ok(Mode::Container) => " container".to_owned(),
        Ok(mode) if mode.is_sequential() => " sequential".to_owned(),
        Ok(_) => String::new(),
        Err(_) => format!(" with flags {}", it.flags),
    };
    format!(
        "create {}{kind}{}",
        it.path.escape_debug(),
        size(it.data.as_deref())
    )
}

fn container_created(it: &request::Create) -> String {
    format!(
        "create {} container{}",
        it.path.escape_debug(),
        size(it.data.as_deref())
    )
}

fn created_with_ttl(it: &request::CreateTtl) -> String {
    let (path, size) = (it.path.escape_debug(), size(it.data.as_deref()));
    format!("create {path} with a TTL of {} ms{size}", it.ttl_ms)
}

fn deleted(it: &request::Delete) -> String {
    format!("delete {}{}", it.path.escape_debug(), at(it.version))
}

fn data_set(it: &request::SetData) -> String {
    let (at, size) = (at(it.version), size(it.data.as_deref()));
    format!("set {}{at}{size}", it.path.escape_debug())
}

fn at(version: i32) -> String {
    match version {
        -1 => String::new(),
        version => format!(" at version {version}"),
    }
}

fn size(data: Option<&[u8]>) -> String {
    data.map_or(", no data".to_owned(), |data| {
        format!(", {} bytes", data.len())
    })
}
