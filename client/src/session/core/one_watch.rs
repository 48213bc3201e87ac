//! Support for several watches on one path, on servers that keep only one watch mode per path.
//!
//! Before 3.9, Apache ZooKeeper keeps one mode for each path and connection, and the last one set wins
//! (ZOOKEEPER-4466). A read with a watch turns a recursive watch on the same path into a one-shot watch, so the
//! subtree's watchers miss all later events. The client therefore sets no one-shot watch on a path that has a
//! persistent one, which delivers the same events.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorate_protocol::request::AddWatch;
use quorate_protocol::{OpCode, Request};

use super::InFlight;
use crate::error::Target;
use crate::session::request_queue::Call;
use crate::watch::registry::{Kind, Registry};

const RECURSIVE: i32 = 1;

/// How a request that leaves a watch is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watching {
    AsAsked,
    /// Send it without its watch: a persistent watch on the path delivers the same events.
    Already,
    /// Hold it back until an earlier response shows whether a persistent watch on the path covers it.
    Later,
    /// The request replaces a recursive watch, which must then be set again.
    OverRecursive,
}

impl Watching {
    /// Decides how to send `call`. `in_flight` holds the pending requests, if any of them may set a persistent watch.
    /// `keeps_both` is whether the server keeps each kind of watch separately, or `None` while that is unknown.
    pub(super) fn of(
        call: &Call,
        registry: &Registry,
        in_flight: Option<&VecDeque<InFlight>>,
        keeps_both: Option<bool>,
    ) -> Self {
        let Some(interest) = &call.interest else {
            return Self::AsAsked;
        };
        let path = &*interest.watcher.path;
        let has = |kind| registry.watches_as(kind, path);
        let is_under_way = |kind| {
            let mut interests = in_flight
                .into_iter()
                .flatten()
                .filter_map(|flight| flight.call.interest.as_ref());
            interests.any(|it| it.watcher.kind == kind && *it.watcher.path == *path)
        };
        match interest.watcher.kind {
            Kind::Persistent if has(Kind::Recursive) || is_under_way(Kind::Recursive) => {
                Self::OverRecursive
            }
            Kind::Recursive | Kind::Persistent => Self::AsAsked,
            // A recursive watch does not report a child that the client may not read.
            Kind::Children if has(Kind::Recursive) && !has(Kind::Persistent) => match keeps_both {
                Some(true) => Self::AsAsked,
                Some(false) => Self::Already,
                None => Self::Later,
            },
            _ if has(Kind::Persistent) || has(Kind::Recursive) => Self::Already,
            _ if is_under_way(Kind::Persistent) || is_under_way(Kind::Recursive) => Self::Later,
            _ => Self::AsAsked,
        }
    }
}

/// Returns the request that restores the recursive watch that `call` replaces. A gap covers the time between the two
/// requests.
pub(super) fn recursive_again(call: &Call) -> Option<Call> {
    let path = call.interest.as_ref()?.watcher.path.to_string();
    let target = Target::read("watch", &path);
    let mode = RECURSIVE;
    let mut body = BytesMut::new();
    let request = Request::AddWatch(AddWatch { path, mode });
    request.encode(&mut body).ok()?;
    Some(Call::in_background(target, OpCode::AddWatch, body.freeze()))
}

/// Returns a copy of a read request with its watch flag, the last byte, cleared.
pub(super) fn without_watch(body: &[u8]) -> Bytes {
    let mut body = BytesMut::from(body);
    if let Some(watch) = body.last_mut() {
        *watch = 0;
    }
    body.freeze()
}
