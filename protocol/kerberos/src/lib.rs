//! Internal to Quorate: Kerberos authentication (SASL GSSAPI) for servers and clients.
//!
//! - A server passes a client's tokens to an [`Acceptor`], and maps the resulting [`Principal`] to a user name with
//!   [`NameRules`].
//! - A client obtains a [`Ticket`] from [`Credentials`], and logs in with an [`Initiator`].
//!
//! Nothing here reads a clock: the time is an argument. The two sides of the exchange do no I/O; only the functions that
//! read files or contact a KDC do, and they block. No error and no `Debug` output contains a key.
//!
//! Sources: RFC 4120 (Kerberos), RFC 4121 (its GSS-API tokens), RFC 4752 (SASL), RFC 3962 and RFC 8009 (AES).

mod acceptor;
mod asn1;
mod cache;
mod cache_name;
mod credentials;
mod crypto;
mod files;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gss;
mod initiator;
mod kdc;
mod keytab;
mod krb5_conf;
mod messages;
mod names;
mod platform;
mod principal;
mod replay;
#[cfg(test)]
mod tests;

pub use acceptor::{AcceptError, Accepting, Acceptor, Progress, TOKEN_BYTES_MAX};
pub use credentials::{Credentials, KerberosLogin, TicketError};
pub use files::FileError;
pub use initiator::{Initiator, ServerError};
pub use keytab::Keytab;
pub use krb5_conf::Krb5Conf;
pub use messages::Ticket;
pub use names::{NameRules, RuleError};
pub use principal::Principal;
