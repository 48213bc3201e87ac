//! The record of a command of the key-value store.

use std::fmt::Display;

use quorate_protocol::Zxid;
use quorate_state::kv::{Done, Request};
use quorate_state::{Action, Command, Reply};

use super::AuditLog;
use super::record::{Outcome, Record};

impl AuditLog {
    /// As [`AuditLog::draft`]. What servers do among themselves, and keep-alives, are not recorded.
    pub(crate) fn draft_kv(&self, server: u64, zxid: Zxid, command: &Command) -> Option<Record> {
        let is_chore = |request: &Request| {
            matches!(
                request,
                Request::Renew { .. }
                    | Request::Sweep
                    | Request::Announce { .. }
                    | Request::Open { .. }
            )
        };
        let (caller, request) = match &command.action {
            Action::Kv(it) if !is_chore(&it.request) => (&it.caller, &it.request as &dyn Display),
            Action::CompactImport(it) => (&it.caller, it as &dyn Display),
            Action::OpenSession { .. }
            | Action::AttachSession { .. }
            | Action::CloseSession { .. }
            | Action::ExpireSession { .. }
            | Action::Write { .. }
            | Action::Reap { .. }
            | Action::Marker { .. }
            | Action::Admit { .. }
            | Action::Kv(_) => return None,
        };
        let is_ours = command.origin.connection.server == server;
        (self.is_on() && is_ours && !self.has_written(zxid, command.time_ms)).then(|| Record {
            time_ms: command.time_ms,
            user: caller.user().map(str::to_owned),
            operation: "etcd",
            request: Some(request.to_string()),
            zxid: Some(zxid),
            ..Record::default()
        })
    }

    pub(crate) fn add_applied_kv(&self, draft: Record, reply: &Reply) {
        let Reply::Kv(outcome) = reply else {
            return;
        };
        let (result, answer) = match outcome {
            Err(error) => (Outcome::Failure, error.to_string()),
            Ok(answer) => {
                let what = match answer.done {
                    Done::Txn {
                        succeeded: true, ..
                    } => "then, ".to_owned(),
                    Done::Txn { .. } => "else, ".to_owned(),
                    Done::Renewed { id, .. } => format!("lease {id:x}, "),
                    Done::Revoked { .. } => "revoked, ".to_owned(),
                    _ => String::new(),
                };
                (
                    Outcome::Success,
                    format!("{what}revision {}", answer.revision),
                )
            }
        };
        self.add(Record {
            result,
            answer: Some(answer),
            ..draft
        });
    }
}
