//! What the ensemble does for the key-value store: all members have to know it before it opens, and the leader ends
//! its leases and frees what is compacted.

use std::sync::Arc;
use std::time::Duration;

use quorate_state::Action;
use quorate_state::kv::{Command, Request, Store};
use tokio::time::sleep;

use super::leadership::Leadership;
use super::timings::ANSWER_PATIENCE;
use super::{Consensus, Stopped};
use crate::peers::{PeerError, PeerRequest, PeerResponse};

/// How often the leader looks at the leases, and while there is something to sweep.
const LOOK: Duration = Duration::from_millis(100);
const SWEEP_LOOK: Duration = Duration::from_millis(10);
/// With so long between two looks, this server has stood still.
const PAUSE_MS: u64 = 1_000;
const EXPIRED_AT_ONCE: usize = 500;

impl Consensus {
    /// # Errors
    ///
    /// Which member may be of a release that could not apply the store's commands, and what to do.
    pub(crate) async fn all_know_kv(&self) -> Result<(), String> {
        let members = self.raft.view().others();
        for server in &members {
            match self
                .peers
                .ask(*server, PeerRequest::KnowsKv, ANSWER_PATIENCE)
                .await
            {
                Ok(PeerResponse::Done) => {}
                Ok(_) | Err(PeerError::Failed { .. }) => {
                    return Err(format!(
                        "server {server} runs a release without this feature: upgrade it"
                    ));
                }
                Err(_) => {
                    return Err(format!(
                        "server {server} is not responding, and every member must confirm support \
                         for this feature once: start that server, or remove it"
                    ));
                }
            }
        }
        let now = self.raft.view();
        match now.is_in_force() && now.others() == members {
            true => Ok(()),
            false => Err("a membership change is in progress".to_owned()),
        }
    }

    /// Until consensus stops. `revisions_kept`: what is older is compacted.
    pub(crate) async fn keep_kv(
        self: Arc<Self>,
        revisions_kept: Option<u64>,
    ) -> Result<(), Stopped> {
        let mut revisions = self.replica.kv_revisions();
        revisions
            .wait_for(|revision| *revision > 0)
            .await
            .map_err(|_| Stopped)?;
        // The term in which keep-alives could get through at the last look.
        let mut served = None;
        let (mut pause, mut looked_ms) = (LOOK, self.clock.monotonic_ms());
        loop {
            sleep(std::mem::replace(&mut pause, LOOK)).await;
            let now_ms = self.clock.monotonic_ms();
            let stood_still = now_ms - std::mem::replace(&mut looked_ms, now_ms) > PAUSE_MS;
            let term = match self.leadership() {
                Leadership::Mine { term } if self.has_space() && self.may_serve() => term,
                _ => {
                    served = None;
                    continue;
                }
            };
            if served.replace(term) != Some(term) || stood_still {
                self.replica.grant_leases_grace();
            }
            let overdue = self
                .replica
                .overdue_leases(now_ms, EXPIRED_AT_ONCE)
                .into_iter();
            let expiries = overdue.map(|(id, renewed_at)| Request::Expire { id, renewed_at });
            let chore = self
                .replica
                .inspect(|state| chore(state.kv()?, revisions_kept));
            if chore.is_some() {
                pause = SWEEP_LOOK;
            }
            for request in expiries.chain(chore) {
                self.propose_own(term, Action::Kv(Command::of_server(request)), None)
                    .await?;
            }
        }
    }
}

/// History is compacted when it is a tenth longer than is to be kept.
fn chore(store: &Store, revisions_kept: Option<u64>) -> Option<Request> {
    if store.needs_sweep() {
        return Some(Request::Sweep);
    }
    let kept = revisions_kept
        .filter(|_| !store.is_importing())?
        .cast_signed();
    let revision = store.revision() - kept;
    (revision > store.compacted() + kept / 10).then_some(Request::Compact { revision })
}
