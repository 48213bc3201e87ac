//! What a client's error means for the process: an exit code, and a line that says what to do.

use std::sync::Arc;

use quorate_client::{ConnectError, DialError, Error, Host, LoginFault, Outcome, Reason, TlsFault};

use super::output::escaped;
use crate::shared::client_certificate;
use crate::{Exit, Failure};

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match &error {
            Error::Refused { reason, .. } => match reason {
                Reason::NoNode => Exit::NotFound,
                Reason::NodeExists | Reason::BadVersion | Reason::NotEmpty => Exit::Conflict,
                Reason::NoAuth => Exit::Denied,
                Reason::InvalidAcl | Reason::BadArguments | Reason::NoChildrenForEphemerals => {
                    Exit::Usage
                }
                Reason::NotReadOnly | Reason::Throttled => Exit::Unavailable,
                _ => Exit::Other,
            },
            Error::InvalidPath { .. } | Error::InvalidArgument { .. } | Error::TooLarge { .. } => {
                Exit::Usage
            }
            Error::Disconnected { .. } | Error::TimedOut { .. } | Error::SessionExpired { .. } => {
                Exit::Unavailable
            }
            Error::AuthFailed { .. } | Error::NotLetIn { .. } => Exit::Denied,
            _ => Exit::Other,
        };
        let mut message = escaped(&words(&error)).into_owned();
        if error.is(Reason::Unimplemented) && message.contains("ACL") {
            message.push_str(
                ": ACL entries with the `inherit` scheme require Quorate servers that are all \
                upgraded and do not set quorate.extendedWrites=false",
            );
        }
        if error.outcome() == Outcome::Unknown {
            message.push_str(
                ": the outcome is unknown: check whether it was applied before you retry",
            );
        }
        Self::new(exit, message)
    }
}

fn words(error: &Error) -> String {
    let target = error.target();
    if let Error::NotLetIn { fault, .. } = error {
        return format!("{target}: {}", of_login(*fault));
    }
    if let Error::SessionExpired { sent, .. } = error {
        let advice = match sent {
            true => "the request may have been applied: check before you retry",
            false => "the request was not applied: retry it",
        };
        return format!("{target}: the session has expired; {advice}");
    }
    match error.reason() {
        Some(Reason::NoNode) if target.operation() == "create" => {
            format!(
                "{target}: its parent does not exist: create it first, or add --parents to 'quorate create'"
            )
        }
        Some(Reason::BadArguments) if target.operation() == "create" => format!(
            "{error}: the path may be reserved, or its parent may have run out of sequence numbers and must be deleted and \
             created again; see the server's log"
        ),
        Some(Reason::NoAuth) => {
            format!(
                "{target}: not permitted by its ACL: authenticate with --auth as a user that it names ('whoami' in 'quorate shell' shows yours), or see 'quorate acl'"
            )
        }
        Some(Reason::QuotaExceeded) => {
            format!(
                "{target}: a quota, a limit or the ensemble's capacity would be exceeded: see 'quorate quota get', 'quorate limits' and 'quorate health'"
            )
        }
        Some(Reason::Throttled) => format!(
            "{target}: the server is limiting the request rate: retry later, or see 'quorate limits'"
        ),
        Some(Reason::NotEmpty) => {
            format!(
                "{target}: it has children: delete them first, or add --recursive to 'quorate rm'"
            )
        }
        _ => error.to_string(),
    }
}

/// Why no server lets the command in.
fn of_login(fault: LoginFault) -> String {
    match fault {
        LoginFault::Required => {
            "the server requires authentication: log in with --auth sasl:user:password or --auth @FILE, or use a \
             scheme from its enforce.auth.schemes; if it has ssl.clientIdentity=uri, a certificate needs exactly one URI name"
                .to_owned()
        }
        LoginFault::NoUsers => format!("{fault}; remove the SASL login from --auth"),
        _ => format!("{fault}: check --auth"),
    }
}

pub(super) fn of_connecting(server: &str, error: &ConnectError) -> Failure {
    match error {
        ConnectError::NoServer { failures, .. }
            if failures.iter().any(|(_, error)| error.is_refusal()) =>
        {
            of_refusals(failures)
        }
        ConnectError::NoServer { .. } => {
            failure!(Unavailable: "{error}: check that a server is running at {server}, or choose another with --server")
        }
        ConnectError::AuthFailed => {
            failure!(Denied: "the servers rejected the --auth credentials, which must begin with a scheme, as in \
                digest:user:password")
        }
        ConnectError::NotLetIn(fault) => Failure::new(Exit::Denied, of_login(*fault)),
        _ if server.starts_with('/') => {
            failure!(Usage: "-s and --server take a connect string, but {} is a path: for zkCli's create -s, use \
                --sequential", escaped(server))
        }
        error => Failure::new(Exit::Usage, error),
    }
}

/// Describes the error in terms of the CLI's flags, if the server has rejected the client certificate or its absence.
pub(super) fn of_client_certificate(error: &DialError) -> Option<&'static str> {
    let DialError::Tls { fault, .. } = error else {
        return None;
    };
    match fault {
        TlsFault::ClientCertificateRefused { .. } => Some(client_certificate::rejection(true)),
        TlsFault::ClientCertificateRequired => Some(client_certificate::rejection(false)),
        _ => None,
    }
}

/// Servers are there, and TLS is not agreed on.
fn of_refusals(failures: &[(Host, Arc<DialError>)]) -> Failure {
    let is_ours = |error: &DialError| of_client_certificate(error).is_some();
    let exit = match failures.iter().any(|(_, error)| is_ours(error)) {
        true => Exit::Denied,
        false => Exit::Unavailable,
    };
    let errors: Vec<String> = failures
        .iter()
        .map(|(host, error)| match of_client_certificate(error) {
            Some(rejection) => format!("{host}: {rejection}"),
            None => error.to_string(),
        })
        .collect();
    Failure::new(exit, errors.join("; "))
}
