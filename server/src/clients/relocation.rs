//! The client port follows `/zookeeper/config`: a `reconfig` may give this server another one.
//!
//! As in ZooKeeper, what a `reconfig` said counts from then on, also at later starts, when the file may
//! still name the old port. What the members were first told, nobody has to follow: a server may well be
//! reached at another address than it listens on. The new port is open before the old one closes, and
//! connections that were made there stay.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_state::State;
use tokio::time::sleep;

use super::shared::Shared;
use super::socket::bind;
use crate::config::{ClientAddress, Member};
use crate::system::network::{Listener, Network};

/// Watches what the configuration says of this server.
pub(super) struct Relocation {
    shared: Arc<Shared>,
    network: Arc<dyn Network>,
    /// The configuration that was looked at last.
    version: Option<i64>,
    /// What was last said of this server, by a `reconfig` or, before any, by its own file.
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

    /// Resolves to the listener at another address, once this server is to have one; and to itself, to
    /// go on with.
    pub(super) async fn next(mut self) -> (Self, Listener) {
        // A reconfig must not open a port that the operator has turned off.
        if !self.shared.server.config.zookeeper_port_enabled {
            return std::future::pending().await;
        }
        // What is read from the log before may have been changed long ago.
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

    /// What is new to say of this server.
    fn look(&mut self) -> Option<ClientAddress> {
        let server = &self.shared.server;
        let version = server.replica.inspect(State::configuration_version);
        if version == self.version {
            return None;
        }
        self.version = version;
        let text = server.replica.inspect(|state| {
            let (text, stat) = state.configuration()?;
            // The configuration an ensemble begins with has no time.
            (stat.mtime != 0).then(|| String::from_utf8_lossy(text).into_owned())
        })?;
        let address = address_of(server.config.server_id, &text)?;
        (address != self.said).then(|| {
            self.said = address.clone();
            address
        })
    }

    /// Opens `wanted`, unless this server can be reached there already.
    async fn open(&self, wanted: ClientAddress) -> Option<Listener> {
        let current = *self.shared.server.client_address.lock();
        let ips = match &wanted.host {
            // A port alone: which of the machine's addresses it is for is left as it was.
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

/// Where clients find `server`, by the text of `/zookeeper/config`.
fn address_of(server: u8, text: &str) -> Option<ClientAddress> {
    let key = format!("server.{server}=");
    let line = text.lines().find_map(|line| line.strip_prefix(&key))?;
    Member::parse(server, line).ok()?.client
}

#[cfg(test)]
mod tests {
    use super::address_of;

    #[test]
    fn the_configuration_says_where_clients_find_a_server_or_nothing() {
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
