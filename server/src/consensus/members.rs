//! [`Members`], whose released methods delegate to the owners of each question.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Zxid;
use tokio::sync::watch;

use crate::leadership::{Followers, LeadershipManager};
use crate::membership::Cluster;
use crate::membership::change::Requester;
use crate::membership::plan::{ReconfigError, ReconfigRequest};
use crate::membership::status::Listed;
use crate::peers::PeerResponse;
use crate::raft::candidacy::Abstention;
use crate::replica::outbox::OutOfService;

/// This server's view of the members, and its part in changing them.
pub struct Members {
    pub(super) membership: Arc<Cluster>,
    pub(super) leadership: Arc<LeadershipManager>,
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members").finish_non_exhaustive()
    }
}

impl Members {
    /// Makes the leader change the members, wherever it is. Returns the zxid of the new configuration.
    ///
    /// # Errors
    ///
    /// [`ReconfigError`]; never [`ReconfigError::NotLeader`].
    pub async fn request_change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> Result<Zxid, ReconfigError> {
        self.membership
            .request_change(request, requester, patience)
            .await
    }

    /// Serves a peer's [`Reconfig`](crate::peers::PeerRequest::Reconfig) request.
    pub async fn serve_change(
        self: &Arc<Self>,
        request: ReconfigRequest,
        requester: Requester,
        patience: Duration,
    ) -> PeerResponse {
        self.membership
            .serve_change(request, requester, patience)
            .await
    }

    /// Returns true if the servers in the `server.N` lines could form an ensemble without any current member. This server
    /// then serves no client until they are members, as one connect string could lead to two ensembles.
    pub fn others_could_be_an_ensemble(&self) -> bool {
        self.membership.others_could_be_an_ensemble()
    }

    /// Returns why this server does not serve clients, if it does not.
    pub fn out_of_service(&self) -> Option<OutOfService> {
        self.leadership.readiness.out_of_service()
    }

    /// Notifies of changes of [`Members::out_of_service`].
    pub fn service(&self) -> watch::Receiver<Option<OutOfService>> {
        self.leadership.readiness.service.subscribe()
    }

    /// Sets whether this server leaves elections to its peers, unless none of them can win.
    pub fn set_draining(&self, is_draining: bool) {
        self.leadership
            .candidacy
            .abstain(Abstention::Draining, is_draining);
    }

    /// Returns how long the disk has been busy with one write to the log.
    pub fn writing_for(&self) -> Option<Duration> {
        self.leadership.log.stats().writing_for
    }

    /// Returns the voters, if the newest membership in the log is committed and no change is in flight.
    pub fn voters(&self) -> Option<BTreeSet<u64>> {
        self.membership.voters()
    }

    /// Returns all members, as far as this server knows.
    pub fn listed(&self) -> Vec<Listed> {
        self.membership.listed()
    }

    /// Returns the number of voters.
    pub fn quorum_size(&self) -> usize {
        self.membership.quorum_size()
    }

    /// Returns this server's followers; `None` if it does not lead a majority.
    pub fn followers(&self) -> Option<Followers> {
        self.leadership.followers()
    }

    /// Makes another server the leader if this one leads, before it stops. Returns true if it no longer leads.
    pub async fn transfer_leadership_to_stop(&self, timeout: Duration) -> bool {
        self.leadership.transfer_leadership_to_stop(timeout).await
    }
}
