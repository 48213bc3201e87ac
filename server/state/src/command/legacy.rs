//! The two actions that are stored in the form of an older action.
//!
//! - A write with advances enabled has an identity with the scheme `advance`, which no client can obtain.
//! - A compaction during an import is the step that finishes an import, with a negative revision.
//!
//! Logs contain these forms, so they must not change. A new action is stored under its own name instead.

use quorate_protocol::{Id, SessionId};
use serde::Serialize;

use super::{Action, ImportCompaction, Write};
use crate::kv::{self, Import, Request, Step};

const MARKER_SCHEME: &str = "advance";

/// Serializes like the variants of [`Action`] that have the same names.
#[derive(Serialize)]
pub(super) enum Stored<'a> {
    Write {
        session: SessionId,
        identities: Vec<Id>,
        write: &'a Write,
    },
    Kv(Box<kv::Command>),
}

/// Returns what to store in place of `action`, or `None` if it is stored as it is.
pub(super) fn stored_form(action: &Action) -> Option<Stored<'_>> {
    match action {
        Action::Write {
            session,
            identities,
            write,
            advances_enabled: true,
        } if !has_marker(identities) => Some(Stored::Write {
            session: *session,
            identities: with_marker(identities),
            write,
        }),
        Action::CompactImport(compaction) => Some(Stored::Kv(compaction.to_request())),
        _ => None,
    }
}

fn has_marker(identities: &[Id]) -> bool {
    identities.iter().any(|id| id.scheme == MARKER_SCHEME)
}

pub(super) fn without_marker(identities: &[Id]) -> impl Iterator<Item = Id> {
    identities
        .iter()
        .filter(|id| id.scheme != MARKER_SCHEME)
        .cloned()
}

fn with_marker(identities: &[Id]) -> Vec<Id> {
    let marker = Id::new(MARKER_SCHEME, "");
    identities.iter().cloned().chain([marker]).collect()
}

impl Action {
    /// Returns the action that this stored form stands for. The format version plays no part in that.
    ///
    /// The marker stays among the identities. An imported ACL may name any scheme, so removing the marker could change the
    /// result of a permission check.
    pub(crate) fn recognize_legacy_form(mut self) -> Self {
        if let Self::Write {
            identities,
            advances_enabled,
            ..
        } = &mut self
        {
            *advances_enabled = has_marker(identities);
        }
        match self {
            Self::Kv(command) => Self::of_kv(command),
            action => action,
        }
    }
}

impl ImportCompaction {
    /// Returns the compaction that `command` stands for, if any.
    pub(crate) fn from_request(command: &kv::Command) -> Option<Self> {
        match command.request {
            Request::Import(Import {
                id,
                step: Step::Finish { revision },
            }) if revision < 0 => Some(Self {
                caller: command.caller.clone(),
                quota_bytes: command.quota_bytes,
                import_id: id,
                revision: revision.unsigned_abs(),
            }),
            _ => None,
        }
    }

    fn to_request(&self) -> Box<kv::Command> {
        let revision = 0_i64.saturating_sub_unsigned(self.revision);
        Box::new(kv::Command {
            caller: self.caller.clone(),
            quota_bytes: self.quota_bytes,
            request: Request::Import(Import {
                id: self.import_id,
                step: Step::Finish { revision },
            }),
        })
    }
}
