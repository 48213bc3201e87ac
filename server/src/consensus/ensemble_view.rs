//! What peer admission asks of a running server.

use quorate_protocol::Zxid;

use super::Consensus;
use crate::membership::bootstrap::contact::etcd_history;
use crate::membership::peer_admission::EnsembleView;
use crate::peers::wire::{History, Standing};
use crate::raft::leadership::Leadership;

impl EnsembleView for Consensus {
    fn standing(&self) -> Standing {
        if self.readiness.is_settled() {
            return Standing::Settled;
        }
        let log = self.raft.logs();
        // The first membership is entry 0, which is there before any vote.
        match (log.last(), log.knows_a_vote()) {
            (None, false) => Standing::New,
            (Some(0), false) => Standing::Founding,
            _ => Standing::Unsettled,
        }
    }

    fn incarnation_of(&self, server: u64) -> Option<u64> {
        // Until the log has its incarnation, the one that it has connected with counts: the server
        // may have voted already.
        self.replica
            .handshake_facts()
            .incarnation_of(server)
            .or_else(|| self.membership.roster.first_seen(server))
    }

    fn is_member(&self, server: u64) -> bool {
        self.membership.has(server)
    }

    fn voters(&self) -> Vec<u64> {
        self.raft.voter_ids().collect()
    }

    fn acknowledged_by(&self, server: u64) -> Option<u64> {
        self.raft.logs().acknowledged(server)
    }

    fn history(&self) -> History {
        self.membership.history()
    }

    fn has_znodes_before(&self, zxid: i64) -> bool {
        self.membership.has_znodes_up_to(Zxid(zxid))
    }

    fn etcd_origin(&self) -> Option<u64> {
        self.replica.inspect(etcd_history::cluster_of)
    }

    fn member_lines(&self) -> Option<Vec<String>> {
        Some(self.membership.intended_members().to_texts())
    }

    fn is_in_use(&self) -> bool {
        self.readiness.may_serve() || self.membership.usage.was_written()
    }

    fn on_rival(&self, server: u64) {
        self.membership.rivals.note(server);
    }

    fn is_current(&self, server: u64) -> bool {
        match self.leadership() {
            Leadership::Mine { .. } => true,
            Leadership::Other { leader, .. } => leader != server && self.readiness.is_settled(),
            Leadership::Unknown => false,
        }
    }

    fn lines(&self) -> Option<Vec<String>> {
        Some(self.membership.lines.borrow().to_texts())
    }

    fn is_draining(&self) -> bool {
        self.leadership.candidacy.is_draining()
    }

    fn is_full(&self) -> bool {
        !self.log.has_space()
    }

    fn note_incarnation(&self, server: u64, incarnation: u64) -> bool {
        // A server that has left may come back with other data.
        !self.is_member(server) || self.membership.roster.note(server, incarnation)
    }
}
