//! Certificates: whom to believe, and what to show, for both sides of connections by rustls.
//!
//! Those that ZooKeeper's servers and clients believe are believed here. The TLS library's own rules are made for the
//! public web: they turn away certificates that work with Java. [`Trust`] has the rules, [`Refusal`] says in words why a
//! certificate is not believed, and [`Identity`] chooses among several keys. Nothing here reads a file, a socket or
//! a clock.

mod algorithms;
mod certificate;
mod constraints;
pub mod der;
mod identity;
mod names;
mod p521;
mod path;
mod policies;
mod refusal;
mod subject;
#[cfg(test)]
mod tests;
mod trust;

pub use self::certificate::{Certificate, Purpose};
pub use self::identity::{Identity, Unusable};
pub use self::names::common_name_of;
pub use self::refusal::{Reason, Refusal, duration, take};
pub use self::subject::subject_of;
pub use self::trust::{Hosts, Trust, Unsafe, Visitors};
