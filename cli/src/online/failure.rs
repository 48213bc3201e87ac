//! What a client's error means for the process: an exit code, and a line that says what to do.

use std::sync::Arc;

use quorate_client::{ConnectError, DialError, Error, Host, LoginFault, Outcome, Reason, TlsFault};

use super::output::escaped;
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
            message.push_str(": inherit: takes servers of Quorate that are all upgraded, without quorate.extendedWrites=false");
        }
        if error.outcome() == Outcome::Unknown {
            message.push_str(": it may have been done or not: look before you repeat it");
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
            true => "it may have been done: look before you run it again",
            false => "it was not done: run it again",
        };
        return format!("{target}: the session has expired; {advice}");
    }
    match error.reason() {
        Some(Reason::NoNode) if target.operation() == "create" => {
            format!("{target}: its parent does not exist: add --parents to create it, too")
        }
        Some(Reason::NoAuth) => {
            format!(
                "{target}: not permitted by its ACL: say who asks by --auth, or see 'quorate acl'"
            )
        }
        Some(Reason::NotEmpty) => {
            format!("{target}: it has children: add --recursive to delete them, too")
        }
        _ => error.to_string(),
    }
}

/// Why no server lets the command in.
fn of_login(fault: LoginFault) -> String {
    match fault {
        LoginFault::Required => {
            "the server wants to know first who asks: log in by --auth sasl:user:password or --auth @FILE, or prove \
             what its enforce.auth.schemes names"
                .to_owned()
        }
        LoginFault::NoUsers => format!("{fault}; here that is to leave it out of --auth"),
        _ => format!("{fault}: see --auth"),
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
            failure!(Unavailable: "{error}: is {server} right, and does a server run there? --server names others")
        }
        ConnectError::AuthFailed => {
            failure!(Denied: "the servers do not accept what --auth says, which begins with \
            the scheme: digest:user:password")
        }
        ConnectError::NotLetIn(fault) => Failure::new(Exit::Denied, of_login(*fault)),
        _ if server.starts_with('/') => {
            failure!(Usage: "-s and --server name servers, and {} is a path: zkCli's create -s is --sequential", escaped(server))
        }
        error => Failure::new(Exit::Usage, error),
    }
}

/// Servers are there, and TLS is not agreed on.
fn of_refusals(failures: &[(Host, Arc<DialError>)]) -> Failure {
    let is_ours = |error: &DialError| {
        use TlsFault::{ClientCertificateRefused, ClientCertificateRequired};
        let DialError::Tls { fault, .. } = error else {
            return false;
        };
        matches!(
            fault,
            ClientCertificateRefused { .. } | ClientCertificateRequired
        )
    };
    let exit = match failures.iter().any(|(_, error)| is_ours(error)) {
        true => Exit::Denied,
        false => Exit::Unavailable,
    };
    let errors: Vec<String> = failures
        .iter()
        .map(|(_, error)| error.to_string())
        .collect();
    Failure::new(exit, errors.join("; "))
}
