//! Internal to Quorate: certificate validation and selection for rustls, compatible with Java.
//!
//! Start with [`Trust`] to validate a peer's certificate, and [`Identity`] to choose among several keys. [`Refusal`]
//! explains why a certificate was rejected.
//!
//! The crate accepts the certificates that ZooKeeper's servers and clients accept. The default rules of rustls are made
//! for the public web, and reject some that work with Java. The crate uses no file, socket or clock.

mod algorithms;
mod certificate;
mod constraints;
pub mod der;
mod identity;
mod names;
mod p521;
mod path;
mod pem;
mod policies;
mod refusal;
mod restrictions;
mod revocation_list;
mod subject;
#[cfg(test)]
mod tests;
mod trust;

/// The items that Quorate's own crates share. They have no stable API and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::names::uri_of;
    pub use crate::pem::Pem;
    pub use crate::revocation_list::RevocationList;
}

pub use self::certificate::{Certificate, Purpose};
pub use self::identity::{Identity, Unusable};
pub use self::names::common_name_of;
pub use self::refusal::{Reason, Refusal, duration, take};
#[doc(hidden)]
pub use self::restrictions::{Restrictions, Revoked};
pub use self::subject::subject_of;
pub use self::trust::{Hosts, Trust, Unsafe, Visitors};
