//! Leadership transfer to a named candidate.
//!
//! The leader writes a request into the candidate's znode, asking it to queue directly behind the
//! leader. In one transaction, the candidate deletes its old znode and creates one with the
//! leader's sequence number, which every other library sorts to the front of the queue. The
//! candidate then waits for the leader's znode to be deleted, and all other candidates wait for it.
//! Its companion znode moves with it.

use std::time::Duration;

use quorate_client::watch::Watcher;
use quorate_client::{Outcome, Reason};
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::naming::{Parsed, split_mark};
use crate::lock::layout::record::Record;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::{companion, latch_key};
use crate::lock::lease::handle::Lease;
use crate::lock::wait_queue::contenders::{Contenders, Place};
use crate::lock::wait_queue::revocation;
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
    /// Returns true if a Curator `LeaderLatch` waits directly behind the znode `name`, whose data must then not change.
    ///
    /// A latch ignores that event and sets no new watch. It would miss the deletion, and block the election for ever.
    pub(crate) async fn has_latch_behind(&self, name: &str) -> Result<bool, Error> {
        Ok(latch_key::is_watched_by_latch(name, &self.read().await?))
    }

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
            if let Some(leader) = revocation::takes_over_from(&data) {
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
            name = latch_key::before_latches(&name, leaders.number, &self.read().await?);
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

/// See [`crate::Term::transfer_to`]. `node` is the znode of a candidate that was chosen by rank.
pub(super) async fn hand_over(
    line: &Contenders,
    lease: &Lease,
    candidate: &str,
    node: Option<&str>,
) -> Result<(), Error> {
    let refused = |why| Error::NoSuccessor {
        path: line.path.clone(),
        candidate: candidate.to_owned(),
        why,
    };
    // Serialize transfers, because only one candidate can be next.
    let handing_over = lease.handing_over().await;
    if lease.stop_reason().is_some() {
        return Err(refused("the leader is already stopping"));
    }
    if candidate == lease.identity() && node.is_none() {
        return Err(refused("that candidate is already the leader"));
    }
    let own = lease.node().rsplit('/').next().unwrap_or_default();
    let candidates = line.view().await?;
    let place = Parsed::of(own).map(|own| own.number);
    let has_our_place = |name: &str| {
        let number = Parsed::of(name).map(|other| other.number);
        name != own && number == place
    };
    // An earlier, cancelled attempt may already have moved a candidate behind us.
    let next = candidates.iter().find(|other| has_our_place(&other.node));
    if next.is_some_and(|next| next.identity != candidate) {
        return Err(refused("a transfer to another candidate is pending"));
    }
    let mut found = candidates
        .iter()
        .filter(|other| other.identity == candidate && other.node != own)
        .filter(|other| node.is_none_or(|node| other.node == node));
    let Some(successor) = next.or_else(|| found.next()) else {
        return Err(refused("no candidate has that identity"));
    };
    if !revocation::is_ours(&successor.node) || successor.identity.is_empty() {
        return Err(refused(
            "that candidate uses a library that does not support transfers",
        ));
    }
    if next.is_none() && line.has_latch_behind(&successor.node).await? {
        return Err(refused(
            "a Curator LeaderLatch waits directly behind that candidate, and would never be elected afterwards",
        ));
    }
    let asking = PendingTransfer {
        line: line.clone(),
        lease: lease.clone(),
        successor: next.is_none().then(|| successor.clone()),
        handing_over: Some(handing_over),
        runtime: Handle::current(),
    };
    note(line, lease, Some(candidate)).await?;
    // Half the session timeout is enough: a live candidate responds within a heartbeat or two.
    let limit = line.client.session_timeout() / 2;
    let asked = match next {
        Some(_) => Ok(true),
        None => ask(line, own, successor, limit, lease.stopping()).await,
    };
    let why = match asked {
        Ok(true) => {
            asking.answered();
            let to = candidate.to_owned();
            let cause = node.map_or(Cause::Requested, |_| Cause::Outranked);
            lease.stop_as(cause, StopReason::Transferred { to });
            return Ok(());
        }
        Ok(false) if lease.stop_reason().is_some() => Ok("the leader is already stopping"),
        Ok(false) => Ok("that candidate did not respond"),
        Err(error) => Err(error),
    };
    asking.take_back().await;
    Err(refused(why?))
}

/// Records the candidate that leadership is being handed to.
async fn note(line: &Contenders, lease: &Lease, to: Option<&str>) -> Result<(), Error> {
    let is_noted = |record: &Record| record.handing_over_to.as_deref() == to;
    let note = |record: &mut Record| record.handing_over_to = to.map(str::to_owned);
    line.write_record(lease.node(), is_noted, note).await?;
    Ok(())
}

/// A transfer request that awaits the candidate's response. Dropping it withdraws the request and
/// clears it from the record, and the leader continues to lead.
struct PendingTransfer {
    line: Contenders,
    lease: Lease,
    /// `None` if the candidate is already directly behind the leader.
    successor: Option<Contender>,
    /// Prevents requests to other candidates while held.
    handing_over: Option<OwnedMutexGuard<()>>,
    runtime: Handle,
}

impl PendingTransfer {
    fn answered(mut self) {
        self.handing_over = None;
    }

    /// Withdraws the request. Cancel safe: the withdrawal continues in the background.
    async fn take_back(mut self) {
        if let Some(taking_back) = self.begin_to_take_back() {
            taking_back.await.ok();
        }
    }

    fn begin_to_take_back(&mut self) -> Option<JoinHandle<()>> {
        let handing_over = self.handing_over.take()?;
        let (line, lease) = (self.line.clone(), self.lease.clone());
        let successor = self.successor.take();
        // The transfer may be dropped outside the runtime.
        let _runtime = self.runtime.enter();
        let process = self.line.client.process();
        Some(process.spawn(async move {
            let take_back = async {
                if let Some(successor) = successor {
                    line.tell(&successor.node, successor.identity).await?;
                }
                note(&line, &lease, None).await
            };
            if let Err(error) = take_back.await {
                tracing::info!(path = %line.path, %error, "cannot clear the pending transfer from the election record");
            }
            drop(handing_over);
        }))
    }
}

impl Drop for PendingTransfer {
    fn drop(&mut self) {
        self.begin_to_take_back();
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
    line.tell(&successor.node, revocation::take_over(own))
        .await?;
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
