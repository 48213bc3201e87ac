//! What a server does when it meets another one. [`judge`] decides that at startup and while the server runs.
//!
//! An address is not an identity: addresses are reused, backups are restored for tests, and clusters share server ids. So a
//! server of another ensemble changes nothing here, unless `quorate recover` has made its ensemble from this one, or the two
//! are [configured for the same place](Party::shares_place_with). Even then, an ensemble that clients have written to ends only by an
//! operator's command.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::origin::{Kind, Origin, Position};

/// Digests of the peer addresses in an ensemble's configuration. Empty if they are unknown.
pub(crate) type Addresses = BTreeSet<u32>;

/// How an ensemble came from an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Descent {
    /// By `quorate recover` alone. It replaces the older one wherever it runs.
    Recovery,
    /// Through a restored backup. It replaces the older one only in that one's place.
    Copy,
    /// By a start with only one `server.N` line. It replaces nothing.
    Fork,
}

/// What a server's data hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// It has applied everything that its ensemble had committed at its startup.
    pub(crate) is_settled: bool,
    /// A client has sent its ensemble a write of any kind.
    pub(crate) was_written: bool,
    pub(crate) is_empty: bool,
    /// Its log has at most a leader's first entry.
    pub(crate) is_blank: bool,
    /// It holds the migrated data that the server which it meets began with.
    pub(crate) has_inherited: bool,
    /// It is settled, and its membership has the server which it meets.
    pub(crate) lists_other: bool,
    pub(crate) znodes: u64,
    /// `None` until it has loaded its data.
    pub(crate) last_zxid: Option<i64>,
    /// The last zxid of the ZooKeeper data that it has found at its startup.
    pub(crate) zookeeper_zxid: Option<i64>,
}

/// What is known about one of the two servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Party {
    pub(crate) server: u64,
    /// 0 without data.
    pub(crate) ensemble: u64,
    /// `None` from an earlier release.
    pub(crate) incarnation: Option<u64>,
    /// It is about to found or join an ensemble.
    pub(crate) is_undecided: bool,
    /// From its founding record, or from its source while it is undecided.
    pub(crate) origin: Option<Origin>,
    /// How far its source is known to be committed, while it is undecided.
    pub(crate) committed: Position,
    pub(crate) ancestors: Vec<(u64, Descent)>,
    pub(crate) addresses: Addresses,
    /// Those of its `server.N` lines while it is undecided.
    pub(crate) voters: BTreeSet<u64>,
    /// It is in contact with a leader that a quorum follows.
    pub(crate) has_quorum: bool,
    /// Its ensemble has recently connected to the server which it meets.
    pub(crate) has_called: bool,
    pub(crate) history: History,
}

/// How the other server was met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// Another process has responded at the address of this member.
    AnswersFor(u64),
    /// It has connected, so its configuration or its membership has this server's address. Only its ids are known.
    Calls,
    /// It has connected, and sent a committed membership with other voters.
    Reports,
}

/// What the other server means for this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The two are, or may become, members of one ensemble.
    Peer,
    /// It counts as absent.
    Stranger,
    /// This server's ensemble or source replaces its ensemble. It counts as absent too.
    Replaced,
    /// Its ensemble is in the same place, and an operator must choose between the two. Keep serving, and refuse it.
    Rival,
    /// It is this server, already running. Do not start, or refuse it.
    Twin,
    /// This server may be, or become, a member of its ensemble. Do not found another one.
    Wait,
    /// It is configured elsewhere, but reaches this server, perhaps by another name. Join it if no peer offers an ensemble.
    Alias,
    /// Its ensemble has replaced this one. Stop serving, and keep the data.
    Fenced,
    /// Set the data aside, which loses nothing, and join its ensemble.
    GiveWay,
    /// Its ensemble began with the same migrated data, or the same backup in this place. If this server is the only voter, its disk was rolled back.
    SameOrigin,
    /// It has ZooKeeper data that are newer than this server's data.
    ZooKeeperIsAhead,
}

/// Decides what `own` does about `other`.
pub(crate) fn judge(own: &Party, other: &Party, contact: Contact) -> Verdict {
    match (own.is_undecided, contact) {
        (true, Contact::AnswersFor(server)) => judge_response_to_undecided(own, other, server),
        (true, Contact::Calls | Contact::Reports) => judge_call_to_undecided(own, other),
        (false, Contact::Calls) if other.ensemble != own.ensemble => Verdict::Stranger,
        (false, Contact::Calls) if other.server == own.server => Verdict::Twin,
        (false, Contact::Calls) => Verdict::Peer,
        (false, _) => judge_as_member(own, other, contact),
    }
}

fn judge_call_to_undecided(own: &Party, other: &Party) -> Verdict {
    match own.origin {
        _ if other.ensemble == 0 => Verdict::Peer,
        Some(origin) if origin.kind.is_by_command() => Verdict::Replaced,
        // A single server that repeats its migration is recognized by its origin before it serves, and then rejoins.
        Some(_) if own.voters.len() <= 1 => Verdict::Stranger,
        _ => Verdict::Wait,
    }
}

/// `other` has responded at the address of `server`.
fn judge_response_to_undecided(own: &Party, other: &Party, server: u64) -> Verdict {
    if !own.shares_ensemble_with(other) && !own.shares_place_with(other) {
        // Its addresses may be other names for ours, and its calls may fail to arrive, so silence proves nothing. But a quorum
        // of the same ids overlaps every majority here, and so has a running server whose id is undecided here.
        if other.has_called {
            Verdict::Alias
        } else if other.has_quorum && other.voters == own.voters {
            Verdict::Stranger
        } else {
            Verdict::Wait
        }
    } else if server == own.server && other.server == own.server {
        Verdict::Twin
    } else if !other.history.is_settled && (other.is_behind(own) || other.was_called_off(own)) {
        Verdict::Replaced
    } else {
        Verdict::Peer
    }
}

fn judge_as_member(own: &Party, other: &Party, contact: Contact) -> Verdict {
    let is_in_place = own.shares_place_with(other);
    let has_our_seat = contact == Contact::AnswersFor(own.server) && other.server == own.server;
    if own.shares_ensemble_with(other) {
        let both = own.incarnation.zip(other.incarnation);
        return match has_our_seat && both.is_none_or(|(own, other)| own == other) {
            true => Verdict::Twin,
            false => Verdict::Peer,
        };
    }
    let claim = other.descent_from(own);
    if claim == Some(Descent::Recovery) || claim == Some(Descent::Copy) && is_in_place {
        Verdict::Fenced
    } else if is_in_place && own.is_behind(other) {
        Verdict::ZooKeeperIsAhead
    } else if (is_in_place || own.is_migrated())
        && contact == Contact::Reports
        && own.has_origin_of(other)
    {
        Verdict::SameOrigin
    } else if is_in_place && own.gives_way_to(other) {
        Verdict::GiveWay
    } else if other.ensemble == 0 {
        Verdict::Peer
    } else if matches!(own.descent_from(other), Some(it) if it != Descent::Fork) {
        Verdict::Replaced
    } else if is_in_place {
        Verdict::Rival
    } else {
        Verdict::Stranger
    }
}

impl Party {
    /// A server of which only the ids are known.
    pub(crate) fn with_ids(ensemble: u64, server: u64) -> Self {
        Self {
            server,
            ensemble,
            ..Self::default()
        }
    }

    fn shares_ensemble_with(&self, other: &Self) -> bool {
        self.ensemble != 0 && self.ensemble == other.ensemble
    }

    /// Returns true if the two have a configured address in common, or if one names none, as earlier releases do.
    fn shares_place_with(&self, other: &Self) -> bool {
        let (own, other) = (&self.addresses, &other.addresses);
        own.is_empty() || other.is_empty() || !own.is_disjoint(other)
    }

    fn descent_from(&self, other: &Self) -> Option<Descent> {
        let found = self.ancestors.iter().find(|(id, _)| *id == other.ensemble);
        found.map(|(_, descent)| *descent)
    }

    fn is_migrated(&self) -> bool {
        self.origin
            .is_some_and(|it| matches!(it.kind, Kind::ZooKeeper | Kind::Etcd))
    }

    fn has_origin_of(&self, other: &Self) -> bool {
        self.origin.is_some_and(|it| it.kind != Kind::Empty) && self.origin == other.origin
    }

    /// Returns true if ZooKeeper has continued from this server's exported data, and has left later data with `other`.
    fn is_behind(&self, other: &Self) -> bool {
        let last = self.history.last_zxid;
        last.is_some() && last < other.history.zookeeper_zxid
    }

    /// Returns true for a migration that no client has used, and after which ZooKeeper has committed writes that `other` has.
    ///
    /// A new record needs a majority with the source, so that migration cannot have acknowledged a write either.
    fn was_called_off(&self, other: &Self) -> bool {
        let both = self.zookeeper_origin().zip(other.zookeeper_origin());
        !self.history.was_written && both.is_some_and(|(own, _)| own.last < other.committed)
    }

    fn zookeeper_origin(&self) -> Option<Origin> {
        self.origin.filter(|it| it.kind == Kind::ZooKeeper)
    }

    /// Returns true if nothing is lost with this server's data, and all servers prefer those of `other`.
    fn gives_way_to(&self, other: &Self) -> bool {
        let (own, theirs) = (self.history, other.history);
        let is_origin_kept =
            own.is_empty || theirs.has_inherited || self.descent_from(other) == Some(Descent::Fork);
        // A blank server holds nothing, whatever its ensemble has committed.
        let is_complete = own.is_settled || own.is_blank && theirs.lists_other;
        let is_expendable = is_complete && !own.was_written && is_origin_kept;
        let rank = |it: &Self| {
            (
                it.history.was_written,
                it.history.znodes,
                Reverse(it.ensemble),
            )
        };
        // Restored or recovered data wait for empty servers, and cannot have a quorum without them.
        let is_by_command = other.origin.is_some_and(|it| it.kind.is_by_command());
        let is_awaited = own.is_empty && other.is_undecided && is_by_command;
        // ZooKeeper has continued without this server, and the others have migrated again. It will never have a quorum.
        let both = self.zookeeper_origin().zip(other.zookeeper_origin());
        let is_left_behind =
            theirs.lists_other && both.is_some_and(|(own, theirs)| own.last < theirs.last);
        is_left_behind && !own.is_settled && !own.was_written
            || is_expendable && (is_awaited || theirs.is_settled && rank(other) > rank(self))
    }
}

#[cfg(test)]
mod tests;
