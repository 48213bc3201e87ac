//! The checks of a start that change nothing, and that can run beside the process that the server is to replace.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::SocketAddr as UnixAddress;
use std::path::Path;

use rustix::fs::{Access, access};

use super::StartError;
use crate::config::{Config, ListenAddress, PeerAddress};
use crate::security::tls::{HttpTls, ServerTls};
use crate::storage::StorageError;
use crate::system::network::unix::PEER_PREFIX;
use crate::system::platform::WILDCARD_IS_EXCLUSIVE;

/// Checks that the certificates load, that the addresses can be bound together, and that the directories are writable.
pub(crate) fn check(config: &Config) -> Result<(), StartError> {
    let options = &config.etcd;
    ServerTls::load(config, &[])?;
    HttpTls::load(config)?;
    let further = options.listeners.iter().chain(&options.metrics_listeners);
    let plain = (!config.tls.secure_clients_only).then_some(config.client_address);
    let zookeeper = plain.into_iter().chain(config.tls.secure_client_address);
    let zookeeper = zookeeper.filter(|_| config.zookeeper_port_enabled);
    let mut taken = Vec::new();
    for address in further
        .map(|it| it.address)
        .chain(config.etcd.address)
        .chain(zookeeper)
    {
        check_address(address, &taken).map_err(|source| StartError::Bind { address, source })?;
        taken.push(address);
    }
    let mut sockets: Vec<&Path> = options.sockets.iter().map(|it| &*it.path).collect();
    // The peer port binds addresses that overlap only once, so they are not compared with each other.
    for listener in &options.peer_listeners {
        match listener {
            ListenAddress::Tcp(address) => {
                check_address(*address, &taken).map_err(|source| StartError::BindPeers {
                    address: listener.to_string(),
                    source,
                })?;
            }
            ListenAddress::Unix(path) => sockets.push(path),
        }
    }
    let binds_own_line = options.peer_listeners.is_empty() && config.is_ensemble();
    if let Some(own) = config.this_member().filter(|_| binds_own_line) {
        for address in &own.addresses {
            check_advertised(address, &taken).map_err(|source| StartError::BindPeers {
                address: format!("{}:{}", address.host, address.quorum_port),
                source,
            })?;
        }
    }
    for (index, path) in sockets.iter().enumerate() {
        check_socket(path, &sockets[..index], &config.data_dir)?;
    }
    for directory in [&config.data_dir, &config.log_dir] {
        let mut parents = directory.ancestors();
        // A link without a target counts, because no directory can be created in its place.
        let existing = parents.find(|it| it.symlink_metadata().is_ok());
        check_writable(existing.unwrap_or(Path::new("")))
            .map_err(StorageError::during("write to", directory))?;
    }
    Ok(())
}

/// `taken` are the other addresses of this server.
fn check_address(address: SocketAddr, taken: &[SocketAddr]) -> io::Result<()> {
    let covers = |it: &SocketAddr| WILDCARD_IS_EXCLUSIVE && it.ip().is_unspecified();
    let overlaps = |other: &&SocketAddr| {
        other.port() == address.port() && (**other == address || covers(other) || covers(&address))
    };
    match taken.iter().find(overlaps).filter(|it| it.port() != 0) {
        Some(other) => {
            let reason = format!("this server is also configured to listen on {other}");
            Err(io::Error::new(io::ErrorKind::AddrInUse, reason))
        }
        None => check_local(address),
    }
}

/// The start binds the first free address of the host, or a wildcard if the host is not local.
fn check_advertised(address: &PeerAddress, taken: &[SocketAddr]) -> io::Result<()> {
    let (host, port) = (&*address.host, address.quorum_port);
    // A lookup can be slow, so only a possible conflict causes one.
    if host.starts_with(PEER_PREFIX) || taken.iter().all(|it| it.port() != port) {
        return Ok(());
    }
    let resolved = (host, port).to_socket_addrs().into_iter().flatten();
    let local = resolved.filter(|it| check_local(*it).is_ok());
    let first_free = local.map(|it| check_address(it, taken)).reduce(Result::or);
    first_free.unwrap_or_else(|| check_address(([0, 0, 0, 0], port).into(), taken))
}

/// A socket at `path` is no fault: it may belong to the process that this server replaces.
fn check_socket(path: &Path, taken: &[&Path], data_dir: &Path) -> Result<(), StorageError> {
    let refuse = |reason: &str| {
        Err(StorageError::refused(
            "listen on",
            path,
            &reason,
            "choose another path for the socket",
        ))
    };
    if UnixAddress::from_pathname(path).is_err() {
        return refuse("the path is too long for a Unix socket");
    }
    if taken.contains(&path) {
        return refuse("two listen URLs name it");
    }
    if path
        .symlink_metadata()
        .is_ok_and(|it| !it.file_type().is_socket())
    {
        return refuse("it exists, and is not a socket");
    }
    let directory = path.parent().unwrap_or(path);
    match check_writable(directory) {
        // The start creates the data directory first.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && data_dir.starts_with(directory) =>
        {
            Ok(())
        }
        checked => checked.map_err(StorageError::during("create", path)),
    }
}

/// The port itself is still in use.
fn check_local(address: SocketAddr) -> io::Result<()> {
    let mut any_port = address;
    any_port.set_port(0);
    match address.ip().is_unspecified() {
        true => Ok(()),
        false => UdpSocket::bind(any_port).map(drop),
    }
}

fn check_writable(directory: &Path) -> io::Result<()> {
    // With the dot, a file fails, and an empty path is the working directory.
    Ok(access(directory.join("."), Access::WRITE_OK)?)
}
