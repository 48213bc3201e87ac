//! Name resolution for listen addresses, the only network access made while loading a configuration.
#![expect(unexpected_cfgs, reason = "cargo-fuzz sets `fuzzing`")]

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// Resolves a host and port. In a fuzzer's build, only the numeric addresses that callers parse themselves work, so
/// generated names never reach a DNS server.
pub(super) fn addresses(name: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    if cfg!(fuzzing) {
        return Err(io::Error::other("name lookups are disabled while fuzzing"));
    }
    name.to_socket_addrs()
}
