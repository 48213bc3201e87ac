//! One contender's znodes, which are deleted when it stops waiting.

use quorate_client::operation::Pair;
use quorate_client::watch::Watcher;
use quorate_client::{Client, LeaseInstant, SessionId, Stat};

use crate::lock::layout::record::StoredRecord;
use crate::lock::layout::token::FencingToken;
use crate::lock::rules::position::{Candidate, Position, Rule, position};

/// What the reads behind a contender's create have found. The list has that contender.
#[derive(Debug)]
pub(crate) struct FirstLook {
    pub(crate) candidates: Vec<Candidate>,
    /// The lock's stat at the moment of the list.
    pub(crate) listed: Stat,
    pub(crate) record: StoredRecord,
}

/// An entry in the queue. Dropping it deletes the znode in the background, retrying for as long as
/// the session lives.
#[derive(Debug)]
pub(crate) struct Place {
    client: Client,
    path: String,
    name: String,
    /// The path of the companion znode.
    pub(crate) companion: Option<String>,
    pub(crate) session: SessionId,
    /// The creation zxid, which increases along the queue. Zero if the server did not report it,
    /// which is the case for a place with a companion on Apache ZooKeeper before 3.8.4.
    pub(crate) created: FencingToken,
    /// When the create was confirmed.
    pub(crate) joined: LeaseInstant,
    /// The znode's data.
    pub(crate) identity: String,
    /// The leader that this place directly follows, and whose sequence number it shares.
    pub(super) behind: Option<String>,
    /// The znode and companion that may have replaced the current ones, while the outcome of the
    /// move is unknown.
    moving_to: Option<(String, Option<String>)>,
    /// A listing from just after the create, kept for the wait to reuse.
    pub(super) first_list: Option<Vec<Candidate>>,
    /// The record as read when the place became first. The grant's write starts from it.
    pub(crate) record: Option<StoredRecord>,
    /// The lock's stat, if the listing pipelined with the create showed this place as first.
    pub(crate) listed: Option<Stat>,
    /// The lock's stat just before the create. Only a contender with a lock delay reads it.
    pub(crate) before_joining: Option<Stat>,
    /// A watch on the znode, which contained no request when it was last read.
    pub(crate) requests: Option<Watcher>,
    runtime: tokio::runtime::Handle,
    /// If true, dropping the place does not delete the znode.
    is_kept: bool,
}

impl Place {
    pub(super) fn new(client: Client, pair: Pair, session: SessionId, identity: &str) -> Self {
        let Pair { created, companion } = pair;
        let path = created.path;
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        Self {
            joined: client.clock().lease_now(),
            client,
            path,
            name,
            companion,
            session,
            created: FencingToken::of(created.stat.czxid),
            identity: identity.to_owned(),
            behind: None,
            moving_to: None,
            first_list: None,
            record: None,
            listed: None,
            before_joining: None,
            requests: None,
            runtime: tokio::runtime::Handle::current(),
            is_kept: false,
        }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns this place's position. A place that has lost its companion counts as missing,
    /// because kazoo would not wait for it.
    pub(crate) fn position(&self, candidates: &[Candidate], rule: Rule) -> Position {
        let is_whole = |it: &Candidate| it.name == self.name && it.has_companion;
        match self.companion.is_none() || candidates.iter().any(is_whole) {
            true => position(candidates, &self.name, rule),
            false => Position::Missing,
        }
    }

    /// Returns true, and keeps what the grant needs, if `look` shows this place as first.
    pub(crate) fn accept(&mut self, look: &FirstLook, rule: Rule) -> bool {
        let is_first = self.position(&look.candidates, rule) == Position::First;
        if is_first {
            (self.record, self.listed) = (Some(look.record.clone()), Some(look.listed));
            // Every earlier holder has left, and every later one has yet to join, so this zxid serves as well.
            if self.created.get() == 0 && look.candidates.len() == 1 {
                self.created = FencingToken::of(look.listed.pzxid);
            }
        }
        is_first
    }

    /// Returns true if a leader has chosen this place as its successor.
    pub(crate) fn is_chosen(&self) -> bool {
        self.behind.is_some()
    }

    /// Records a pending move to `path`, so that dropping the place also deletes the new znodes.
    pub(crate) fn may_move_to(&mut self, path: &str, companion: Option<&str>) {
        self.moving_to = Some((path.to_owned(), companion.map(str::to_owned)));
    }

    /// Records that the place has moved to `path`, directly behind `leader`.
    pub(crate) fn moved_to(&mut self, path: String, leader: String) {
        path.rsplit('/')
            .next()
            .unwrap_or_default()
            .clone_into(&mut self.name);
        self.path = path;
        if let Some((_, companion)) = self.moving_to.take_if(|(to, _)| *to == self.path) {
            self.companion = companion;
        }
        self.behind = Some(leader);
    }

    /// Consumes the place without deleting its znode.
    pub(crate) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // If the session has ended, the server deletes the znode, and the next session may have
        // created another with the same name.
        if !self.is_kept && self.client.session() == Some(self.session) {
            // The place may be dropped outside the runtime.
            let _runtime = self.runtime.enter();
            delete_in_background(&self.client, &self.path, self.companion.as_deref());
            if let Some((path, companion)) = &self.moving_to {
                delete_in_background(&self.client, path, companion.as_deref());
            }
        }
    }
}

/// Deletes a contender's znodes in the background, for as long as the session lives. The companion goes first, because earlier
/// releases would take it for a contender.
pub(crate) fn delete_in_background(client: &Client, contender: &str, companion: Option<&str>) {
    for path in companion.into_iter().chain([contender]) {
        drop(client.delete(path).guaranteed().send());
    }
}
