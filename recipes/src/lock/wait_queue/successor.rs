//! The next in line: a holder that gives a lock back grants it to that one in the same step, which saves it a
//! write of its own, and so half of the time that a lock takes from hand to hand.
//!
//! It is looked for when a lock is granted. Who comes later makes its own grant: where a lock is held for longer than a
//! write takes, that one is little. So does a contender of another library or with other options, and one whose
//! predecessor was lost.

use bytes::Bytes;
use quorate_client::Stat;
use quorate_client::operation::Sent;

use crate::lock::layout::mark::is_ours;
use crate::lock::layout::naming::Role;
use crate::lock::layout::request::is_asked;
use crate::lock::rules::position::Candidate;
use crate::lock::wait_queue::contenders::Contenders;
use crate::shared::directory::Kind;

/// The next in line, as its name shows it.
#[derive(Debug)]
pub(crate) struct Next {
    name: String,
    read: Sent<(Bytes, Stat)>,
}

/// A contender of this library that waits for a lock alone.
#[derive(Clone, Debug)]
pub(crate) struct Successor {
    pub(crate) name: String,
    pub(crate) identity: String,
}

impl Next {
    /// Who that is, unless it has gone or is of another library.
    pub(crate) async fn known(self) -> Option<Successor> {
        let (identity, _) = self.read.await.ok()?;
        let identity = String::from_utf8(identity.into()).ok()?;
        let is_identity = !identity.is_empty() && !is_asked(&identity);
        let name = self.name;
        is_identity.then_some(Successor { name, identity })
    }
}

impl Contenders {
    /// Asks who is next after `me`, which is first.
    pub(crate) fn next_after(&self, me: &str, line: &[Candidate]) -> Option<Next> {
        let waits_alone = |candidate: &&Candidate| candidate.parsed.role == Role::Exclusive;
        let own = line.iter().find(|candidate| candidate.name == me);
        let own = own.filter(waits_alone)?.number();
        let others = line.iter().filter(|other| other.name != me);
        let next = others.min_by_key(|other| other.number().distance_from(own));
        let next = next.filter(waits_alone)?;
        let is_lock = matches!(self.kind, Kind::Lock | Kind::ReadWriteLock);
        (is_lock && is_ours(&next.name)).then(|| Next {
            name: next.name.clone(),
            read: self.client.get(&self.child(&next.name)).send(),
        })
    }
}
