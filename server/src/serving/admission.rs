//! Whether this server admits clients: one decision for the ZooKeeper port, the etcd port and the console.
//!
//! A server that does not admit clients also disconnects those that it has, unless it merely lags (`health/stalls.rs`).
//! Four-letter words, probes and metrics are not clients, and are always answered.

use crate::replica::outbox::Disconnect;
use crate::serving::node::Node;

/// The service that admitted clients get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Service {
    /// Reads and writes.
    Full,
    /// Possibly stale reads without a quorum, because of `readonlymode.enabled`.
    ReadOnly,
}

impl Node {
    /// Returns the service that a client gets if it connects now.
    pub fn admission(&self) -> Result<Service, Disconnect> {
        match self.current_service()? {
            // Opening a session is a write, which would be answered late.
            Service::Full if self.readiness.is_slow() => Err(Disconnect::NoQuorum),
            service => Ok(service),
        }
    }

    /// Returns the service that connected clients get.
    pub fn current_service(&self) -> Result<Service, Disconnect> {
        if let Some(why) = self.readiness.out_of_service() {
            return Err(Disconnect::OutOfService(why));
        }
        if let Some(why) = self.sends_clients_away() {
            return Err(why);
        }
        if self.readiness.may_serve() {
            return Ok(Service::Full);
        }
        match self.is_read_only() {
            true => Ok(Service::ReadOnly),
            false => Err(Disconnect::NoQuorum),
        }
    }
}
