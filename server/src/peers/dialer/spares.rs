//! Idle connections that are kept open for the next election, at most one for each lane.
//!
//! A new leader and its followers then need no handshake, so a failover neither waits for one nor depends on a name server,
//! a firewall that admits new connections, a free file descriptor or a certificate that is still valid.
//!
//! A connection for forwarded writes serves the term of its handshake or any later one, which its frames then name. An earlier
//! release ignores that name, and refuses the writes because it no longer leads the handshake's term. It could still come to
//! lead a later term, so a connection never serves a term before that of its handshake.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::connection::Connection;
use crate::peers::traffic::PeerTraffic;
use crate::peers::wire::{Kind, Lane};
use crate::system::tasks;

/// The spare connections to one peer, each with the term in its handshake.
#[derive(Debug, Default)]
pub(super) struct Spares(Mutex<BTreeMap<Lane, (u64, Spare)>>);

#[derive(Debug)]
enum Spare {
    Dialling(AbortOnDropHandle<Option<Connection>>),
    Open(Box<Connection>),
}

impl Spare {
    /// Returns `None` if the connection has failed, or leads to an earlier process of the peer.
    fn if_usable(self, peer: &PeerTraffic) -> Option<Self> {
        let mut connection = match self {
            Self::Dialling(mut task) => match (&mut task).now_or_never() {
                Some(dialled) => Box::new(dialled.ok()??),
                None => return Some(Self::Dialling(task)),
            },
            Self::Open(connection) => connection,
        };
        // The peer sends nothing on an idle connection, except its end and the rejections of an earlier stream.
        let is_open = loop {
            match connection.reader.next().now_or_never() {
                Some(Ok(Some(frame))) if frame.kind == Kind::ForwardEnded => {}
                received => break received.is_none(),
            }
        };
        (is_open && connection.host == peer.identity()).then_some(Self::Open(connection))
    }
}

impl Spares {
    /// Runs `dial` in the background, unless the lane has a spare connection for this term.
    pub(super) fn prepare(
        &self,
        (lane, term): (Lane, u64),
        peer: &PeerTraffic,
        dial: impl Future<Output = Option<Connection>> + Send + 'static,
    ) {
        let mut spares = self.0.lock();
        let kept = spares.remove(&lane).filter(|(of, _)| *of <= term);
        let kept = kept.and_then(|(of, spare)| Some((of, spare.if_usable(peer)?)));
        let start = || {
            (
                term,
                Spare::Dialling(AbortOnDropHandle::new(tasks::spawn(dial))),
            )
        };
        spares.insert(lane, kept.unwrap_or_else(start));
    }

    /// Replaces the spare connection of a lane. The term is 0 for a lane that has none.
    pub(super) fn replace(&self, (lane, term): (Lane, u64), connection: Connection) {
        let spare = Spare::Open(Box::new(connection));
        self.0.lock().insert(lane, (term, spare));
    }

    /// Returns the spare connection of a lane, once it is open.
    pub(super) async fn take(
        &self,
        lane: Lane,
        term: u64,
        peer: &PeerTraffic,
    ) -> Option<Connection> {
        let spare = self.0.lock().remove(&lane);
        let (_, spare) = spare.filter(|(of, _)| *of <= term)?;
        match spare.if_usable(peer)? {
            Spare::Dialling(task) => task.await.ok()?,
            Spare::Open(connection) => Some(*connection),
        }
    }
}
