//! Name resolution for listen addresses, the only network access made while loading a configuration.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
#[cfg(feature = "fuzzing")]
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The feature alone must not disable lookups: a build of the whole workspace enables it for the `quorate` binary too.
#[cfg(feature = "fuzzing")]
static IS_DISABLED: AtomicBool = AtomicBool::new(false);

/// Makes this process accept only numeric listen addresses, so that generated names never reach a DNS server.
#[cfg(feature = "fuzzing")]
pub fn disable_name_lookups() {
    IS_DISABLED.store(true, Relaxed);
}

/// Resolves a host and port. Callers parse numeric addresses themselves.
pub(super) fn addresses(name: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    #[cfg(feature = "fuzzing")]
    if IS_DISABLED.load(Relaxed) {
        return Err(io::Error::other("name lookups are disabled while fuzzing"));
    }
    name.to_socket_addrs()
}
