//! Functions for a process that embeds a server. Clients cannot use them, tests mostly do.

use std::sync::Arc;

use quorate_protocol::{SessionId, Zxid};
use quorate_state::Action;

use super::Consensus;
use crate::raft::forwarding::{self, Rejections};
use crate::raft::leadership::Leadership;
use crate::raft::{Stopped, read_index};

impl Consensus {
    /// As the leader, ends a session as if it had timed out. Returns a zxid at which it has ended;
    /// `None` if this server does not lead, or cannot do it yet or any more. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`Stopped`].
    pub async fn expire_session(&self, session: SessionId) -> Result<Option<Zxid>, Stopped> {
        loop {
            let now @ Leadership::Mine { term } = self.raft.leadership() else {
                return Ok(None);
            };
            // A new leader may not have applied yet that the session was opened.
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

    /// Starts an election at once, unless there is a leader. The others may still refuse their
    /// votes.
    pub async fn stand_for_election(&self) {
        // A library that has ended needs no election.
        self.raft.trigger().elect(true).await.ok();
    }

    /// Resolves when this server awaits no vote, or the Raft library has ended. Cancel safe.
    pub async fn voting(&self) {
        let mut changes = self.raft.changes();
        while self.membership.awaits_vote() && changes.next().await {}
    }

    /// Calls `on_change` with the term in which this server leads, or `None` if it does not: now,
    /// and after every change. Resolves when the Raft library has ended. Cancel safe.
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
