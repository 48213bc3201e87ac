//! Functions for a process that embeds a server. They are not exposed to clients, and are mostly
//! used by tests.

use std::sync::Arc;

use quorate_protocol::{SessionId, Zxid};
use quorate_state::Action;

use super::Consensus;
use crate::raft::forwarding::{self, Rejections};
use crate::raft::leadership::Leadership;
use crate::raft::{Stopped, read_index};

impl Consensus {
    /// Expires a session as if it had timed out. Returns a zxid at which the session no longer
    /// exists, or `None` if this server is not the leader, is not ready yet, or loses leadership.
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub async fn expire_session(&self, session: SessionId) -> Result<Option<Zxid>, Stopped> {
        loop {
            let now @ Leadership::Mine { term } = self.raft.leadership() else {
                return Ok(None);
            };
            // A new leader may not have applied the entry that opened the session yet.
            let confirmed = read_index::confirm_leadership(&self.raft, &self.contact);
            let Some(index) = confirmed.await else {
                return Ok(None);
            };
            let applied = self.replica.reach(self.reads.leader.zxids.zxid(index));
            if !read_index::is_applied(&self.raft, now, applied).await {
                return Ok(None);
            }
            let (attached_at, applied) = self.replica.inspect(|state| {
                let attached_at = state.session(session).map(|session| session.attached_at);
                (attached_at, state.last_zxid())
            });
            let Some(attached_at) = attached_at else {
                return Ok(Some(applied));
            };
            let action = Action::ExpireSession {
                session,
                attached_at,
                next_sequence: None,
            };
            let command = self.author.own_command(action).ok_or(Stopped)?;
            let rejections = Arc::new(Rejections::default());
            let on_rejection = Arc::clone(&rejections) as _;
            forwarding::write(&self.raft, term, command, Some(on_rejection)).await?;
            tokio::select! {
                () = self.replica.until_changed(session, attached_at) => {}
                () = rejections.first() => return Ok(None),
            }
        }
    }

    /// Starts an election immediately, unless there is a leader. Peers may still refuse their
    /// votes.
    pub async fn stand_for_election(&self) {
        // The only error is that Raft has stopped, and then no election is needed.
        self.raft.trigger().elect(true).await.ok();
    }

    /// Resolves when this server is no longer waiting to become a voter, or Raft has stopped.
    /// Cancel safe.
    pub async fn voting(&self) {
        let mut changes = self.raft.changes();
        while self.membership.awaits_vote() && changes.next().await {}
    }

    /// Calls `on_change` immediately and after every leadership change, with the term in which this
    /// server leads, or `None` if it does not. Resolves when Raft has stopped. Cancel safe.
    pub async fn follow_leadership(&self, mut on_change: impl FnMut(Option<u64>)) {
        let mut known = self.raft.leadership();
        loop {
            on_change(match known {
                Leadership::Mine { term } => Some(term),
                Leadership::Other { .. } | Leadership::Unknown => None,
            });
            match self.raft.leadership_after(known).await {
                Some(now) => known = now,
                None => return,
            }
        }
    }
}
