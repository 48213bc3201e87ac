//! Chooses and checks the ports of all servers before any of them starts.
//!
//! A port that the system chose stays reserved until `quorate dev` exits, even while its server is down. Concurrent
//! ensembles therefore never take each other's ports.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use quorate_testing::internal::Port;

use super::Dev;
use super::directory::Directory;
use crate::Failure;

/// The offsets from client port 2181 to ZooKeeper's usual 2888, 3888 and 8080.
const PEER_OFFSET: u16 = 707;
const ELECTION_OFFSET: u16 = 1_707;
const ADMIN_OFFSET: u16 = 5_899;
/// Keeps the peer and election ports of seven servers in range.
pub(super) const CLIENT_PORT_MAX: i64 = 63_000;

/// The ports of one server.
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) peer: u16,
    pub(super) election: u16,
    pub(super) admin: u16,
    pub(super) etcd: Option<u16>,
}

/// Returns the ports of each server, in the order of their IDs, and the reservations that keep them.
pub(super) fn choose(
    directory: &Directory,
    given: &Dev,
) -> Result<(Vec<Ports>, Vec<Port>), Failure> {
    let mut claims = Claims::default();
    let (mut all, mut kept) = (Vec::new(), Vec::new());
    for id in 1..=given.servers {
        let nth = |first: u16| if first == 0 { 0 } else { first + (id - 1) };
        let (wanted, remedy) = match nth(given.client_port) {
            // The membership in a kept directory names the ports of its first run.
            0 => (
                stored(&directory.of_server(id), id).unwrap_or_default(),
                "its data was created with this port, so free the port or use another --dir",
            ),
            client => (
                [client, client + PEER_OFFSET, client + ELECTION_OFFSET],
                "choose other ports with --client-port",
            ),
        };
        if given.client_port == 0 {
            kept.extend(wanted);
        }
        let [client, peer, election] = wanted.map(|port| claims.take(id, port, remedy));
        let remedy = "choose other ports with --etcd-port";
        let etcd = (given.etcd_port).map(|first| claims.take(id, nth(first), remedy));
        all.push(Ports {
            client: client?,
            peer: peer?,
            election: election?,
            admin: 0,
            etcd: etcd.transpose()?,
        });
    }
    for (ports, id) in all.iter_mut().zip(1..) {
        // Another program often has 8080, and the console's printed URL must not lead there.
        let usual = ports.client.checked_add(ADMIN_OFFSET);
        let usual = usual.filter(|_| given.client_port != 0);
        ports.admin = match usual.and_then(|port| claims.take(id, port, "").ok()) {
            Some(port) => port,
            None => claims.take(id, 0, "")?,
        };
    }
    let Claims {
        checked,
        mut reserved,
    } = claims;
    drop(checked);
    // Stored ports are in the range from which the system assigns ports, so they need a reservation too.
    for port in kept.into_iter().filter(|port| *port != 0) {
        let reservation = Port::reserve_number(port);
        reserved.push(
            reservation.map_err(|error| failure!(Bind: "cannot reserve port {port}: {error}"))?,
        );
    }
    Ok((all, reserved))
}

#[derive(Default)]
struct Claims {
    /// Held until all ports are chosen, which also detects a port that is needed twice.
    checked: Vec<TcpListener>,
    reserved: Vec<Port>,
}

impl Claims {
    /// Checks that `port` is free, or reserves a free port if it is 0.
    fn take(&mut self, id: u16, port: u16, remedy: &str) -> Result<u16, Failure> {
        if port == 0 {
            let port = Port::reserve().map_err(|error| {
                failure!(Bind: "cannot reserve a free port for server {id}: {error}: check the open file limit")
            })?;
            let number = port.address().port();
            self.reserved.push(port);
            return Ok(number);
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(
            |error| failure!(Bind: "server {id} needs 127.0.0.1:{port}: {error}: {remedy}"),
        )?;
        self.checked.push(listener);
        Ok(port)
    }
}

/// Returns the client, peer and election ports in the `zoo.cfg` of an earlier run.
fn stored(server_directory: &Path, id: u16) -> Option<[u16; 3]> {
    let text = fs::read_to_string(server_directory.join("zoo.cfg")).ok()?;
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
    // A standalone server has no such line.
    let line = value(&format!("server.{id}=127.0.0.1:")).unwrap_or("0:0");
    let mut ports = line.split([':', ';']);
    let mut next = || ports.next()?.parse().ok();
    Some([value("clientPort=")?.parse().ok()?, next()?, next()?])
}
