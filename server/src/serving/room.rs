//! What a full disk means for clients: the one judgement that all others ask for.
//!
//! A server whose log has no room takes part for as long as what it has prepared lasts, and sends its
//! clients to others meanwhile, if those are a majority that can write. Where they are none the
//! clients stay: they can read, and are told at once that a write is refused. Clients do not go in
//! circles, as servers tell each other that they are full.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::serving::node::Node;

/// How often to look whether the others can still serve.
const OTHERS_INTERVAL: Duration = Duration::from_secs(2);

/// What becomes of a client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    Taken,
    /// The disk is full, and clients are on their way to others. Until they are gone their writes are
    /// taken: the others have room for them.
    Elsewhere,
    /// The disk is full, and nobody else could take them.
    Refused,
}

/// Whether others can write while this server cannot; `None` while it can, or does not know yet.
#[derive(Debug, Default)]
pub struct Others(watch::Sender<Option<bool>>);

impl Others {
    /// Notifies of changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<bool>> {
        self.0.subscribe()
    }
}

impl Node {
    /// What becomes of a client's write, as far as the disk decides that.
    pub fn writes(&self) -> Writes {
        let others = *self.others.0.borrow();
        match others {
            _ if self.log.has_space() => Writes::Taken,
            Some(true) => Writes::Elsewhere,
            // The answer takes milliseconds, and there is a reserve for longer than that.
            None if self.membership.quorum_size() > 1 => Writes::Taken,
            _ => Writes::Refused,
        }
    }
}

/// Finds out whether others can serve whenever the disk is full, until `stop`.
pub(crate) async fn watch(server: Arc<Node>, stop: CancellationToken) {
    let mut space = server.log.space();
    loop {
        let has_space = *space.borrow_and_update();
        let others = match has_space {
            true => None,
            false => tokio::select! {
                can_write = server.health.others_can_write() => Some(can_write),
                () = stop.cancelled() => return,
            },
        };
        let before = server.others.0.send_replace(others);
        match others {
            _ if others == before => {}
            None => tracing::info!("the log disk has free space again: serving clients"),
            Some(true) => tracing::error!(
                "the log disk is full: sending clients to other servers until space is available; free some space"
            ),
            Some(false) => tracing::error!(
                "the log disk is full and no other server can take over the clients: rejecting writes until \
                 space is available; free some space"
            ),
        }
        tokio::select! {
            changed = space.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(OTHERS_INTERVAL), if others.is_some() => {}
            () = stop.cancelled() => return,
        }
    }
}
