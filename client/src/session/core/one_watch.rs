//! Several watches of one path, on servers that keep one kind of them.
//!
//! Until 3.9 a server of Apache ZooKeeper has one mode for each path and connection, and the last
//! one counts (ZOOKEEPER-4466): a read with a watch turned a recursive watch of the same path into
//! one that is gone after an event, and watchers of the subtree missed the rest. So a path that is
//! watched for good is not watched once as well: the lasting watch tells the same.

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
    /// A lasting watch of the path tells the same.
    Already,
    /// A lasting watch of the path may be there, when its request is answered.
    Later,
    /// It takes the place of a recursive watch, which has to be set again.
    OverRecursive,
}

impl Watching {
    /// Of the next request. `in_flight` are those that are not answered yet, if there may be any for a
    /// lasting watch. `keeps_both`: whether the server is known to keep each kind; `None` until it has shown.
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
            // A recursive watch says nothing of a child that may not be read.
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

/// The request that has to follow one that takes the place of a recursive watch. A gap covers the
/// time between the two.
pub(super) fn recursive_again(call: &Call) -> Option<Call> {
    let path = call.interest.as_ref()?.watcher.path.to_string();
    let target = Target::read("watch", &path);
    let mode = RECURSIVE;
    let mut body = BytesMut::new();
    let request = Request::AddWatch(AddWatch { path, mode });
    request.encode(&mut body).ok()?;
    Some(Call::in_background(target, OpCode::AddWatch, body.freeze()))
}

/// A read that leaves no watch: whether it does is the last byte.
pub(super) fn without_watch(body: &[u8]) -> Bytes {
    let mut body = BytesMut::from(body);
    if let Some(watch) = body.last_mut() {
        *watch = 0;
    }
    body.freeze()
}
