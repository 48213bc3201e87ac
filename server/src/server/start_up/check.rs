//! The checks of a start that change nothing, and that can run beside the process that the server is to replace.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use rustix::fs::{Access, access};

use super::StartError;
use crate::config::{FullConfig, ListenAddress};
use crate::security::tls::ServerTls;
use crate::storage::StorageError;

/// Checks that the certificates load, that the addresses belong to this machine, and that the directories are writable.
pub(crate) fn check(full: &FullConfig) -> Result<(), StartError> {
    let (config, options) = (&full.config, &full.extra.etcd);
    ServerTls::load(config, &full.extra, &[])?;
    let further = options.listeners.iter().chain(&options.metrics_listeners);
    for address in further.map(|it| it.address).chain(config.etcd.address) {
        check_local(address).map_err(|source| StartError::Bind { address, source })?;
    }
    for listener in &options.peer_listeners {
        let checked = match listener {
            ListenAddress::Tcp(address) => check_local(*address),
            ListenAddress::Unix(_) => Ok(()),
        };
        checked.map_err(|source| StartError::BindPeers {
            address: listener.to_string(),
            source,
        })?;
    }
    for socket in &options.sockets {
        let directory = socket.path.parent().unwrap_or(&socket.path);
        check_writable(directory).map_err(StorageError::during("create", &socket.path))?;
    }
    for directory in [&config.data_dir, &config.log_dir] {
        let mut parents = directory.ancestors();
        let existing = parents.find(|it| it.exists()).unwrap_or(Path::new(""));
        check_writable(existing).map_err(StorageError::during("write to", directory))?;
    }
    Ok(())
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
