//! One Kerberos login on one connection.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_kerberos::{Credentials, Initiator};

use super::DialError;
use super::login::Exchange;
use crate::connect_string::Host;
use crate::sasl::{LoginFault, Next};

pub(super) struct KerberosExchange {
    credentials: Arc<Credentials>,
    initiator: Initiator,
    first_token: Vec<u8>,
}

/// The real time even in a simulation, because the KDC and the server compare it with theirs.
fn now_us() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros().try_into().unwrap_or(i64::MAX))
}

impl KerberosExchange {
    /// Cancel safe: a ticket that arrives later is kept for the next attempt.
    pub(super) async fn start(
        credentials: Arc<Credentials>,
        host: &Host,
    ) -> Result<Self, DialError> {
        let (shared, name) = (Arc::clone(&credentials), host.name().to_owned());
        let obtained = tokio::task::spawn_blocking(move || shared.ticket_for(&name, now_us()));
        let obtained = match obtained.await {
            Ok(obtained) => obtained,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and is about to drop this task.
            Err(_) => std::future::pending().await,
        };
        let ticket = obtained.map_err(|source| DialError::Kerberos {
            host: host.clone(),
            source: Box::new(source),
        })?;
        let (initiator, first_token) = Initiator::start(&ticket, now_us());
        Ok(Self {
            credentials,
            initiator,
            first_token,
        })
    }
}

impl Exchange for KerberosExchange {
    fn begin(&self) -> Vec<u8> {
        self.first_token.clone()
    }

    fn next(&mut self, token: Option<&[u8]>) -> Result<Next, LoginFault> {
        match token {
            _ if self.initiator.is_complete() => Ok(Next::Done),
            Some(token) => (self.initiator.respond(token).map(Next::Send))
                .map_err(|_| LoginFault::KerberosUnproved),
            None => Err(self.refused()),
        }
    }

    fn refused(&self) -> LoginFault {
        // The tickets may predate a key rotation, and the next server can be tried with a new one.
        self.credentials.forget();
        LoginFault::KerberosRejected
    }
}
