//! The questions about features that release 0.3.0 and earlier ones ask and answer, because their status has no versions,
//! and the confirmation that release 0.4.0 and earlier ones keep in the etcd store.

use quorate_state::kv::Note;
use quorate_state::{State, version};

use super::table::{Record, Unconfirmed, Versions};
use crate::health::Health;
use crate::health::exchange::INTERVAL;
use crate::health::messages::{Message, NoFields};
use crate::peers::{PeerError, PeerRequest, PeerResponse};

/// Returns `None` for silence. A server that does not know the question has answered it with no.
fn confirms(response: Result<bool, PeerError>) -> Option<bool> {
    match response {
        Err(PeerError::Failed { .. }) => Some(false),
        response => response.ok(),
    }
}

/// Asks `server` for its versions. Returns `None` unless it answers all questions.
pub(super) async fn ask(health: &Health, server: u64) -> Option<Versions> {
    let request = |request| health.peers.ask(server, request, INTERVAL);
    let send = async |message: Message| message.send(&health.peers, server, INTERVAL).await;
    let (kv, extended, kv_extended, advances) = tokio::join!(
        request(PeerRequest::KnowsKv),
        request(PeerRequest::KnowExtendedWrites),
        send(Message::ExtendedKvRequests(NoFields {})),
        send(Message::Advances(NoFields {})),
    );
    let extended = match extended {
        Ok(PeerResponse::KnowExtendedWrites { servers }) => {
            // This lets an upgrade keep extended writes while a member is down.
            let heard = servers.iter().map(|&(server, confirms)| {
                let versions = Versions::BASE
                    .with(version::KV, confirms)
                    .with(version::EXTENDED, confirms);
                (
                    server,
                    Record {
                        versions,
                        answered_ms: 0,
                    },
                )
            });
            health.features.table.lock().on_hearsay(heard.collect());
            servers.iter().find(|(it, _)| *it == server)?.1
        }
        response => confirms(response.map(|_| false))?,
    };
    let versions = Versions::BASE
        .with(
            version::KV,
            confirms(kv.map(|it| it == PeerResponse::Done))?,
        )
        .with(version::EXTENDED, extended)
        .with(version::KV_EXTENDED, confirms(kv_extended)?)
        .with(version::ADVANCE, extended && confirms(advances)?);
    Some(versions)
}

/// Ignores a silent member if an earlier release has noted that all members support `version`. That release keeps no record of
/// the members that it adds later.
pub(super) fn overrule(
    health: &Health,
    version: u8,
    reason: Unconfirmed,
) -> Result<(), Unconfirmed> {
    let note = |state: &State| state.kv()?.note(Note::ExtendedRequests).map(drop);
    match (version, reason) {
        (version::KV_EXTENDED, Unconfirmed::Silent(_)) => {
            health.replica.inspect(note).ok_or(reason)
        }
        _ => Err(reason),
    }
}

/// Serves [`PeerRequest::KnowExtendedWrites`].
pub(crate) fn know_extended_writes(health: &Health) -> PeerResponse {
    let table = health.features.table.lock();
    let records = table
        .records
        .iter()
        .map(|(server, it)| (*server, it.versions));
    let all = records.chain([(health.server, table.own)]);
    let servers = all.map(|(server, it)| (server, it.contains(version::EXTENDED)));
    PeerResponse::KnowExtendedWrites {
        servers: servers.collect(),
    }
}
