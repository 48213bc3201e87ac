//! Where a server listens for the others: at the addresses in its own `server.N` line, unless others are configured.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use futures_util::future::join_all;

use super::StartError;
use crate::config::{Config, ListenAddress, Member, PeerAddress};
use crate::membership::server_lines::says_this_machine;
use crate::peers::listener::BACKLOG;
use crate::system::network::unix::{Acceptor, PEER_PREFIX, peer_socket};
use crate::system::network::{Listener, Network, listen_everywhere};

/// Opens the peer port at the `given` addresses, or else at those in this server's line, as far as they belong to this
/// machine. No listeners without either.
pub(crate) async fn bind(
    network: &dyn Network,
    config: &Config,
    given: &[ListenAddress],
) -> Result<Vec<Acceptor>, StartError> {
    if !given.is_empty() && !config.quorum_listen_on_all_ips {
        return bind_given(network, given);
    }
    // If the line says "this machine" and other servers are elsewhere, they still have to reach
    // this one.
    let is_ours = |member: &Member| member.id == config.server_id;
    let mut others = config.members.iter().filter(|member| !is_ours(member));
    let says_localhost = config.this_member().is_some_and(says_this_machine)
        && others.any(|m| !says_this_machine(m));
    let is_everywhere = config.quorum_listen_on_all_ips || says_localhost;
    let mut listeners: Vec<Acceptor> = Vec::new();
    let mut open_ports = BTreeSet::new();
    for address in config.this_member().map_or(&[][..], |own| &own.addresses) {
        let port = address.quorum_port;
        if let Some(file) = peer_socket(&format!("{}:{port}", address.host)) {
            listeners.extend(bind_given(
                network,
                &[ListenAddress::Unix(file.to_owned())],
            )?);
            continue;
        }
        if open_ports.contains(&port) {
            continue;
        }
        let bound = match is_everywhere {
            true => None,
            false => bind_own(network, config, address).await.transpose(),
        };
        let bound = bound.unwrap_or_else(|| {
            open_ports.insert(port);
            listen_everywhere(network, port, BACKLOG)
        });
        match bound {
            Ok(listener) => listeners.push(Acceptor::Network(listener)),
            Err(source) => {
                let address = format!("{}:{port}", address.host);
                let error = StartError::BindPeers { address, source };
                if config.is_ensemble() {
                    return Err(error);
                }
                // Nobody connects yet, and many people use one file for several servers on one
                // machine.
                tracing::warn!("{error}; until then no peer can join this server");
            }
        }
    }
    Ok(listeners)
}

fn bind_given(network: &dyn Network, given: &[ListenAddress]) -> Result<Vec<Acceptor>, StartError> {
    // A wildcard covers the other addresses with its port, of both families.
    let covering = |address: &ListenAddress| {
        let ListenAddress::Tcp(address) = address else {
            return None;
        };
        given.iter().find(|it| {
            matches!(it, ListenAddress::Tcp(it) if it.ip().is_unspecified() && it.port() == address.port())
        })
    };
    let (mut bound, mut listeners) = (Vec::new(), Vec::new());
    for address in given.iter().map(|it| covering(it).unwrap_or(it)) {
        if bound.contains(&address) {
            continue;
        }
        bound.push(address);
        let listener = match address {
            ListenAddress::Tcp(at) if at.ip().is_unspecified() => {
                listen_everywhere(network, at.port(), BACKLOG).map(Acceptor::Network)
            }
            ListenAddress::Tcp(at) => network.listen(*at, BACKLOG).map(Acceptor::Network),
            ListenAddress::Unix(path) => Acceptor::unix(path),
        };
        listeners.push(listener.map_err(|source| StartError::BindPeers {
            address: address.to_string(),
            source,
        })?);
    }
    Ok(listeners)
}

async fn resolve(network: &dyn Network, address: &PeerAddress) -> io::Result<Vec<SocketAddr>> {
    let name = match address.host.contains(':') {
        true => format!("[{}]:{}", address.host, address.quorum_port),
        false => format!("{}:{}", address.host, address.quorum_port),
    };
    network.resolve(&name).await
}

/// Returns true if this server's host name resolves to a loopback address here, as Debian's `/etc/hosts` has it, and a peer
/// is known to be on another machine. That peer has another address for the name.
async fn is_local_alias(
    network: &dyn Network,
    config: &Config,
    own: &PeerAddress,
    found: &[SocketAddr],
) -> bool {
    let is_local = |it: &SocketAddr| it.ip().is_loopback() || it.ip().is_unspecified();
    // A name that does not resolve is no evidence, and must not expose the port.
    let addresses = async |address| resolve(network, address).await.unwrap_or_default();
    let peers = config.members.iter().filter(|it| it.id != config.server_id);
    let peers = peers.flat_map(|member| &member.addresses);
    let peers: Vec<_> = peers
        .filter(|it| !it.host.starts_with(PEER_PREFIX))
        .collect();
    if peers.is_empty() || own.host.parse::<IpAddr>().is_ok() {
        return false;
    }
    let Some(address) = found.first().filter(|_| found.iter().all(is_local)) else {
        return false;
    };
    let peers = join_all(peers.into_iter().map(addresses)).await;
    let is_alias = !peers.iter().flatten().all(is_local);
    if is_alias {
        tracing::warn!(
            host = own.host,
            "the host in this server's server.N line resolves to {}, which other machines cannot reach: listening for the \
             other servers on all addresses",
            address.ip()
        );
    }
    is_alias
}

/// Listens at the address that the others use. `None` if this machine does not have it: there is
/// address translation, or the name does not resolve yet.
async fn bind_own(
    network: &dyn Network,
    config: &Config,
    address: &PeerAddress,
) -> io::Result<Option<Listener>> {
    let listened = match resolve(network, address).await {
        Ok(resolved) => {
            if is_local_alias(network, config, address, &resolved).await {
                return Ok(None);
            }
            let mut last = Err(io::Error::from(io::ErrorKind::NotFound));
            for address in resolved {
                last = network.listen(address, BACKLOG);
                if last.is_ok() {
                    break;
                }
            }
            last
        }
        Err(error) => Err(io::Error::new(io::ErrorKind::NotFound, error)),
    };
    match listened {
        Err(error) if is_elsewhere(&error) => {
            tracing::warn!(
                host = address.host,
                port = address.quorum_port,
                "the host in this server's server.N line is not a local address ({error}): \
                 listening for the other servers on all addresses"
            );
            Ok(None)
        }
        listened => listened.map(Some),
    }
}

fn is_elsewhere(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::NotFound
    )
}
