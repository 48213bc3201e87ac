//! Whether all members can apply the writes that the first releases do not know.
//!
//! Each server asks the others, again and again: nothing of it is in the log, so an ensemble whose clients use none of
//! these writes can go back as before. What a server has said counts while it is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::Health;
use super::messages::{Message, NoFields};
use crate::peers::{PeerError, PeerRequest, PeerResponse};
use crate::raft::leadership::Leadership;
use crate::raft::timings::ANSWER_PATIENCE;
use crate::system::ticks::tick;

/// How often all members are asked. A member that was rolled back to an earlier release must be noticed before the operator
/// has rolled back the next one, because a write that neither can apply would stop a majority.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What is known of each server, this one included.
#[derive(Debug, Default)]
pub(crate) struct Knowing(Mutex<BTreeMap<u64, bool>>);

impl Knowing {
    /// The answer to another server's question.
    pub(crate) fn tell(&self) -> PeerResponse {
        let servers = self.0.lock().clone().into_iter().collect();
        PeerResponse::KnowExtendedWrites { servers }
    }

    fn note(&self, server: u64, answer: Result<PeerResponse, PeerError>) {
        let mut known = self.0.lock();
        match answer {
            Ok(PeerResponse::KnowExtendedWrites { servers }) => {
                for (other, knows) in servers {
                    // Of others it may have heard before they fell silent.
                    let said = known.entry(other).or_insert(knows);
                    if other == server {
                        *said = knows;
                    }
                }
            }
            Ok(_) | Err(PeerError::Failed { .. }) => drop(known.insert(server, false)),
            Err(_) => {}
        }
    }
}

impl Health {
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

    /// Has the replica offer these writes while all members do. It never ends.
    pub(crate) async fn follow_extended_writes(self: Arc<Self>, is_enabled: bool) {
        let own = self.server;
        let mut refusing = None;
        // The peers that have confirmed `Message::Advances` to this server.
        let advancing = Mutex::new(BTreeSet::new());
        loop {
            let (others, is_member) = {
                let now = self.raft.view();
                // A server that joins does not know yet who the others are.
                (now.others(), now.members().get_node(&own).is_some())
            };
            {
                let mut known = self.knowing.0.lock();
                known.retain(|server, _| others.contains(server));
                known.insert(own, is_enabled);
                advancing.lock().retain(|server| others.contains(server));
            }
            let said = |server: &u64| self.knowing.0.lock().get(server).copied();
            let conclude = || {
                let all_do = is_enabled
                    && is_member
                    && others.iter().all(|server| said(server) == Some(true));
                self.replica.extensions().set_writes(all_do);
                let all_advance = others.iter().all(|it| advancing.lock().contains(it));
                self.replica
                    .extensions()
                    .set_advances(all_do && all_advance);
            };
            conclude();
            if self.readiness.leadership() != Leadership::Unknown {
                let ask = async |server: &u64| {
                    let request = PeerRequest::KnowExtendedWrites;
                    let message = Message::Advances(NoFields {});
                    let (answer, advances) = tokio::join!(
                        self.peers.ask(*server, request, ANSWER_PATIENCE),
                        message.send(&self.peers, *server, ANSWER_PATIENCE)
                    );
                    self.knowing.note(*server, answer);
                    match advances {
                        Ok(true) => drop(advancing.lock().insert(*server)),
                        Ok(false) | Err(PeerError::Failed { .. }) => {
                            advancing.lock().remove(server);
                        }
                        Err(_) => {}
                    }
                    conclude();
                };
                join_all(others.iter().map(ask)).await;
            }
            let now = others
                .iter()
                .copied()
                .find(|server| said(server) == Some(false));
            if let Some(server) = now.filter(|_| is_enabled && now != refusing) {
                tracing::info!(
                    server,
                    "extended writes are disabled: a member runs an earlier release, or has \
                     quorate.extendedWrites=false"
                );
            }
            if refusing.is_some() && self.replica.extensions().has_writes() {
                tracing::info!("extended writes are enabled: all servers support them");
            }
            refusing = now;
            tokio::select! {
                () = tick(POLL_INTERVAL) => {}
                () = self.raft.new_leader() => {}
            }
        }
    }
}
