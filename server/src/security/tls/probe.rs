//! Asks the server on this machine something over TLS, as a client with certificates would: for health checks.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use quorate_certificates::{Hosts, Purpose, Trust, take};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{self, ClientConnection, StreamOwned};

use super::slot::Slot;
use super::store::Files;
use super::{Role, TlsError, connector, not_safe, now, provider};
use crate::config::TlsPortSettings;

/// Far more than a four-letter word has to say.
const ANSWER_BYTES_MAX: u64 = 1 << 16;

/// Sends `question` to the local server at `address`, which has the settings `server`, with the files of `client`. Returns
/// what the server sends before it closes the connection.
pub fn ask(
    server: &TlsPortSettings,
    client: &TlsPortSettings,
    address: SocketAddr,
    question: &str,
    patience: Duration,
) -> io::Result<String> {
    let config = config(server, client).map_err(io::Error::other)?;
    let tcp = TcpStream::connect_timeout(&address, patience)?;
    tcp.set_read_timeout(Some(patience))?;
    tcp.set_write_timeout(Some(patience))?;
    let name = ServerName::from(address.ip());
    let tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(tls, tcp);
    let mut answer = String::new();
    let asked = stream
        .write_all(question.as_bytes())
        .and_then(|()| stream.flush())
        .and_then(|()| stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer));
    match asked {
        Ok(_) => Ok(answer),
        // Java's clients do not mind a connection that ends without a word of TLS either.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !answer.is_empty() => {
            Ok(answer)
        }
        Err(error) => Err(explain(error)),
    }
}

fn config(
    server: &TlsPortSettings,
    client: &TlsPortSettings,
) -> Result<rustls::ClientConfig, TlsError> {
    let shown_by = |settings: &TlsPortSettings, purpose| {
        let shown = Files::read(&settings.key_store, Role::KeyStore)
            .and_then(|files| files.shown(&settings.key_store, purpose, now()));
        shown.map_err(|fault| Slot::Key.error(settings, fault))
    };
    let own = shown_by(server, Purpose::Server)?.identity.cert;
    let shown = shown_by(client, Purpose::Client)?.identity;
    let mut trusted = match &client.trust_store {
        Some(store) => Files::read(store, Role::TrustStore)
            .and_then(|files| files.trusted())
            .map_err(|fault| Slot::Trust.error(client, fault))?,
        None => Vec::new(),
    };
    trusted.extend(own.first().cloned());
    let trust = Arc::new(Trust::new(trusted, not_safe(client)));
    let provider = Arc::new(provider(client)?);
    let shown = Arc::new(SingleCertAndKey::from(shown));
    connector(client, Hosts::new(trust, false), &shown, &provider)
}

fn explain(error: io::Error) -> io::Error {
    let inner = error.get_ref();
    let Some(inner) = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        return error;
    };
    match (take(inner), inner) {
        (Some(refusal), _) => io::Error::other(refusal),
        (None, rustls::Error::AlertReceived(alert)) => io::Error::other(format!(
            "the server rejected the presented certificate ({alert:?}): see the server's log for the reason"
        )),
        _ => error,
    }
}
