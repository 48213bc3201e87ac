//! A simulated network of byte streams with latency. Each way (one direction between two nodes) can be
//! blocked or slowed, and connections can be reset.
//!
//! Connections behave like TCP: bytes arrive once and in order, or the connection breaks. Lost segments are
//! retransmitted, so loss appears as delay. A way that stays blocked breaks a connection only for a sender
//! that has set a timeout ([`SimulatedStream::give_up_after`]); the receiver does not notice. Segments of
//! different connections can be reordered. Killing a process resets its connections. A power cut sends
//! nothing, and peers that keep sending get a reset once the host is back.
//!
//! One random generator makes all decisions in event order, and every delivery is recorded in the trace.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_server::system::network::{
    Listener, Network, SimulatedListener, SimulatedSocket, SimulatedStream, Stream,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::io::ReadBuf;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use crate::link::{Link, LinkFaults};
use crate::trace::Trace;

/// A host on the network. Servers use their IDs, and clients are numbered from [`FIRST_CLIENT`].
pub type Node = u32;
/// One direction between two nodes: (sender, receiver).
pub type Way = (Node, Node);

/// The lowest node number of a client.
pub const FIRST_CLIENT: Node = 100;

/// The bytes that one direction of a connection buffers before the writer blocks.
const WINDOW: usize = 256 << 10;
/// The largest segment on a link with limited bandwidth, so that a large write arrives gradually.
const PACED_SEGMENT: usize = 8 << 10;
/// The range of delays before a lost segment is retransmitted.
const RESEND_MS: (u64, u64) = (200, 1000);

/// Network conditions, drawn for each run.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    /// The range of one-way latencies in milliseconds. 0 means less than one.
    pub latency_ms: (u64, u64),
    /// The probability that a segment is lost, and therefore delayed.
    pub loss: f64,
}

/// A fault of the name servers that one node uses.
#[derive(Clone, Copy, Debug)]
pub enum NameService {
    /// Every lookup is answered after this time.
    Slow(Duration),
    /// Every lookup fails after this time.
    Down(Duration),
    /// The node's own name resolves to 127.0.1.1, as with Debian's `/etc/hosts`.
    OwnNameIsLoopback,
}

/// The address of a node.
pub fn address_of(node: Node) -> IpAddr {
    let [_, _, high, low] = node.to_be_bytes();
    IpAddr::V4(Ipv4Addr::new(10, 0, high, low))
}

fn node_of(address: IpAddr) -> Option<Node> {
    match address {
        IpAddr::V4(address) => match address.octets() {
            [10, _, high, low] => Some(u32::from_be_bytes([0, 0, high, low])),
            _ => None,
        },
        IpAddr::V6(_) => None,
    }
}

/// The ways between `node` and `others`, in both directions.
pub fn ways_between(node: Node, others: impl IntoIterator<Item = Node>) -> Vec<Way> {
    let others = others.into_iter().filter(|other| *other != node);
    others
        .flat_map(|other| [(node, other), (other, node)])
        .collect()
}

/// The simulated network. Clones share their state.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<Wires>>);

struct Wires {
    random: SmallRng,
    trace: Trace,
    weather: Weather,
    /// Ways that deliver nothing.
    blocked: BTreeSet<Way>,
    /// Ways on which connections are refused.
    refused: BTreeSet<Way>,
    /// Ways on which connection requests get no response.
    filtered: BTreeSet<Way>,
    /// The extra latency of slow ways.
    slow: BTreeMap<Way, Duration>,
    links: BTreeMap<Way, Link>,
    /// The next connection that carries these bytes on this way stops delivering.
    swallow_trigger: Option<(Way, &'static [u8])>,
    /// The time after which a firewall on a way forgets an idle connection.
    idle_limits: BTreeMap<Way, Duration>,
    listeners: BTreeMap<SocketAddr, Listening>,
    /// The nodes that each name has resolved to. The last one is current.
    names: BTreeMap<String, Vec<Node>>,
    name_services: BTreeMap<Node, NameService>,
    /// Maps a dialled address to the address that it reaches.
    redirected: BTreeMap<SocketAddr, SocketAddr>,
    /// The source and destination of each connection attempt.
    dialled: BTreeSet<(Node, SocketAddr)>,
    connections: BTreeMap<u64, Connection>,
    /// The counter that numbers connections, listeners, ports and scheduled events.
    next: u64,
    /// Connections to process, ordered by due time.
    due: BTreeMap<(Instant, u64), u64>,
    /// Wakes the delivery task when an event is scheduled before all others.
    earlier: Arc<Notify>,
}

/// A listening socket and its backlog of connections, with their source addresses.
struct Listening {
    number: u64,
    /// Bound to loopback, and so reachable only from the same node.
    is_local: bool,
    waiting: VecDeque<(u64, SocketAddr)>,
    acceptor: Option<Waker>,
}

struct Connection {
    /// The connecting side, then the accepting side.
    sides: [Side; 2],
    /// The arrival time and destination of the connection request, while it is pending.
    requested: Option<(Instant, SocketAddr)>,
    /// When it last carried a segment; `None` once a firewall has forgotten it.
    active_at: Option<Instant>,
}

impl Connection {
    /// Returns `side` and its peer.
    fn facing(&mut self, side: usize) -> (&mut Side, &mut Side) {
        let [one, other] = &mut self.sides;
        match side {
            0 => (one, other),
            _ => (other, one),
        }
    }
}

#[derive(Default)]
struct Side {
    node: Node,
    /// Bytes that have arrived and are not yet read.
    inbox: VecDeque<u8>,
    /// Segments in flight to this side, with their arrival times.
    flying: VecDeque<(Instant, Segment)>,
    /// Bytes that were sent to this side and are not read.
    unread: usize,
    /// The other side will send no more, and all it sent is in the inbox.
    ended: bool,
    /// This side will send no more.
    has_shut_down: bool,
    /// A program owns this side, or it is in a listener's backlog.
    is_held: bool,
    broken: Option<io::ErrorKind>,
    /// The task waiting for data, or for the connection to be established.
    reader: Option<Waker>,
    /// The task waiting for space in the send window.
    writer: Option<Waker>,
    /// Bytes for this side are acknowledged and discarded.
    is_swallowed: bool,
    /// How long sent bytes may stay undelivered before the connection times out.
    patience: Option<Duration>,
}

enum Segment {
    Bytes(Vec<u8>),
    End,
    Reset,
}

impl Side {
    fn break_with(&mut self, kind: io::ErrorKind) {
        if self.broken.is_none() {
            self.broken = Some(kind);
            self.flying.clear();
            self.unread = self.inbox.len();
            wake(&mut self.reader);
            wake(&mut self.writer);
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl SimNetwork {
    /// Creates an empty network. Drive it with [`SimNetwork::run`].
    pub fn new(seed: u64, weather: Weather, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Wires {
            random: SmallRng::seed_from_u64(seed),
            trace,
            weather,
            blocked: BTreeSet::new(),
            refused: BTreeSet::new(),
            filtered: BTreeSet::new(),
            slow: BTreeMap::new(),
            links: BTreeMap::new(),
            swallow_trigger: None,
            idle_limits: BTreeMap::new(),
            listeners: BTreeMap::new(),
            names: BTreeMap::new(),
            name_services: BTreeMap::new(),
            redirected: BTreeMap::new(),
            dialled: BTreeSet::new(),
            connections: BTreeMap::new(),
            next: 0,
            due: BTreeMap::new(),
            earlier: Arc::default(),
        })))
    }

    /// The network as one node sees it.
    pub fn of(&self, node: Node) -> Arc<dyn Network> {
        let network = self.clone();
        Arc::new(Nic { node, network })
    }

    /// Delivers segments as they become due. Never returns.
    pub async fn run(self) {
        let earlier = Arc::clone(&self.0.lock().earlier);
        loop {
            let next = self.0.lock().deliver_due();
            match next {
                Some(at) => {
                    timeout_at(at, earlier.notified()).await.ok();
                }
                None => earlier.notified().await,
            }
        }
    }

    /// Blocks all traffic on these ways.
    pub fn block(&self, ways: &[Way]) {
        self.0.lock().blocked.extend(ways);
    }

    /// Removes blocks and filters from the ways that match `is_free`.
    pub fn unblock(&self, is_free: impl Fn(&Way) -> bool) {
        let mut wires = self.0.lock();
        wires.blocked.retain(|way| !is_free(way));
        wires.filtered.retain(|way| !is_free(way));
        let held: Vec<u64> = wires.connections.keys().copied().collect();
        for id in held {
            wires.schedule(Instant::now(), id);
        }
    }

    /// Resets the connections between two nodes and refuses new ones from `from` to `to`, as a firewall
    /// does.
    pub fn refuse(&self, from: Node, to: Node) {
        self.0.lock().refused.insert((from, to));
        self.reset(from, to);
    }

    /// Resets the connections that `from` has opened to `to`, and leaves its new ones without a response.
    /// Connections that `to` opens are unaffected.
    pub fn filter(&self, from: Node, to: Node) {
        let mut wires = self.0.lock();
        wires.filtered.insert((from, to));
        for Connection { sides, .. } in wires.connections.values_mut() {
            if (sides[0].node, sides[1].node) == (from, to) {
                for side in sides {
                    side.break_with(io::ErrorKind::ConnectionReset);
                }
            }
        }
    }

    /// Leaves new connections on these ways without a response. Established connections are unaffected.
    pub fn block_new(&self, ways: &[Way]) {
        self.0.lock().filtered.extend(ways);
    }

    /// Makes the next connection that carries `bytes` on this way acknowledge data without delivering it, as a stuck proxy does.
    pub fn swallow_from(&self, way: Way, bytes: &'static [u8]) {
        self.0.lock().swallow_trigger = Some((way, bytes));
    }

    /// Makes a firewall between two proxies forget the connections on these ways that are idle for `limit`. The proxies
    /// acknowledge whatever is sent afterwards, so neither kernel notices. `None` removes the firewall.
    pub fn forget_idle(&self, ways: &[Way], limit: Option<Duration>) {
        let limits = &mut self.0.lock().idle_limits;
        limits.retain(|way, _| !ways.contains(way));
        limits.extend(ways.iter().filter_map(|way| Some((*way, limit?))));
    }

    /// Makes that firewall forget all current connections on these ways, as when it restarts.
    pub fn forget_connections(&self, ways: &[Way]) {
        for connection in self.0.lock().connections.values_mut() {
            if ways.contains(&(connection.sides[0].node, connection.sides[1].node)) {
                connection.active_at = None;
            }
        }
    }

    /// `None` repairs the node's name service.
    pub fn set_name_service(&self, node: Node, fault: Option<NameService>) {
        let services = &mut self.0.lock().name_services;
        services.remove(&node);
        services.extend(fault.map(|fault| (node, fault)));
    }

    /// Sets the extra latency of these ways. `None` removes it.
    pub fn slow_down(&self, ways: &[Way], by: Option<Duration>) {
        let slow = &mut self.0.lock().slow;
        slow.retain(|way, _| !ways.contains(way));
        slow.extend(
            by.into_iter()
                .flat_map(|by| ways.iter().map(move |way| (*way, by))),
        );
    }

    /// Replaces the faults of these ways, and resets their byte counts.
    pub fn set_faults(&self, ways: &[Way], faults: LinkFaults) {
        for way in ways {
            let mut wires = self.0.lock();
            let link = wires.links.entry(*way).or_default();
            (link.faults, link.sent_bytes) = (faults, 0);
        }
        // Segments that were dropped may be delivered now.
        self.unblock(|_| false);
    }

    /// Returns the bytes sent on these ways since [`SimNetwork::set_faults`].
    pub fn sent_bytes(&self, ways: &[Way]) -> usize {
        let wires = self.0.lock();
        let links = ways.iter().filter_map(|way| wires.links.get(way));
        links.map(|link| link.sent_bytes).sum()
    }

    /// Changes how often segments are lost.
    pub fn set_loss(&self, loss: f64) {
        self.0.lock().weather.loss = loss;
    }

    /// Resets the connections between two nodes, as a middlebox that has lost its state does.
    pub fn reset(&self, one: Node, other: Node) {
        for connection in self.0.lock().connections.values_mut() {
            let nodes = [connection.sides[0].node, connection.sides[1].node];
            if nodes == [one, other] || nodes == [other, one] {
                for side in &mut connection.sides {
                    side.break_with(io::ErrorKind::ConnectionReset);
                }
            }
        }
    }

    /// Takes a node off the network before its programs are dropped. If `loud`, its connections are reset,
    /// as its kernel would do. Otherwise its peers are not notified.
    pub fn take_down(&self, node: Node, loud: bool) {
        let mut wires = self.0.lock();
        let is_own = |address: &SocketAddr, _: &mut _| node_of(address.ip()) == Some(node);
        let listeners: Vec<_> = wires.listeners.extract_if(.., is_own).collect();
        let ids: Vec<u64> = wires.connections.keys().copied().collect();
        for (id, side) in ids.into_iter().flat_map(|id| [(id, 0), (id, 1)]) {
            let connection = wires.connections.get_mut(&id);
            if let Some(connection) = connection.filter(|it| it.sides[side].node == node) {
                connection.sides[side].break_with(io::ErrorKind::NotConnected);
                if loud {
                    wires.send(id, 1 - side, Segment::Reset);
                }
            }
        }
        for (connection, _) in listeners.into_iter().flat_map(|(_, it)| it.waiting) {
            wires.let_go(connection, 1);
        }
    }

    /// Makes `name` resolve to `node`, replacing any earlier mapping.
    pub fn set_name(&self, name: &str, node: Node) {
        let names = &mut self.0.lock().names;
        names.entry(name.to_owned()).or_default().push(node);
    }

    /// Makes new connections to `address` reach `to`, as when an IP address is reused. `None` ends that.
    pub fn redirect(&self, address: SocketAddr, to: Option<SocketAddr>) {
        self.0
            .lock()
            .redirected
            .insert(address, to.unwrap_or(address));
    }

    /// Whether `host`, a name or an address, resolves or has ever resolved to `address`.
    pub fn has_meant(&self, host: &str, address: IpAddr) -> bool {
        let wires = self.0.lock();
        let mut nodes = wires.names.get(host).into_iter().flatten();
        host.parse() == Ok(address) || nodes.any(|node| address_of(*node) == address)
    }

    /// Returns the source and destination of each connection attempt since the last call.
    pub fn take_dialled(&self) -> BTreeSet<(Node, SocketAddr)> {
        std::mem::take(&mut self.0.lock().dialled)
    }
}

impl Wires {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Schedules a connection for processing at `at`.
    fn schedule(&mut self, at: Instant, connection: u64) {
        let first = self.due.keys().next().map(|(first, _)| *first);
        let number = self.number();
        self.due.insert((at, number), connection);
        if first.is_none_or(|first| at < first) {
            self.earlier.notify_one();
        }
    }

    /// Draws the transit time of one segment.
    fn travel_time(&mut self, way: Way) -> Duration {
        if way.0 == way.1 {
            return Duration::ZERO;
        }
        let (low, high) = self.weather.latency_ms;
        let mut ms = self.random.random_range(low..=high);
        if self.weather.loss > 0.0 && self.random.random_bool(self.weather.loss) {
            ms += self.random.random_range(RESEND_MS.0..=RESEND_MS.1);
        }
        Duration::from_millis(ms) + self.slow.get(&way).copied().unwrap_or_default()
    }

    /// Sends a segment to `side` of a connection.
    fn send(&mut self, id: u64, side: usize, mut segment: Segment) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let way = (connection.sides[1 - side].node, connection.sides[side].node);
        let (now, idle_limit) = (Instant::now(), self.idle_limits.get(&way));
        let is_known = |at: &Instant| idle_limit.is_none_or(|limit| now < *at + *limit);
        connection.active_at = connection.active_at.filter(is_known).map(|_| now);
        if connection.active_at.is_none() {
            return;
        }
        if connection.sides[side].broken.is_some() {
            // A restarted machine does not know the connection and responds with a reset.
            if !matches!(segment, Segment::Reset) && self.is_up(way.1) {
                self.send(id, 1 - side, Segment::Reset);
            }
            return;
        }
        let mut at = now + self.travel_time(way);
        let mut is_blocked = self.blocked.contains(&way);
        if let (Some(link), Segment::Bytes(bytes)) = (self.links.get_mut(&way), &mut segment) {
            at += link.transmit(bytes, &mut self.random);
            is_blocked |= link.drops(bytes);
        }
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let (receiver, sender) = connection.facing(side);
        if let Some((last, _)) = receiver.flying.back() {
            at = at.max(*last);
        }
        if let Segment::Bytes(bytes) = &segment {
            let trigger = self.swallow_trigger.take_if(|(on, wanted)| {
                *on == way && bytes.windows(wanted.len()).any(|it| it == *wanted)
            });
            receiver.is_swallowed |= trigger.is_some();
            if receiver.is_swallowed {
                return;
            }
            receiver.unread += bytes.len();
        }
        receiver.flying.push_back((at, segment));
        let patience = sender.patience.filter(|_| is_blocked);
        if at <= now && !is_blocked {
            self.arrive(id, side);
        } else {
            self.schedule(at, id);
        }
        if let Some(patience) = patience {
            self.schedule(at + patience, id);
        }
    }

    /// Whether the node's kernel responds. Client machines never fail.
    fn is_up(&self, node: Node) -> bool {
        let mut listeners = self.listeners.keys();
        node >= FIRST_CLIENT || listeners.any(|address| node_of(address.ip()) == Some(node))
    }

    /// Delivers the segments that have arrived at one side. If the way is blocked, the sender may time out.
    fn arrive(&mut self, id: u64, side: usize) {
        let now = Instant::now();
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let (receiver, sender) = connection.facing(side);
        let (from, to) = (sender.node, receiver.node);
        let (is_blocked, link) = (
            self.blocked.contains(&(from, to)),
            self.links.get(&(from, to)),
        );
        let is_dropped = |segment: &Segment| match segment {
            Segment::Bytes(bytes) => is_blocked || link.is_some_and(|link| link.drops(bytes)),
            _ => is_blocked,
        };
        if is_blocked
            || receiver
                .flying
                .front()
                .is_some_and(|(_, it)| is_dropped(it))
        {
            let oldest = receiver.flying.front().map(|(at, _)| *at);
            let limit = oldest
                .zip(sender.patience)
                .map(|(at, patience)| at + patience);
            if limit.is_some_and(|limit| limit <= now) {
                sender.break_with(io::ErrorKind::TimedOut);
            }
            return;
        }
        let mut is_unwanted = false;
        while let Some((_, segment)) = receiver
            .flying
            .pop_front_if(|(at, it)| *at <= now && !is_dropped(it))
        {
            match segment {
                Segment::Bytes(bytes) => {
                    self.trace.note_delivery(from, to, &bytes);
                    if receiver.is_held && receiver.broken.is_none() {
                        receiver.inbox.extend(bytes);
                    } else {
                        receiver.unread -= bytes.len();
                        is_unwanted = true;
                    }
                }
                Segment::End => {
                    self.trace.note_delivery(from, to, b"end");
                    receiver.ended = true;
                }
                Segment::Reset => {
                    self.trace.note_delivery(from, to, b"reset");
                    receiver.break_with(io::ErrorKind::ConnectionReset);
                }
            }
            wake(&mut receiver.reader);
        }
        if is_unwanted {
            self.send(id, 1 - side, Segment::Reset);
        }
        self.forget_if_over(id);
    }

    /// Accepts or refuses a connection request, if it has arrived.
    fn answer_request(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let (from, to) = (connection.sides[0].node, connection.sides[1].node);
        let is_blocked = self.blocked.contains(&(from, to))
            || self.blocked.contains(&(to, from))
            || self.filtered.contains(&(from, to));
        let has_arrived = |(at, _): &mut (Instant, _)| *at <= Instant::now() && !is_blocked;
        let Some((_, address)) = connection.requested.take_if(has_arrived) else {
            return;
        };
        let [client, server] = &mut connection.sides;
        let is_refused = self.refused.contains(&(from, to));
        let listening = self.listeners.get_mut(&address);
        match listening.filter(|it| !is_refused && (!it.is_local || from == to)) {
            Some(listening) => {
                self.trace.note_delivery(from, to, b"connect");
                server.is_held = true;
                // An ephemeral port that is currently unused.
                let port = 10_000 + u16::try_from(id % 50_000).unwrap_or(0);
                let peer = SocketAddr::new(address_of(from), port);
                listening.waiting.push_back((id, peer));
                wake(&mut listening.acceptor);
                wake(&mut client.reader);
            }
            None => {
                self.trace.note_delivery(to, from, b"refused");
                client.break_with(io::ErrorKind::ConnectionRefused);
            }
        }
    }

    /// Delivers everything that is due, and returns the time of the next event.
    fn deliver_due(&mut self) -> Option<Instant> {
        let now = Instant::now();
        while let Some(entry) = self.due.first_entry() {
            let (at, _) = *entry.key();
            if at > now {
                return Some(at);
            }
            let id = entry.remove();
            self.answer_request(id);
            self.arrive(id, 0);
            self.arrive(id, 1);
        }
        None
    }

    fn forget_if_over(&mut self, id: u64) {
        let is_over =
            |side: &Side| !side.is_held && (side.broken.is_some() || side.flying.is_empty());
        let connection = self.connections.get(&id);
        if connection.is_some_and(|connection| connection.sides.iter().all(is_over)) {
            self.connections.remove(&id);
        }
    }
}

/// One node's network interface.
struct Nic {
    node: Node,
    network: SimNetwork,
}

impl fmt::Debug for Nic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Nic({})", self.node)
    }
}

impl Nic {
    /// Resolves `host:port` with the name service.
    fn look_up(&self, address: &str) -> Option<SocketAddr> {
        let (host, port) = address.rsplit_once(':')?;
        let wires = self.network.0.lock();
        let address = match host {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            name => address_of(*wires.names.get(name)?.last()?),
        };
        Some(SocketAddr::new(address, port.parse().ok()?))
    }
}

impl Network for Nic {
    fn listen(&self, address: SocketAddr, _backlog: u32) -> io::Result<Listener> {
        let own = address_of(self.node);
        let is_local = address.ip().is_loopback();
        if !is_local && !address.ip().is_unspecified() && address.ip() != own {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        let address = SocketAddr::new(own, address.port());
        let mut wires = self.network.0.lock();
        if wires.listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let number = wires.number();
        let listening = Listening {
            number,
            is_local,
            waiting: VecDeque::new(),
            acceptor: None,
        };
        wires.listeners.insert(address, listening);
        Ok(Listener::Simulated(Arc::new(ListeningEnd {
            network: self.network.clone(),
            address,
            number,
        })))
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            if let Ok(address) = address.parse() {
                return Ok(vec![address]);
            }
            let fault = self.network.0.lock().name_services.get(&self.node).copied();
            match fault {
                Some(NameService::Slow(delay)) => sleep(delay).await,
                Some(NameService::Down(delay)) => {
                    sleep(delay).await;
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Some(NameService::OwnNameIsLoopback) | None => {}
            }
            let mut found = self.look_up(address).ok_or(io::ErrorKind::NotFound)?;
            let is_own = found.ip() == address_of(self.node);
            if is_own && matches!(fault, Some(NameService::OwnNameIsLoopback)) {
                found.set_ip(Ipv4Addr::new(127, 0, 1, 1).into());
            }
            Ok(vec![found])
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            // Linux treats both as the local host.
            let is_here = address.ip().is_loopback() || address.ip().is_unspecified();
            let dialled = match is_here {
                true => SocketAddr::new(address_of(self.node), address.port()),
                false => address,
            };
            let address = self.network.0.lock().redirected.get(&dialled).copied();
            let address = address.unwrap_or(dialled);
            let Some(to) = node_of(address.ip()) else {
                return Err(io::ErrorKind::AddrNotAvailable.into());
            };
            let end = {
                let mut wires = self.network.0.lock();
                wires.dialled.insert((self.node, dialled));
                let (there, back) = ((self.node, to), (to, self.node));
                let at = Instant::now() + wires.travel_time(there) + wires.travel_time(back);
                // The accepting side has no owner yet.
                let sides = [(self.node, true), (to, false)].map(|(node, is_held)| Side {
                    node,
                    is_held,
                    ..Side::default()
                });
                let requested = Some((at, address));
                let connection = wires.number();
                let opening = Connection {
                    sides,
                    requested,
                    active_at: Some(at),
                };
                wires.connections.insert(connection, opening);
                wires.schedule(at, connection);
                End {
                    network: self.network.clone(),
                    connection,
                    side: 0,
                }
            };
            std::future::poll_fn(|context| end.poll_connected(context)).await?;
            Ok(Stream::Simulated(Arc::new(end)))
        })
    }
}

/// A program's handle to a listening socket.
struct ListeningEnd {
    network: SimNetwork,
    address: SocketAddr,
    number: u64,
}

impl SimulatedListener for ListeningEnd {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn poll_accept(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(SimulatedSocket, SocketAddr)>> {
        let mut wires = self.network.0.lock();
        let listening = wires.listeners.get_mut(&self.address);
        let Some(listening) = listening.filter(|it| it.number == self.number) else {
            return Poll::Pending;
        };
        let Some((connection, peer)) = listening.waiting.pop_front() else {
            listening.acceptor = Some(context.waker().clone());
            return Poll::Pending;
        };
        let end = End {
            network: self.network.clone(),
            connection,
            side: 1,
        };
        Poll::Ready(Ok((Arc::new(end), peer)))
    }
}

impl Drop for ListeningEnd {
    fn drop(&mut self) {
        let mut wires = self.network.0.lock();
        let is_ours = |it: &Listening| it.number == self.number;
        if wires.listeners.get(&self.address).is_some_and(is_ours)
            && let Some(listening) = wires.listeners.remove(&self.address)
        {
            for (connection, _) in listening.waiting {
                wires.let_go(connection, 1);
            }
        }
    }
}

/// A program's handle to one side of a connection.
struct End {
    network: SimNetwork,
    connection: u64,
    side: usize,
}

impl Wires {
    /// Returns the side that `end` owns, and its peer.
    fn held(&mut self, end: &End) -> (&mut Side, &mut Side) {
        let connection = self.connections.get_mut(&end.connection);
        let connection = connection.expect("a connection is there for as long as it is held");
        connection.facing(end.side)
    }

    /// Shuts down a side for writing.
    fn shut_down(&mut self, id: u64, side: usize) {
        if let Some(connection) = self.connections.get_mut(&id) {
            let this = &mut connection.sides[side];
            if !std::mem::replace(&mut this.has_shut_down, true) && this.broken.is_none() {
                self.send(id, 1 - side, Segment::End);
            }
        }
    }

    /// Closes a side that its owner has dropped.
    fn let_go(&mut self, id: u64, side: usize) {
        self.shut_down(id, side);
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        // Cancel the connection request if it is still pending.
        connection.requested = None;
        let this = &mut connection.sides[side];
        this.is_held = false;
        // Closing with unread data sends a reset, as a kernel does.
        if !this.inbox.is_empty() && this.broken.is_none() {
            this.inbox.clear();
            self.send(id, 1 - side, Segment::Reset);
        }
        self.forget_if_over(id);
    }
}

impl End {
    fn poll_connected(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut wires = self.network.0.lock();
        let is_answered = wires.connections[&self.connection].requested.is_none();
        let (this, _) = wires.held(self);
        match this.broken {
            Some(kind) => Poll::Ready(Err(kind.into())),
            None if is_answered => Poll::Ready(Ok(())),
            None => {
                this.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl SimulatedStream for End {
    fn poll_read(&self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut wires = self.network.0.lock();
        let (this, sender) = wires.held(self);
        if !this.inbox.is_empty() {
            let (front, _) = this.inbox.as_slices();
            let length = front.len().min(into.remaining());
            into.put_slice(&front[..length]);
            this.inbox.drain(..length);
            this.unread -= length;
            wake(&mut sender.writer);
        } else if let Some(kind) = this.broken {
            return Poll::Ready(Err(kind.into()));
        } else if !this.ended {
            this.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.network.0.lock().held(self).0.writer = Some(context.waker().clone());
                Poll::Pending
            }
            written => Poll::Ready(written),
        }
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut wires = self.network.0.lock();
        let (this, receiver) = wires.held(self);
        let room = WINDOW.saturating_sub(receiver.unread);
        match this.broken {
            _ if bytes.is_empty() => return Ok(0),
            Some(kind) => return Err(kind.into()),
            None if this.has_shut_down => return Err(io::ErrorKind::BrokenPipe.into()),
            None if room == 0 => return Err(io::ErrorKind::WouldBlock.into()),
            None => {}
        }
        let (length, way) = (room.min(bytes.len()), (this.node, receiver.node));
        let rate = wires
            .links
            .get(&way)
            .and_then(|it| it.faults.bytes_per_second);
        for segment in bytes[..length].chunks(rate.map_or(length, |_| PACED_SEGMENT)) {
            wires.send(
                self.connection,
                1 - self.side,
                Segment::Bytes(segment.to_vec()),
            );
        }
        Ok(length)
    }

    fn shutdown(&self) {
        let mut wires = self.network.0.lock();
        wires.shut_down(self.connection, self.side);
    }

    fn give_up_after(&self, patience: Duration) {
        self.network.0.lock().held(self).0.patience = Some(patience);
    }
}

impl Drop for End {
    fn drop(&mut self) {
        let mut wires = self.network.0.lock();
        wires.let_go(self.connection, self.side);
    }
}
