//! The client crate against Apache ZooKeeper 3.8 and against Quorate: every test runs against both.
//!
//! With `QUORATE_INTEROP_SERVERS=3` against three servers each, with `QUORATE_INTEROP_KILLS=5` while
//! one of Quorate's others is killed five seconds after all serve. `QUORATE_CLIENT_SUBJECT=quorate` or `apache`
//! leaves one out.

mod blocking;
mod extensions;
mod operations;
mod sasl;
mod sessions;
mod tls;
mod trees;
mod watches;

use quorate_client::SessionStates;

/// Waits until a client knows that its connection is lost.
async fn until_lost(mut states: SessionStates) {
    while states.current().is_connected() {
        states.next().await.unwrap();
    }
}
