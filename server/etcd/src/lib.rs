//! Internal to Quorate: etcd's v3 API on a Quorate server.
//!
//! Start with [`EtcdPort`]: [`EtcdPort::open`] binds the port, and [`EtcdPort::serves`] connects it to a running server.
//! [`client::Client`] is a minimal client for the messages in [`wire`].
//!
//! A call goes from [`port`] through `grpc` or `gateway` to its row in `services`, and from there to the server, of
//! which it asks two things: to have a command applied, and to have caught up. What the answers are is decided by
//! [`quorate_state::kv`]. Nothing here is replicated: watches are served from the store's history.

mod authority;
mod budget;
mod call;
pub mod client;
mod cors;
mod errors;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
mod grpc;
mod heads;
mod http2;
mod limits;
mod outgoing;
mod pages;
pub mod port;
mod probes;
mod reads;
mod services;
mod tokens;
mod turns;
mod watches;
mod websocket;
pub mod wire;

pub use self::port::EtcdPort;

/// The version of etcd whose calls are answered. Clients choose by it what they use.
pub const VERSION: &str = quorate_server::system::build::ETCD_VERSION;

/// etcd reports the versions of its cluster and its storage without a patch number.
const MINOR_VERSION: &str = "3.7.0";
