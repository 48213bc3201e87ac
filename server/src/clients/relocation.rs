//! Moves the client port when a `reconfig` changes this server's address in `/zookeeper/config`.
//!
//! As in ZooKeeper, the address from a `reconfig` also applies after restarts, even if the
//! configuration file still names the old port. The ensemble's initial configuration does not move
//! the port, because a server's advertised address may differ from its listen address. The new port
//! opens before the old one closes, and existing connections stay open.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_state::State;
use tokio::time::sleep;

use super::shared::Shared;
use super::socket::bind;
use crate::config::{ClientAddress, Member};
use crate::system::network::{Listener, Network};

/// Watches this server's client address in the replicated configuration.
pub(super) struct Relocation {
    shared: Arc<Shared>,
    network: Arc<dyn Network>,
    /// The version of the configuration that was last checked.
    version: Option<i64>,
    /// The client address from the last `reconfig` or, before any, from the configuration file.
    said: ClientAddress,
}

impl Relocation {
    pub(super) fn new(shared: Arc<Shared>, network: Arc<dyn Network>) -> Self {
        let own = shared.server.config.this_member();
        let said = own.and_then(|member| member.client.clone());
        Self {
            network,
            version: None,
            said: said.unwrap_or(ClientAddress {
                host: None,
                port: shared.server.config.client_address.port(),
            }),
            shared,
        }
    }

    /// Waits until the client address changes. Returns `self`, for the next call, and a listener on
    /// the new address.
    pub(super) async fn next(mut self) -> (Self, Listener) {
        // A reconfig must not open a port that the operator has turned off.
        if !self.shared.server.config.zookeeper_port_enabled {
            return std::future::pending().await;
        }
        // Log entries that are replayed before this point may hold long outdated addresses.
        self.shared.server.readiness.settled().await;
        loop {
            if let Some(address) = self.look()
                && let Some(listener) = self.open(address).await
            {
                return (self, listener);
            }
            sleep(Duration::from_millis(self.shared.server.config.tick_ms.into()) / 2).await;
        }
    }

    /// Returns this server's client address if it has changed since the last call.
    fn look(&mut self) -> Option<ClientAddress> {
        let server = &self.shared.server;
        let version = server.replica.inspect(State::configuration_version);
        if version == self.version {
            return None;
        }
        self.version = version;
        let text = server.replica.inspect(|state| {
            let (text, stat) = state.configuration()?;
            // The initial configuration has an mtime of 0, and is ignored.
            (stat.mtime != 0).then(|| String::from_utf8_lossy(text).into_owned())
        })?;
        let address = address_of(server.config.server_id, &text)?;
        (address != self.said).then(|| {
            self.said = address.clone();
            address
        })
    }

    /// Binds `wanted`, unless the current listener already covers it.
    async fn open(&self, wanted: ClientAddress) -> Option<Listener> {
        let current = *self.shared.server.client_address.lock();
        let ips = match &wanted.host {
            // Only a port is given, so keep the current IP address.
            None => vec![current.ip()],
            Some(host) => self.resolve(host, wanted.port).await,
        };
        let is_there = |ip: &IpAddr| *ip == current.ip() || current.ip().is_unspecified();
        if wanted.port == current.port() && ips.iter().any(is_there) {
            return None;
        }
        let mut failure = "the host name does not resolve".to_owned();
        for ip in ips {
            let address = SocketAddr::new(ip, wanted.port);
            match bind(&*self.network, &self.shared.server.config, address) {
                Ok(listener) => {
                    tracing::warn!(
                        from = %current,
                        to = %address,
                        "reconfig changed this server's client address; now listening on the new address; update \
                         the configuration file to match"
                    );
                    return Some(listener);
                }
                Err(error) => failure = error.to_string(),
            }
        }
        tracing::error!(
            host = wanted.host.as_deref().unwrap_or("any"),
            port = wanted.port,
            "reconfig gave this server a client address that it cannot listen on ({failure}); still listening on {current}: \
             free the new address and restart this server, or run reconfig again"
        );
        None
    }

    async fn resolve(&self, host: &str, port: u16) -> Vec<IpAddr> {
        if let Ok(ip) = host.parse() {
            return vec![ip];
        }
        let resolved = self.network.resolve(&format!("{host}:{port}")).await;
        let resolved = resolved.unwrap_or_default().into_iter();
        resolved.map(|address| address.ip()).collect()
    }
}

/// Extracts the client address of `server` from the text of `/zookeeper/config`.
fn address_of(server: u8, text: &str) -> Option<ClientAddress> {
    let key = format!("server.{server}=");
    let line = text.lines().find_map(|line| line.strip_prefix(&key))?;
    Member::parse(server, line).ok()?.client
}

#[cfg(test)]
mod tests {
    use super::address_of;

    #[test]
    fn address_of_returns_the_client_address_if_configured() {
        let text = "server.1=a:2888:3888:participant;0.0.0.0:2181\n\
                    server.11=a:2888:3888:observer;b:2182\n\
                    server.3=a:2888:3888:participant\n\
                    version=100000000";
        let found = |server| address_of(server, text).map(|at| (at.host, at.port));
        assert_eq!(found(1), Some((None, 2181)));
        assert_eq!(found(11), Some((Some("b".to_owned()), 2182)));
        assert_eq!(found(3), None);
        assert_eq!(found(2), None);
    }
}
