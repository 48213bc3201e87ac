//! The leader's side of a transfer to a named candidate. [`take_over`](crate::lock::wait_queue::take_over) moves the candidate.

use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::naming::Parsed;
use crate::lock::layout::record::Record;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::Lease;
use crate::lock::wait_queue::contenders::Contenders;
use crate::lock::wait_queue::take_over::ask;
use crate::lock::wait_queue::view::Contender;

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
    if !is_ours(&successor.node) || successor.identity.is_empty() {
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
