//! Errors of connecting to a server.
//!
//! Each message states what was observed and, where possible, the remedy. Messages contain no secrets: they may show
//! bytes received from the peer, but never bytes that the client sent.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_protocol::jute;

use crate::connect_string::Host;
use crate::sasl::LoginFault;

/// The maximum number of bytes shown from an unrecognized response.
const SHOWN_BYTES_MAX: usize = 40;

/// Why an attempt to connect to a server failed.
///
/// If a host name resolves to several addresses, the error is from the attempt that got furthest.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The host name could not be resolved.
    #[error("{host}: cannot resolve the host name: {source}")]
    Resolve {
        /// The host that could not be resolved.
        host: Host,
        /// The resolver's error.
        source: io::Error,
    },
    /// The connection could not be opened: nothing is listening, or the host is unreachable.
    #[error("{address}: cannot connect: {source}")]
    Connect {
        /// The server's address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The TLS handshake failed.
    #[error("{}: TLS failed: {fault}", At(.host, .address))]
    Tls {
        /// The host of the connect string.
        host: Host,
        /// The server's address.
        address: SocketAddr,
        /// The cause.
        fault: TlsFault,
    },
    /// The peer is not a ZooKeeper-protocol server.
    #[error("{address}: {what}")]
    NotZooKeeper {
        /// The server's address.
        address: SocketAddr,
        /// What the peer appears to be.
        what: Stranger,
    },
    /// The server closed the connection before completing its response.
    #[error(
        "{address}: the server closed the connection {}; it may have no quorum, have too many \
         connections (maxClientCnxns), be behind the last zxid this client saw, or expect TLS on \
         this port",
        Before(*.bytes)
    )]
    Closed {
        /// The server's address.
        address: SocketAddr,
        /// The number of response bytes received.
        bytes: usize,
    },
    /// The connection failed before the response arrived.
    #[error("{address}: connection failed: {source}")]
    Broken {
        /// The server's address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The attempt timed out.
    #[error(
        "{host}: timed out after {patience:?} during {step}: the server is unreachable, \
         overloaded, or not a ZooKeeper server"
    )]
    Late {
        /// The host of the connect string.
        host: Host,
        /// The step that was in progress.
        step: Step,
        /// The timeout for the whole attempt.
        patience: Duration,
    },
    /// The server responded but did not create or resume the session.
    #[error("{address}: {what}")]
    NoSession {
        /// The server's address.
        address: SocketAddr,
        /// A description of the server's response.
        what: &'static str,
    },
    /// The server closed the connection during the SASL login.
    #[error(
        "{address}: the server closed the connection during SASL login: it is shutting down, or \
         it is an older version that rejects a wrong password this way"
    )]
    LoginCut {
        /// The server's address.
        address: SocketAddr,
    },
    /// The server granted a session but rejected the client's login.
    #[error("{address}: {fault}")]
    NotLetIn {
        /// The server's address.
        address: SocketAddr,
        /// Why the login failed.
        fault: LoginFault,
    },
    /// The server rejected `isro`, so the client cannot tell whether it is read-only.
    #[error(
        "{address}: the server does not allow isro: add it to 4lw.commands.whitelist for clients \
         that accept read-only servers"
    )]
    ProbeRefused {
        /// The server's address.
        address: SocketAddr,
    },
    /// The connect request could not be encoded because its session password is too long.
    #[error("cannot encode the connect request: {0}")]
    Request(#[source] jute::Error),
    /// No Kerberos ticket could be obtained for the server.
    #[cfg(feature = "kerberos")]
    #[error("{host}: cannot obtain a Kerberos ticket: {source}")]
    #[non_exhaustive]
    Kerberos {
        /// The host of the connect string.
        host: Host,
        /// The cause.
        source: Box<quorate_kerberos::TicketError>,
    },
}

impl DialError {
    /// Returns true if the error persists until an operator changes a certificate or setting on the client or server.
    ///
    /// Errors that can occur during a rolling certificate renewal or before clocks are synchronized do not count: a
    /// server that rejects this client may come to trust its CA, and a certificate that is not valid yet will become
    /// valid.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Tls { fault, .. } => matches!(
                fault,
                TlsFault::NotTls
                    | TlsFault::UnknownIssuer
                    | TlsFault::NotBelieved { .. }
                    | TlsFault::WrongName { .. }
                    | TlsFault::Expired { .. }
                    | TlsFault::BadServerName { .. }
                    | TlsFault::ClientCertificateRequired
            ),
            Self::NotZooKeeper { what, .. } => *what == Stranger::Tls,
            #[cfg(feature = "kerberos")]
            Self::Kerberos { source, .. } => !source.is_transient(),
            _ => false,
        }
    }

    /// Returns true for a TLS failure that retrying cannot fix: a certificate or setting must
    /// change first.
    pub fn is_refusal(&self) -> bool {
        let Self::Tls { fault, .. } = self else {
            return false;
        };
        // These faults may be transient.
        !matches!(
            fault,
            TlsFault::Closed | TlsFault::Alert { .. } | TlsFault::Failed { .. }
        )
    }
}

/// Displays a host and its address, or only the address if they are the same.
struct At<'a>(&'a Host, &'a SocketAddr);

impl fmt::Display for At<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, address) = (self.0.to_string(), self.1.to_string());
        if host == address {
            f.write_str(&address)
        } else {
            write!(f, "{host} at {address}")
        }
    }
}

/// Displays how much of the response had arrived when the connection closed.
struct Before(usize);

impl fmt::Display for Before {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("before responding"),
            bytes => write!(f, "after {bytes} bytes of its response"),
        }
    }
}

/// A step of a connection attempt. The variants are in execution order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Step {
    /// Resolving the host name.
    Resolve,
    /// Opening the connection.
    Connect,
    /// Performing the TLS handshake.
    Tls,
    /// Waiting for the server's connect response.
    Answer,
    /// Logging in with SASL.
    Login,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Resolve => "name resolution",
            Self::Connect => "connection setup",
            Self::Tls => "the TLS handshake",
            Self::Answer => "the session handshake",
            Self::Login => "SASL login",
        })
    }
}

/// What was found at an address instead of a ZooKeeper-protocol server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stranger {
    /// The response starts with `HTTP`.
    #[error(
        "this is an HTTP server, not a ZooKeeper client port: check that it is not the admin port"
    )]
    Http,
    /// The response starts with `SSH-`.
    #[error("this is an SSH server, not a ZooKeeper client port: check the port")]
    Ssh,
    /// The response is a TLS record, but TLS is not enabled in the client.
    #[error(
        "the server speaks TLS: enable it in this client, or use the plain client port \
         (clientPort, not secureClientPort)"
    )]
    Tls,
    /// The response is some other text.
    #[error("expected a ZooKeeper response but received text: \"{beginning}\"")]
    Text {
        /// The first characters of the response, escaped.
        beginning: String,
    },
    /// The response is unrecognized binary data.
    #[error("expected a ZooKeeper response but received the bytes {beginning}")]
    Bytes {
        /// The first bytes in hexadecimal.
        beginning: String,
    },
    /// The first frame is not a valid `ConnectResponse`.
    #[error("the first frame is not a valid ZooKeeper connect response: {source}")]
    OtherFrame {
        /// The decoding error.
        source: jute::Error,
    },
}

impl Stranger {
    /// Classifies a peer by the first bytes of its response. Four bytes are enough for the known protocols.
    pub(super) fn of(bytes: &[u8]) -> Self {
        let shown = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
        match bytes {
            [b'H', b'T', b'T', b'P', ..] => Self::Http,
            [b'S', b'S', b'H', b'-', ..] => Self::Ssh,
            // An alert or a handshake, of any version since SSL 3 (RFC 8446, section 5.1).
            [0x15 | 0x16, 0x03, ..] => Self::Tls,
            _ if shown
                .iter()
                .all(|byte| matches!(byte, b' '..=b'~' | b'\r' | b'\n' | b'\t')) =>
            {
                Self::Text {
                    beginning: shown.escape_ascii().to_string(),
                }
            }
            _ => Self::Bytes {
                beginning: shown
                    .iter()
                    .map(|byte| format!("{byte:02x}"))
                    .collect::<Vec<_>>()
                    .join(" "),
            },
        }
    }
}

/// Why the TLS handshake failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFault {
    /// The server's response is not TLS.
    #[error(
        "the server does not speak TLS on this port: connect to its secureClientPort, or disable \
         TLS"
    )]
    NotTls,
    /// The server closed the connection during the handshake without sending an alert.
    #[error(
        "the server closed the connection in the handshake: the port may not use TLS, or the \
         server may have no TLS version or cipher suite in common with this client"
    )]
    Closed,
    /// The server's certificate is not signed by a trusted CA.
    #[error(
        "the server's certificate is not signed by a trusted CA: add the issuing CA to the \
         trusted certificates"
    )]
    UnknownIssuer,
    /// The server presented a CA certificate as its own. Never returned: such certificates are
    /// accepted, as they are in Java.
    #[error(
        "the server presented a CA certificate (CA:TRUE) as its own: issue a server certificate \
         without CA:TRUE"
    )]
    AuthorityAsServer,
    /// The server's certificate chain failed validation for another reason.
    #[error("{reason}")]
    NotBelieved {
        /// A message that names the certificate, the problem and the remedy.
        reason: String,
    },
    /// The server's certificate does not match the expected host name.
    #[error(
        "the server's certificate is not valid for the name {name:?}{}: connect by one of its \
         names, or set the server name to expect",
        Presented(.presented)
    )]
    WrongName {
        /// The expected host name.
        name: String,
        /// The names in the certificate, if known.
        presented: Vec<String>,
    },
    /// The server's certificate has expired.
    #[error(
        "the server's certificate{} has expired: renew it, or check the clock of this machine",
        Ago(*.ago)
    )]
    Expired {
        /// How long ago the certificate expired, if known.
        ago: Option<Duration>,
    },
    /// The server's certificate is not valid yet.
    #[error("the server's certificate is not valid yet: check the clocks of both machines")]
    NotYetValid,
    /// The host name is not a valid TLS server name.
    #[error("{name:?} is not a valid TLS server name: set the expected server name explicitly")]
    BadServerName {
        /// The name of the host.
        name: String,
    },
    /// The server requires a client certificate, and none is configured.
    #[error(
        "the server requires a client certificate (ssl.clientAuth=need): configure a client \
         certificate and key"
    )]
    ClientCertificateRequired,
    /// The server rejected the client certificate.
    #[error(
        "the server rejected the client certificate ({alert}): check that it has not expired and \
         that the server trusts its CA; the server's log has the reason"
    )]
    ClientCertificateRefused {
        /// The name of the TLS alert that the server sent.
        alert: String,
    },
    /// The server aborted the handshake with another alert.
    #[error("the server ended TLS with the alert {alert}")]
    Alert {
        /// The name of the TLS alert that the server sent.
        alert: String,
    },
    /// Any other TLS or I/O failure.
    #[error("{source}")]
    Failed {
        /// The TLS library's or the operating system's error.
        source: io::Error,
    },
}

/// The names in a certificate, if any are known.
struct Presented<'a>(&'a [String]);

impl fmt::Display for Presented<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => Ok(()),
            names => write!(f, " but for {}", names.join(", ")),
        }
    }
}

struct Ago(Option<Duration>);

impl fmt::Display for Ago {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => Ok(()),
            Some(ago) => write!(f, " (valid until {} s ago)", ago.as_secs()),
        }
    }
}

/// Returns true if the error means that the peer closed or reset the connection.
pub(crate) fn is_end(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_protocol_is_identified_by_its_first_bytes() {
        assert_eq!(Stranger::of(b"HTTP/1.1 400 Bad"), Stranger::Http);
        assert_eq!(Stranger::of(b"HTTP"), Stranger::Http);
        assert_eq!(Stranger::of(b"SSH-2.0-OpenSSH"), Stranger::Ssh);
        assert_eq!(Stranger::of(&[0x15, 3, 3, 0, 2, 2, 70]), Stranger::Tls);
        assert_eq!(
            Stranger::of(b"220 mail\r\n"),
            Stranger::Text {
                beginning: "220 mail\\r\\n".to_owned()
            }
        );
        assert_eq!(
            Stranger::of(&[0xff, 0x00, 0x15]),
            Stranger::Bytes {
                beginning: "ff 00 15".to_owned()
            }
        );
    }

    #[test]
    fn a_long_foreign_response_is_truncated_in_the_message() {
        assert!(Stranger::of(&[b'x'; 5000]).to_string().len() < 200);
        assert!(Stranger::of(&[0xff; 5000]).to_string().len() < 200);
    }
}
