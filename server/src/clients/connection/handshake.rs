//! Handles a client's request to open or resume a session.

use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_protocol::handshake::ConnectRequest;
use quorate_protocol::{Password, SessionId};
use quorate_state::{Action, State};
use tokio::time::timeout;

use crate::clients::shared::Shared;
use crate::replica::outbox::{Disconnect, OpenSession};
use crate::serving::admission::Service;
use crate::serving::memory::CONNECTIONS_ALWAYS_ADMITTED;
use crate::serving::room::Writes;
use crate::system::log_limit::LogLimit;

/// The shortest time that a handshake waits for this replica to catch up with the leader, however short a tick is.
const CATCH_UP_TIMEOUT_MIN: Duration = Duration::from_secs(2);

static MEMORY_WARNINGS: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// How a client gets a session.
pub(super) enum Opening {
    /// Through the Raft log, because all servers must know the session.
    Proposed(Action),
    /// Locally on this server, and only until it has a quorum again.
    ReadOnly(OpenSession),
}

/// Opens or resumes the requested session, or rejects the client.
///
/// Waits briefly if this server is behind the last zxid that the client has seen. The server's
/// internal sessions are not throttled.
pub(super) async fn open(
    shared: &Shared,
    connect: &ConnectRequest,
    is_own: bool,
) -> Result<Opening, Disconnect> {
    let server = &shared.server;
    let may_serve = server.admission()? == Service::Full;
    if !may_serve && !accepts_read_only(connect) {
        return Err(Disconnect::NoQuorum);
    }
    let is_new = connect.session_id.is_none();
    let chance = || u32::from_le_bytes(shared.random_bytes());
    let now_ms = server.clock.monotonic_ms();
    if !is_own && !server.session_throttle.admits(is_new, now_ms, chance) {
        server.metrics.connections_rejected.fetch_add(1, Relaxed);
        return Err(Disconnect::Throttled);
    }
    if is_new
        && !is_own
        && server.replica.connection_count() > CONNECTIONS_ALWAYS_ADMITTED
        && !server.backstop.admits_session()
    {
        if let Some(left_out) = MEMORY_WARNINGS.next() {
            tracing::warn!(
                left_out,
                "rejected a new session, because this server has no memory for more clients beside the data's capacity: close \
                 clients or watches, add memory, or lower quorate.capacityBytes"
            );
        }
        server.metrics.connections_rejected.fetch_add(1, Relaxed);
        return Err(Disconnect::Throttled);
    }
    let patience = shared.settings.behind_patience;
    let replica = &server.replica;
    if !replica.wait_applied(connect.last_zxid_seen, patience).await {
        let has = replica.inspect(State::last_zxid);
        shared.behind_warning.tell(connect.last_zxid_seen, has);
        return Err(Disconnect::ServerBehind);
    }
    let timeout_ms = shared.settings.grant_timeout(connect.timeout_ms);
    if !may_serve {
        // A negative id cannot collide with replicated sessions, whose ids are positive.
        let id = i64::from_le_bytes(shared.random_bytes()) | i64::MIN;
        let id = SessionId::new(id).ok_or(Disconnect::SessionRefused)?;
        return Ok(Opening::ReadOnly(OpenSession { id, timeout_ms }));
    }
    if server.writes() == Writes::Refused {
        return Err(Disconnect::NoSpace);
    }
    Ok(Opening::Proposed(match connect.session_id {
        None => Action::OpenSession {
            timeout_ms,
            password: match shared.settings.zookeeper_passwords {
                true => Password::default(),
                false => Password::new(shared.random_bytes()),
            },
        },
        Some(session) => Action::AttachSession {
            session,
            password: connect.password.clone().unwrap_or_default().into(),
            // A resume never lowers the timeout: if the response is lost, the client still relies on the old one.
            timeout_ms: timeout_ms.max(current_timeout_ms(shared, session).await?.unwrap_or(0)),
        },
    }))
}

/// Returns the timeout of a session, or `None` if the session does not exist.
///
/// A replica that does not know the session may only be behind, so it catches up with the leader first.
async fn current_timeout_ms(
    shared: &Shared,
    session: SessionId,
) -> Result<Option<i32>, Disconnect> {
    let server = &shared.server;
    let timeout_of = |state: &State| Some(state.session(session)?.timeout_ms);
    if let Some(timeout_ms) = server.replica.inspect(timeout_of) {
        return Ok(Some(timeout_ms));
    }
    let limit = shared.settings.behind_patience.max(CATCH_UP_TIMEOUT_MIN);
    let caught_up = timeout(limit, server.catch_up()).await;
    caught_up.map_err(|_| Disconnect::ServerBehind)?;
    Ok(server.replica.inspect(timeout_of))
}

/// Returns true if the client accepts a read-only session from a server without a quorum. A
/// replicated session cannot be resumed there, because the server cannot tell whether it has
/// expired.
fn accepts_read_only(connect: &ConnectRequest) -> bool {
    connect.read_only == Some(true) && connect.session_id.is_none()
}
