//! Moves a candidate to the front of the queue, for a leadership transfer.
//!
//! The leader writes a request into the candidate's znode, asking it to queue directly behind the
//! leader. In one transaction, the candidate deletes its old znode and creates one with the
//! leader's sequence number, which every other library sorts to the front of the queue. The
//! candidate then waits for the leader's znode to be deleted, and all other candidates wait for it.
//! Its companion znode moves with it.

use std::time::Duration;

use quorate_client::watch::Watcher;
use quorate_client::{Outcome, Reason};

use crate::Error;
use crate::lock::layout::mark::split_mark;
use crate::lock::layout::naming::Parsed;
use crate::lock::layout::{companion, request};
use crate::lock::rules::latch_order;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::place::Place;
use crate::lock::wait_queue::view::Contender;

/// A leader's request to a candidate.
pub(crate) struct TakeOverRequest {
    /// The name of the leader's znode.
    leader: String,
    /// The version of the candidate's znode, which changes if the leader withdraws the request.
    version: i32,
}

/// Watches a candidate's own znode for requests, across successive waits for predecessors.
#[derive(Debug, Default)]
pub(crate) struct RequestWatch {
    watcher: Option<Watcher>,
    /// Whether the last read found the candidate's identity rather than a request.
    is_idle: bool,
}

impl RequestWatch {
    /// Returns the watch for the holder to reuse, or `None` if the holder must read the znode
    /// because it may contain a request.
    pub(crate) fn if_idle(self) -> Option<Watcher> {
        self.watcher.filter(|_| self.is_idle)
    }
}

impl Contenders {
    /// Resolves when a leader asks this candidate to queue directly behind it.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Displaced`]; those of a session that is over.
    pub(crate) async fn take_over_request(
        &self,
        place: &Place,
        requests: &mut RequestWatch,
    ) -> Result<TakeOverRequest, Error> {
        loop {
            if let Some(watcher) = &mut requests.watcher {
                watcher.await.ok();
                requests.watcher = None;
            }
            let read = self.client.get(place.path()).watch().await;
            let ((data, stat), changed) = match read {
                Err(error) if error.is(Reason::NoNode) => return Err(self.displaced()),
                read => read?,
            };
            if let Some(leader) = request::takes_over_from(&data) {
                let version = stat.version;
                return Ok(TakeOverRequest { leader, version });
            }
            requests.is_idle = data == place.identity;
            requests.watcher = Some(changed);
        }
    }

    /// Moves `place` to the position directly behind the leader.
    ///
    /// Cancel safe: dropping the place deletes both the old and the new znode.
    pub(crate) async fn move_behind(
        &self,
        asked: &TakeOverRequest,
        place: &mut Place,
    ) -> Result<(), Error> {
        let leader = asked.leader.as_str();
        let own = Parsed::of(place.name());
        let (Some(own), Some(leaders)) = (own, Parsed::of(leader)) else {
            return Ok(());
        };
        // Keeping our mark with the leader's number makes the name unique among candidates.
        let mut name = own.renumbered(place.name(), leaders.number);
        let mut companion = None;
        if place.companion.is_some() {
            name = latch_order::before_latches(&name, leaders.number, &self.read().await?);
            companion = companion::moved(&name, leaders.number).map(|name| self.child(&name));
        }
        let path = self.child(&name);
        let identity = place.identity.clone();
        if name == place.name() {
            // A repeated request: the candidate is already in position.
            self.tell(&name, identity).await?;
            place.moved_to(path, leader.to_owned());
            return Ok(());
        }
        place.may_move_to(&path, companion.as_deref());
        let mut transaction = self
            .client
            .transaction()
            .check(&self.child(leader))
            .create(&path, &identity)
            .ephemeral()
            .acl(self.acl.clone())
            .delete(place.path())
            .if_version(asked.version);
        if let Some((old, new)) = place.companion.as_ref().zip(companion) {
            let deleted = transaction.delete(old);
            transaction = deleted
                .create(&new, &identity)
                .ephemeral()
                .acl(self.acl.clone());
        }
        match transaction.await {
            Ok(_) => {}
            // The request was replaced or withdrawn.
            Err(error) if error.is(Reason::BadVersion) => return Ok(()),
            // The leader has gone, or our znode was deleted. The request is void.
            Err(error) if error.is(Reason::NoNode) => {
                self.tell(place.name(), identity).await?;
                return Ok(());
            }
            Err(error) if error.outcome() == Outcome::Unknown => {
                // Exactly one of the two znodes exists, and a read shows which. The transaction may
                // still be in flight, so wait for a `sync`, which is ordered after it.
                self.client.sync(&self.path).await?;
                match self.client.exists(&path).await? {
                    Some(stat) if stat.ephemeral_owner == place.session.get() => {}
                    _ => return Ok(()),
                }
            }
            Err(error) => return Err(error.into()),
        }
        place.moved_to(path, leader.to_owned());
        Ok(())
    }
}

/// Asks a candidate to queue directly behind the znode `own`. Returns true if it does so within `limit`, and before
/// `give_up` resolves.
pub(crate) async fn ask(
    line: &Contenders,
    own: &str,
    successor: &Contender,
    limit: Duration,
    give_up: impl Future,
) -> Result<bool, Error> {
    // If the znode is missing, the candidate has either left or already moved behind us in response
    // to an earlier attempt.
    line.tell(&successor.node, request::take_over(own)).await?;
    let has_gone = tokio::select! {
        has_gone = tokio::time::timeout(limit, has_gone(line, &successor.node)) => has_gone,
        _ = give_up => return Ok(false),
    };
    match has_gone {
        Ok(has_gone) => has_gone?,
        // Withdraw the request on timeout, so the candidate cannot take over unexpectedly later.
        Err(_) => {
            line.tell(&successor.node, successor.identity.clone())
                .await?;
        }
    }
    // Check whether the candidate has moved behind us or has left.
    let (Some(place), Some((mark, _))) = (Parsed::of(own), split_mark(&successor.node)) else {
        return Ok(false);
    };
    let mut candidates = line.read().await?.into_iter();
    Ok(candidates.any(|it| it.number() == place.number && it.name.starts_with(mark)))
}

/// Resolves once the znode `name` does not exist.
async fn has_gone(line: &Contenders, name: &str) -> Result<(), Error> {
    loop {
        let (found, changed) = line.client.exists(&line.child(name)).watch().await?;
        if found.is_none() {
            return Ok(());
        }
        changed.await.ok();
    }
}
