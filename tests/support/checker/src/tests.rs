//! Good histories are clean, and each promise is missed where it is broken.
//!
//! The histories come from the server's own state and watches ([`world`]), so they also hold the
//! naive tree of this crate against the real one.

mod guarantees;
mod promises;
pub(crate) mod random;
mod world;

use quorate_protocol::Stat;

use crate::history::{CreateKind, Data, Outcome, Reply, Request};
use crate::{History, Promise, Report, check};

/// A report of what must have no fault, as text if it has one.
#[track_caller]
fn assert_clean(history: &History) -> Report {
    let report = check(history);
    assert!(report.is_clean(), "{}", show(&report));
    report
}

fn show(report: &Report) -> String {
    let violations = report.violations.iter().map(ToString::to_string);
    let undecided = report.undecided.iter().cloned();
    violations.chain(undecided).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn assert_broken(history: &History, promise: Promise) {
    let report = check(history);
    let is_noticed = report.broken.contains_key(&promise);
    assert!(
        is_noticed,
        "{promise} is not noticed; only:\n{}",
        show(&report)
    );
}

fn create(path: &str) -> Request {
    create_kind(path, CreateKind::Persistent)
}

fn create_kind(path: &str, kind: CreateKind) -> Request {
    create_with(path, kind, "new")
}

fn create_with(path: &str, kind: CreateKind, data: &'static str) -> Request {
    Request::Create {
        path: path.into(),
        data: Data::from(data),
        kind,
        acl: None,
        with_stat: false,
    }
}

fn set(path: &str, data: &'static str) -> Request {
    Request::SetData {
        path: path.into(),
        data: Data::from(data),
        version: -1,
    }
}

fn get(path: &str) -> Request {
    let path = path.into();
    Request::GetData { path, watch: false }
}

fn watch(path: &str) -> Request {
    let path = path.into();
    Request::GetData { path, watch: true }
}

fn sync() -> Request {
    Request::Sync { path: "/".into() }
}

fn delete(path: &str, version: i32) -> Request {
    let path = path.into();
    Request::Delete { path, version }
}

fn add_watch(path: &str, recursive: bool) -> Request {
    let path = path.into();
    Request::AddWatch { path, recursive }
}

/// The reply of an operation that was done.
fn reply_of(history: &mut History, at: usize) -> &mut Reply {
    match &mut history.operations[at].outcome {
        Outcome::Done { reply, .. } => reply,
        other => panic!("{other:?} has no reply"),
    }
}

fn stat_of(history: &mut History, at: usize) -> &mut Stat {
    match reply_of(history, at) {
        Reply::Stat(stat) | Reply::Data { stat, .. } => stat,
        other => panic!("{other:?} has no stat"),
    }
}

fn zxid_of(history: &mut History, at: usize) -> &mut i64 {
    match &mut history.operations[at].outcome {
        Outcome::Done { zxid, .. } | Outcome::Refused { zxid, .. } => zxid,
        other => panic!("{other:?} has no zxid"),
    }
}

/// Has an operation refused at the same zxid.
fn refuse(history: &mut History, at: usize, code: i32) {
    let zxid = *zxid_of(history, at);
    history.operations[at].outcome = Outcome::Refused { zxid, code };
}
