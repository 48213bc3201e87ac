//! What a client's attempt to prove who it is leads to, besides its answer.

use std::sync::atomic::Ordering::Relaxed;

use quorate_protocol::Id;

use super::core::Attempt;
use crate::clients::shared::Shared;
use crate::replica::outbox::Outbox;
use crate::security::audit::{Outcome, Record};

/// Counts and records the attempt, and waits for as long as its answer is to be held back. `identities` are those that the client
/// has now.
pub(super) async fn settle(shared: &Shared, outbox: &Outbox, attempt: Attempt, identities: &[Id]) {
    let server = &shared.server;
    let address = outbox.peer().ip();
    let now_ms = server.clock.monotonic_ms();
    let Attempt {
        scheme,
        user,
        was_guess,
        has_failed,
        fault,
    } = attempt;
    if let Some(fault) = fault
        && let Some(left_out) = shared.login_refusals.next()
    {
        let peer = outbox.peer();
        tracing::info!(%peer, %fault, left_out, "SASL authentication failed");
    }
    if has_failed {
        server.metrics.on_auth_failed(scheme);
    }
    if has_failed && was_guess {
        server.failures.note(address, now_ms);
    }
    if has_failed || was_guess && identities.iter().any(Id::is_superuser) {
        server.audit.add(Record {
            session: outbox.lock().session().map(|session| session.id),
            identities: vec![Id::ip(address)],
            user,
            operation: "authenticate",
            scheme: Some(scheme),
            result: match has_failed {
                true => Outcome::Failure,
                false => Outcome::Success,
            },
            ..Record::default()
        });
    }
    let pause = server.failures.pause(address, now_ms);
    if was_guess && !pause.is_zero() {
        server.metrics.auth_delayed.fetch_add(1, Relaxed);
        tokio::time::sleep(pause).await;
    }
}
