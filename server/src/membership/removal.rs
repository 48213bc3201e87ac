//! Whether this server was removed from its ensemble for good, for a process that exits then.

use futures_util::future::join_all;

use super::Cluster;
use super::rules::is_majority;
use crate::membership::bootstrap::contact::formation::ask_status;
use crate::peers::wire::Standing;

impl Cluster {
    /// Returns true if a removal in this server's log concerns this data directory, and is complete.
    ///
    /// A joining server replays the removal of any earlier member with its ID.
    pub(crate) fn can_confirm_removal(&self) -> bool {
        !self.roster.is_joining() && !self.raft.view().has_vote(self.server)
    }

    /// Returns true if a majority of the voters is up to date and lacks this server, which has then missed its removal.
    ///
    /// One peer proves nothing, because it may lack the entry that added this server.
    pub(crate) async fn has_missed_removal(&self) -> bool {
        if self.roster.is_joining() {
            return false;
        }
        let voters = self.raft.view().voters();
        let denies = async |&server: &u64| {
            let status = ask_status(&self.peers, server, self.status_request()).await;
            status.is_ok_and(|it| {
                (it.server, it.cluster, it.standing) == (server, self.id, Standing::Settled)
                    && !it.member
            })
        };
        let peers = voters.iter().filter(|id| **id != self.server);
        let denials = join_all(peers.map(denies)).await;
        is_majority(denials.into_iter().filter(|it| *it).count(), voters.len())
    }
}
