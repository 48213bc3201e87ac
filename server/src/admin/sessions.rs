//! Sessions over HTTP: all of them, whatever server their clients are connected to, and the end of one.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::SessionId;
use quorate_state::Action;

use super::answers::Data;
use super::json::Json;
use super::visitor::Visitor;
use crate::serving::node::Node;
use crate::serving::submit::Submission;

/// How long a leader may take to have it committed.
const PATIENCE: Duration = Duration::from_secs(10);

/// The ids are texts, as numbers of that size are rounded by many who read JSON.
pub(super) fn list(server: &Node, _: &Visitor) -> Data {
    let mut connected = BTreeMap::new();
    let now_us = server.clock.monotonic_us();
    for outbox in server.replica.connections().values() {
        let inner = outbox.lock();
        if let Some(session) = inner.session() {
            let stats = inner.stats();
            let silent_ms = now_us.saturating_sub(stats.last_response_us) / 1000;
            let silent_ms = (stats.answered > 0).then_some(silent_ms);
            connected.insert(session.id, (outbox.peer(), stats.received, silent_ms));
        }
    }
    let mut sessions: Vec<_> = server.replica.inspect(|state| {
        let sessions = state.sessions();
        let sessions = sessions.map(|(id, session)| {
            let connection = session.connection();
            (
                id,
                session.timeout_ms,
                connection.server,
                state.ephemeral_count_of(id),
            )
        });
        sessions.collect()
    });
    sessions.sort_unstable();
    let sessions = sessions
        .into_iter()
        .map(|(id, timeout_ms, at, ephemerals)| {
            let here = connected.get(&id);
            let or_null = |value: Option<Json>| value.unwrap_or_else(Json::null);
            Json::object([
                ("session_id", id.to_string().into()),
                ("timeout_ms", timeout_ms.into()),
                ("ephemerals", ephemerals.into()),
                // The one it was connected to last.
                ("server_id", at.into()),
                (
                    "client",
                    or_null(here.map(|(peer, ..)| peer.to_string().into())),
                ),
                (
                    "requests",
                    or_null(here.map(|(_, received, _)| (*received).into())),
                ),
                (
                    "silent_ms",
                    or_null(here.and_then(|(.., silent_ms)| Some((*silent_ms)?.into()))),
                ),
            ])
        });
    vec![("sessions".to_owned(), Json::List(sessions.collect()))]
}

/// `0x100000000001f`, as everything else prints it.
pub(super) fn parse(text: &str) -> Option<SessionId> {
    let digits = text.strip_prefix("0x")?;
    let id = u64::from_str_radix(digits, 16).ok()?;
    SessionId::new(id.cast_signed())
}

/// Ends a session as if it had timed out, whichever server leads. Returns how many ephemeral znodes it had; `None`
/// if there is no such session.
pub(super) async fn end(
    server: &Node,
    session: SessionId,
    administrator: String,
) -> Result<Option<usize>, String> {
    let _attribution = server.locks().attribute_end(session, administrator.clone());
    let ended = tokio::time::timeout(PATIENCE, expire(server, session)).await;
    if let Ok(Some(ephemerals)) = ended {
        tracing::info!(%session, administrator, ephemerals, "end_session: an administrator has ended a session");
    }
    ended.map_err(|_| "timed out waiting for a quorum: the session may or may not be closed; check, and retry if needed".to_owned())
}

async fn expire(server: &Node, session: SessionId) -> Option<usize> {
    let mut had = None;
    loop {
        let found = server.replica.inspect(|state| {
            let attached_at = state.session(session)?.attached_at;
            Some((attached_at, state.ephemeral_count_of(session)))
        });
        let Some((attached_at, ephemerals)) = found else {
            return had;
        };
        had = Some(ephemerals);
        // It has no effect if the client has come back from another connection since.
        let action = Action::ExpireSession {
            session,
            attached_at,
            next_sequence: None,
        };
        let connection = server.consensus.run().administrators_connection();
        let sequence = session.get().cast_unsigned();
        let command = server.consensus.new_command(connection, sequence, action);
        let Ok(command) = command.encode(0) else {
            return had;
        };
        let submission = Submission::new(connection, sequence, command);
        submission.submit(server, || ()).await;
        server.replica.until_changed(session, attached_at).await;
    }
}
