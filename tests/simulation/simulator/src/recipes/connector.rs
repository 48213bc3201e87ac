//! The simulated network, as the client crate's connections.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_client::Host;
use quorate_client::environment::{Connection, Connector, Pending};
use quorate_server::system::network::Network;

/// A network, seen from one of its nodes.
#[derive(Debug)]
pub struct Through(pub Arc<dyn Network>);

impl Connector for Through {
    fn resolve<'a>(&'a self, host: &'a Host) -> Pending<'a, Vec<SocketAddr>> {
        Box::pin(async move { self.0.resolve(&host.to_string()).await })
    }

    fn connect<'a>(&'a self, _: &'a Host, address: SocketAddr) -> Pending<'a, Box<dyn Connection>> {
        Box::pin(async move {
            let (reader, writer) = self.0.connect(address).await?.into_split();
            Ok(Box::new(tokio::io::join(reader, writer)) as Box<dyn Connection>)
        })
    }
}
