//! Reserves TCP ports and loopback addresses for tests whose servers must know their address before they start.
//!
//! A reservation lasts until the process exits, so a server can restart on it. Nothing else takes it meanwhile:
//!
//! - Other threads: each port and address is handed out once.
//! - Other test processes: a process claims a block of ports or addresses by holding a UDP socket on the first one.
//!   The kernel grants that socket to one process, and it does not conflict with TCP.
//! - Outgoing connections and listeners on port 0: Linux assigns those from 32768 up, by default.
//!
//! A test that keeps its own listener should bind port 0 instead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex, PoisonError};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

const PORTS: Range<u16> = 10_240..32_768;
/// Ports or addresses per claim. Each claim costs a file descriptor.
const BLOCK: u16 = 64;
/// ZooKeeper's client port, which an unrelated server is the most likely to use.
const CLIENT_PORT: u16 = 2181;
/// Addresses are 127.128.100.128 and up, with three digits in every octet.
const ADDRESSES: u32 = 128 * 128 * 128;
/// A process starts its search at one of this many blocks of addresses.
const FIRST_BLOCKS: u32 = 16_384;
/// Bounds the search, which cannot succeed while a server listens on [`CLIENT_PORT`] of all addresses.
const ADDRESS_ATTEMPTS: usize = 16_384;

static RESERVATIONS: LazyLock<Mutex<Reservations>> =
    LazyLock::new(|| Mutex::new(Reservations::new()));

/// Reserves a TCP port on all local addresses.
pub fn reserve_port() -> u16 {
    reserve_ports(&[0])
}

/// Reserves the ports at `offsets` from a base port, and returns the base.
pub fn reserve_ports(offsets: &[u16]) -> u16 {
    let reservations = RESERVATIONS.lock();
    reservations
        .unwrap_or_else(PoisonError::into_inner)
        .ports(offsets)
}

/// Reserves a loopback address, on which a test may use any port below 10240.
///
/// All addresses have the same length as text, because tests compare output that contains them.
pub fn reserve_address() -> Ipv4Addr {
    let reservations = RESERVATIONS.lock();
    reservations
        .unwrap_or_else(PoisonError::into_inner)
        .address()
}

/// The blocks that were tried, by their first port or address. `None` if another process had the block.
type Claims = BTreeMap<SocketAddrV4, Option<UdpSocket>>;

struct Reservations {
    claims: Claims,
    ports: BTreeSet<u16>,
    next_address: u32,
}

impl Reservations {
    fn new() -> Self {
        Self {
            claims: BTreeMap::new(),
            ports: BTreeSet::new(),
            // nextest runs each test in a new process. A test must not meet the previous one's clients and connections.
            next_address: std::process::id() % FIRST_BLOCKS * u32::from(BLOCK),
        }
    }

    fn ports(&mut self, offsets: &[u16]) -> u16 {
        let span = offsets.iter().max().copied().unwrap_or(0);
        let mut is_available = |port: u16| {
            !self.ports.contains(&port)
                && claim(&mut self.claims, Ipv4Addr::LOCALHOST, port - port % BLOCK)
                && is_unused(Ipv4Addr::UNSPECIFIED, port)
        };
        let base = (PORTS.start..PORTS.end - span)
            .find(|base| offsets.iter().all(|offset| is_available(base + offset)))
            .unwrap_or_else(|| panic!("no ports are available in {PORTS:?}"));
        self.ports
            .extend(offsets.iter().map(|offset| base + offset));
        base
    }

    fn address(&mut self) -> Ipv4Addr {
        let nth = |n: u32| {
            let octets = [127, 128 + n / 128 / 128, 100 + n / 128 % 128, 128 + n % 128];
            Ipv4Addr::from(octets.map(|octet| u8::try_from(octet).expect("below 256")))
        };
        let found = (self.next_address..ADDRESSES)
            .take(ADDRESS_ATTEMPTS)
            .find(|n| {
                let first = nth(n - n % u32::from(BLOCK));
                claim(&mut self.claims, first, CLIENT_PORT) && is_unused(nth(*n), CLIENT_PORT)
            });
        let found = found.unwrap_or_else(|| {
            panic!("no loopback address is available: stop the server on 0.0.0.0:{CLIENT_PORT}")
        });
        self.next_address = found + 1;
        nth(found)
    }
}

/// Returns true if the block that starts here belongs to this process. Claims it on first use.
fn claim(claims: &mut Claims, ip: Ipv4Addr, port: u16) -> bool {
    let first = SocketAddrV4::new(ip, port);
    let socket = claims
        .entry(first)
        .or_insert_with(|| UdpSocket::bind(first).ok());
    socket.is_some()
}

/// Returns true if no unrelated program listens here.
///
/// The probe never listens. A child that another thread is spawning holds a copy of every socket until it calls
/// `exec`, and a copy of a listener would make the server's own `bind` fail.
fn is_unused(ip: Ipv4Addr, port: u16) -> bool {
    let probe = socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    );
    let probe = probe.expect("cannot create a socket");
    sockopt::set_socket_reuseaddr(&probe, true).expect("cannot set SO_REUSEADDR");
    bind(&probe, &SocketAddrV4::new(ip, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Two `Reservations` share only the kernel, like two processes.
    #[test]
    fn no_port_or_address_is_reserved_twice() {
        let mut processes = [Reservations::new(), Reservations::new()];
        let (mut ports, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..2 * BLOCK {
            for process in &mut processes {
                let base = process.ports(&[0, 1, 100]);
                assert!([0, 1, 100].iter().all(|offset| ports.insert(base + offset)));
                let address = process.address();
                assert!(addresses.insert(address));
                assert_eq!(address.to_string().len(), "127.128.100.128".len());
            }
        }
    }

    #[test]
    fn a_port_with_a_listener_is_not_reserved() {
        let mut process = Reservations::new();
        let port = process.ports(&[0]);
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        process.ports.clear();
        assert_ne!(process.ports(&[0]), port);
    }
}
