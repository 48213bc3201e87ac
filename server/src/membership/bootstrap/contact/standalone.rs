//! Detects servers that have no peer port: standalone Quorate servers, and Apache ZooKeeper.
//!
//! An operator may add new servers to a standalone server that has data. Until its configuration
//! has its own `server.N` line, that server has no peer port, so the new servers would consider it
//! down and bootstrap an ensemble without it. They therefore probe its client port: the one in its
//! `server.N` line, or else the same port as their own.
//!
//! During a migration, an operator may overlook a ZooKeeper server, or stop the servers one at a
//! time. No other ensemble may serve while ZooKeeper does.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::survey::Applicant;
use crate::config::Member;
use crate::membership::server_lines::is_this_machine;
use crate::raft::timings::{STANDALONE_INTERVAL, STANDALONE_PATIENCE};
use crate::system::network::Network;

/// An upper bound on the size of a `srvr` response.
const ANSWER_BYTES_MAX: u64 = 4096;

/// The service that responds on the client port of an absent peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// A standalone Quorate server.
    Alone,
    /// Apache ZooKeeper.
    ZooKeeper,
}

/// The servers that were found, with their addresses.
#[derive(Debug, Default)]
pub(super) struct StandaloneServers {
    asked_at: Option<Instant>,
    found: BTreeMap<u64, (String, Service)>,
}

impl StandaloneServers {
    /// Probes the absent servers, unless the last probe was too recent.
    pub(super) async fn update(
        &mut self,
        applicant: &Applicant<'_>,
        absent: &BTreeMap<u64, String>,
    ) {
        if self
            .asked_at
            .is_some_and(|at| at.elapsed() < STANDALONE_INTERVAL)
        {
            return;
        }
        self.asked_at = Some(Instant::now());
        let places = absent
            .keys()
            .filter_map(|id| Some((*id, applicant.client_place(*id)?)));
        let network = applicant.peers.network();
        let found = join_all(places.map(|(id, place)| async move {
            let service = service_at(network, &place);
            let service = applicant
                .peers
                .within(id, STANDALONE_PATIENCE, service)
                .await;
            Some((id, (place, service??)))
        }));
        self.note(absent, found.await.into_iter().flatten());
    }

    /// Adds the servers that were found, and forgets those that now respond on their peer port.
    pub(super) fn note(
        &mut self,
        absent: &BTreeMap<u64, String>,
        found: impl IntoIterator<Item = (u64, (String, Service))>,
    ) {
        // A standalone server that has disappeared is probably being reconfigured, which may take
        // any time. ZooKeeper is expected to disappear.
        self.found
            .retain(|id, (_, service)| *service == Service::Alone && absent.contains_key(id));
        self.found.extend(found);
    }

    /// Returns true if one of the servers is Apache ZooKeeper.
    pub(super) fn includes_zookeeper(&self) -> bool {
        let mut services = self.found.values().map(|(_, service)| *service);
        services.any(|service| service == Service::ZooKeeper)
    }

    /// Why no ensemble may be bootstrapped now, if so.
    pub(super) fn reason(&self) -> Option<String> {
        let (id, (place, service)) = self.found.first_key_value()?;
        Some(match service {
            Service::Alone => format!(
                "server {id} is running standalone at {place}, with its own data: restart it with \
                 its server.{id} line so that this server can join it; to bootstrap without its \
                 data, stop it and restart the new servers"
            ),
            Service::ZooKeeper => format!(
                "server {id} is an Apache ZooKeeper server that is still running at {place}: stop \
                 ZooKeeper on all servers so that this server can start; if you are not migrating, \
                 stop this server"
            ),
        })
    }
}

impl Applicant<'_> {
    /// The client address of `server`, or `None` if it would be this server's own.
    pub(super) fn client_place(&self, server: u64) -> Option<String> {
        let host = |member: &Member| Some(member.addresses.first()?.host.clone());
        let member = self.lines.get(server)?;
        let mut its_host = host(member)?;
        let port = match &member.client {
            Some(client) => {
                let other = client.host.as_ref().filter(|host| !is_this_machine(host));
                its_host = other.unwrap_or(&its_host).clone();
                client.port
            }
            None if self.lines.get(self.server).and_then(host).as_ref() == Some(&its_host) => {
                return None;
            }
            None => self.client_port,
        };
        Some(match its_host.contains(':') {
            true => format!("[{its_host}]:{port}"),
            false => format!("{its_host}:{port}"),
        })
    }
}

/// Identifies the service at `place` with the `srvr` command.
async fn service_at(network: &dyn Network, place: &str) -> Option<Service> {
    let addresses = network.resolve(place).await.ok()?;
    for address in addresses {
        let Ok(stream) = network.connect(address).await else {
            continue;
        };
        let (reader, mut writer) = stream.into_split();
        let mut answer = Vec::new();
        let asked = async {
            writer.write_all(b"srvr").await?;
            reader.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await
        };
        asked.await.ok();
        return what_answers(&String::from_utf8_lossy(&answer));
    }
    None
}

/// Classifies a `srvr` response by its version, which identifies Quorate. Without a quorum, neither
/// Quorate nor ZooKeeper reports a version.
pub(super) fn what_answers(answer: &str) -> Option<Service> {
    let version = answer
        .lines()
        .find_map(|line| line.strip_prefix("Zookeeper version: "))?;
    match version.contains("-quorate-") {
        true => answer
            .contains("Mode: standalone")
            .then_some(Service::Alone),
        false => Some(Service::ZooKeeper),
    }
}
