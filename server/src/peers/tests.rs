//! Tests of both sides of the peer port on one machine: refusals, timeouts and failures.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_ports::reserve_port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::dialer::HostCheck;
use super::dialer::link_state::PROGRESS_TIMEOUT;
use super::listener::PeerPort;
use super::wire::{FrameReader, FrameWriter, Hello, Kind, Standing, VERSIONS, send_first_frame};
use super::*;
use crate::system::network::{Listener, Network, Stream, SystemNetwork};

/// A generous timeout for any operation on one machine.
const PATIENCE: Duration = Duration::from_secs(10);
const BALLOT: Ballot = Ballot {
    term: 4,
    server: 1,
    won: true,
};

/// A policy that refuses peers whenever `refuses` is set.
#[derive(Debug)]
struct TestPolicy {
    me: Option<PeerIdentity>,
    refuses: Mutex<Option<Refusal>>,
    handshakes: Mutex<usize>,
}

impl TestPolicy {
    fn of(server: u64) -> Arc<Self> {
        Arc::new(Self {
            me: Some(PeerIdentity {
                cluster: 1,
                server,
                incarnation: 10 + server,
                run: 0,
            }),
            refuses: Mutex::default(),
            handshakes: Mutex::default(),
        })
    }
}

impl PeerPolicy for TestPolicy {
    fn own_identity(&self) -> Option<PeerIdentity> {
        self.me
    }

    fn admit(&self, _: PeerIdentity) -> Result<(), Refusal> {
        *self.handshakes.lock() += 1;
        self.refuses.lock().clone().map_or(Ok(()), Err)
    }

    fn status(&self, asked: StatusAsked) -> ServerStatus {
        ServerStatus {
            cluster: asked.cluster,
            ..ServerStatus::of(2, Standing::New)
        }
    }
}

/// A service that responds immediately, except to requests that a test holds back.
#[derive(Debug)]
struct TestService {
    release: Notify,
    held: mpsc::UnboundedSender<()>,
    forwarded: mpsc::UnboundedSender<(u64, u64, Vec<BytesMut>)>,
}

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Number {
    value: u64,
}

struct TestSnapshot(Vec<u8>);

impl Incoming for TestSnapshot {
    async fn write(mut self, bytes: BytesMut) -> Result<Self, ServiceError> {
        self.0.extend_from_slice(&bytes);
        Ok(self)
    }

    async fn replaced(&mut self) {
        std::future::pending::<()>().await;
    }

    async fn finish(self) -> Result<SnapshotTaken, ServiceError> {
        Ok(SnapshotTaken { ballot: BALLOT })
    }
}

impl Service for TestService {
    type Incoming = TestSnapshot;
    type Forwarded = TestForwarded;

    fn time_ms(&self) -> i64 {
        0
    }

    /// Holds back requests without a previous entry.
    async fn append(&self, _: u64, append: Append) -> Result<Appended, ServiceError> {
        if append.previous.is_none() {
            self.held.send(()).ok();
            self.release.notified().await;
        }
        Ok(Appended::UpTo(append.previous))
    }

    async fn vote(&self, asked: VoteAsked) -> Result<Voted, ServiceError> {
        Ok(Voted {
            ballot: asked.candidate,
            granted: true,
            last: asked.last,
        })
    }

    async fn pre_vote(&self, _: VoteAsked) -> Result<Voted, ServiceError> {
        Err(ServiceError("no".to_owned()))
    }

    async fn transfer(&self, _: Transfer) -> Result<Transferred, ServiceError> {
        Ok(Transferred::Accepted)
    }

    async fn begin_snapshot(
        &self,
        _: Ballot,
        _: Option<LogPosition>,
    ) -> Result<Result<TestSnapshot, SnapshotTaken>, ServiceError> {
        Ok(Ok(TestSnapshot(Vec::new())))
    }

    /// Holds back requests about session 0.
    async fn answer(&self, from: u64, request: PeerRequest) -> PeerResponse {
        let PeerRequest::ReadIndex { touched } = request else {
            return PeerResponse::NotLeader;
        };
        if touched == [0] {
            self.held.send(()).ok();
            self.release.notified().await;
        }
        confirmed(from * 100 + touched.len() as u64)
    }

    async fn answer_extra(
        &self,
        from: u64,
        request: ExtraRequest,
    ) -> Result<ExtraResponse, ServiceError> {
        match request.name() {
            "Add" => ExtraResponse::new(&Number {
                value: from + request.decode::<Number>()?.value,
            }),
            _ => Err(request.unknown()),
        }
    }

    async fn rejoin(&self, rejoin: Rejoin, _: SocketAddr) -> PeerResponse {
        confirmed(rejoin.incarnation)
    }

    fn open_forwarded(self: &Arc<Self>, from: u64, term: u64) -> TestForwarded {
        TestForwarded {
            service: Arc::clone(self),
            from,
            term,
        }
    }
}

struct TestForwarded {
    service: Arc<TestService>,
    from: u64,
    term: u64,
}

impl Forwarded for TestForwarded {
    async fn take(&mut self, commands: Vec<BytesMut>) -> Result<(), String> {
        if commands.is_empty() {
            return Err("enough".to_owned());
        }
        let taken = (self.from, self.term, commands);
        self.service.forwarded.send(taken).ok();
        Ok(())
    }

    async fn refused(&self) {
        std::future::pending::<()>().await;
    }
}

/// Server 2, listening.
struct Host {
    policy: Arc<TestPolicy>,
    service: Arc<TestService>,
    port: Arc<PeerPort<TestService>>,
    address: String,
    held: mpsc::UnboundedReceiver<()>,
    forwarded: mpsc::UnboundedReceiver<(u64, u64, Vec<BytesMut>)>,
    _stop: DropGuard,
}

async fn host() -> Host {
    let host = host_not_open().await;
    host.port.open(Arc::clone(&host.service));
    host
}

/// Starts server 2, and returns it with the `Peers` of server 1, which dials it.
async fn host_and_peers() -> (Host, Peers) {
    let host = host().await;
    let peers = peers(&TestPolicy::of(1), &host.address);
    (host, peers)
}

async fn host_not_open() -> Host {
    host_with(Links::default(), None).await
}

/// Starts server 2. With `peers`, it checks which process responds at the address of a server that
/// connects.
async fn host_with(links: Links, peers: Option<Peers>) -> Host {
    host_as(TestPolicy::of(2), links, peers).await
}

async fn host_as(policy: Arc<TestPolicy>, links: Links, peers: Option<Peers>) -> Host {
    let mut port = PeerPort::new(Arc::<TestPolicy>::clone(&policy), 2, links);
    if let Some(peers) = peers {
        port = port.with_peers(peers);
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (held_sender, held) = mpsc::unbounded_channel();
    let (forwarded_sender, forwarded) = mpsc::unbounded_channel();
    let service = Arc::new(TestService {
        release: Notify::new(),
        held: held_sender,
        forwarded: forwarded_sender,
    });
    let port = Arc::new(port);
    let stop = CancellationToken::new();
    tokio::spawn(Arc::clone(&port).serve(Listener::Tcp(listener), stop.clone()));
    Host {
        policy,
        service,
        port,
        address,
        held,
        forwarded,
        _stop: stop.drop_guard(),
    }
}

/// Returns a dialler for server 2 at `address`.
fn peers(policy: &Arc<TestPolicy>, address: &str) -> Peers {
    peers_with(policy, 2, &[address])
}

/// Returns a dialler for `server` at `addresses`.
fn peers_with(policy: &Arc<TestPolicy>, server: u64, addresses: &[&str]) -> Peers {
    let addresses = addresses.iter().map(|address| (*address).to_owned());
    let book = AddressBook::new(BTreeMap::from([(server, addresses.collect())]));
    let (policy, network) = (Arc::<TestPolicy>::clone(policy), Arc::new(SystemNetwork));
    let peers = Peers::new(policy, network, Arc::new(book));
    peers.set_members(&BTreeSet::from([server]));
    peers
}

/// Asks server 2 for a read index.
async fn ask(
    peers: &Peers,
    touched: &[i64],
    patience: Duration,
) -> Result<PeerResponse, PeerError> {
    let touched = touched.to_vec();
    let request = PeerRequest::ReadIndex { touched };
    peers.ask(2, request, patience).await
}

/// The response to a read index request.
fn confirmed(index: u64) -> PeerResponse {
    let expiring = Vec::new();
    PeerResponse::Confirmed { index, expiring }
}

/// Asks server 2 for a vote.
async fn ask_vote(peers: &Peers, kind: Kind) -> Result<Voted, PeerError> {
    let asked = VoteAsked {
        candidate: BALLOT,
        last: None,
        transfer: false,
    };
    let voted = peers.request(2, kind, &asked, Kind::Voted, PATIENCE);
    voted.await
}

/// Returns an address on which nothing listens.
fn nowhere() -> String {
    format!("127.0.0.1:{}", reserve_port())
}

fn append(index: u64) -> Append {
    Append {
        leader: BALLOT,
        previous: (index > 0).then_some(LogPosition { term: 1, index }),
        committed: None,
        entries: Vec::new(),
    }
}

async fn call(lane: &mut RpcLane, index: u64, patience: Duration) -> Result<Appended, PeerError> {
    let message = append(index);
    lane.call(Kind::Append, &message, Kind::Appended, patience)
        .await
}

fn late(patience: Duration) -> PeerError {
    let server = 2;
    PeerError::Late { server, patience }
}

fn up_to(index: u64) -> Appended {
    Appended::UpTo(Some(LogPosition { term: 1, index }))
}

fn refusal_of<T: Debug>(result: Result<T, PeerError>) -> Refusal {
    match result {
        Err(PeerError::Refused { server: 2, refusal }) => refusal,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn extra_request_tolerates_new_fields_and_an_unknown_one_does_not_affect_others() {
    #[derive(serde::Serialize)]
    struct Newer {
        added: bool,
        value: u64,
    }
    let (mut host, peers) = host_and_peers().await;
    let newer = Newer {
        added: true,
        value: 6,
    };
    // In flight on the same connection while the others fail.
    let held = ask(&peers, &[0], PATIENCE);
    let others = async {
        host.held.recv().await.unwrap();
        let unknown = peers
            .ask_extra::<Number>(2, "Later", &newer, PATIENCE)
            .await;
        assert!(
            matches!(unknown, Err(PeerError::Failed { reason, .. }) if reason.contains("Later"))
        );
        let malformed = peers.ask_extra::<Number>(2, "Add", &"six", PATIENCE).await;
        assert!(matches!(malformed, Err(PeerError::Failed { .. })));
        let sum = peers.ask_extra(2, "Add", &newer, PATIENCE).await;
        assert_eq!(sum, Ok(Number { value: 7 }));
        host.service.release.notify_one();
    };
    assert_eq!(tokio::join!(held, others).0, Ok(confirmed(101)));
}

#[tokio::test]
async fn requests_votes_and_appends_get_responses() {
    let (_host, peers) = host_and_peers().await;
    let answer = ask(&peers, &[7, 8], PATIENCE).await.unwrap();
    assert_eq!(answer, confirmed(102));
    assert!(ask_vote(&peers, Kind::Vote).await.unwrap().granted);
    let mut lane = peers.lane(2, Lane::Replication);
    assert_eq!(call(&mut lane, 5, PATIENCE).await.unwrap(), up_to(5));
    assert_eq!(call(&mut lane, 6, PATIENCE).await.unwrap(), up_to(6));
}

#[tokio::test]
async fn commit_reaches_the_service_and_gets_no_response() {
    let (mut host, peers) = host_and_peers().await;
    let mut lane = peers.lane(2, Lane::Replication);
    assert!(!lane.try_queue_commit(&append(0)), "not connected");
    lane.open().await.unwrap();
    assert!(lane.try_queue_commit(&append(0)));
    lane.flush().await;
    host.held.recv().await.unwrap();
    host.service.release.notify_one();
    let call = lane.send(Kind::Append, &append(6)).await.unwrap();
    let response = lane.response(Kind::Appended, PATIENCE).await;
    assert_eq!(response, Ok((call, up_to(6))));
}

#[tokio::test]
async fn service_error_reaches_the_caller_as_failed() {
    let (_host, peers) = host_and_peers().await;
    let voted = ask_vote(&peers, Kind::PreVote).await;
    let reason = "no".to_owned();
    assert_eq!(voted, Err(PeerError::Failed { server: 2, reason }));
}

#[tokio::test]
async fn a_refusal_reaches_the_caller_with_its_reason() {
    let host = host().await;
    for code in [
        RefusalCode::Cluster,
        RefusalCode::ReusedId,
        RefusalCode::Stranger,
    ] {
        let refusal = Refusal::new(code, "a reason");
        *host.policy.refuses.lock() = Some(refusal.clone());
        let peers = peers(&TestPolicy::of(1), &host.address);
        assert_eq!(refusal_of(ask(&peers, &[], PATIENCE).await), refusal);
        let mut lane = peers.lane(2, Lane::Heartbeat);
        assert_eq!(refusal_of(call(&mut lane, 1, PATIENCE).await), refusal);
        let forward = peers.open_forward(2, 1, PATIENCE).await;
        assert_eq!(refusal_of(forward), refusal);
    }
    // The policy is consulted on every handshake.
    *host.policy.refuses.lock() = None;
    let peers = peers(&TestPolicy::of(1), &host.address);
    ask(&peers, &[], PATIENCE).await.unwrap();
}

/// The server that answers may not be the intended one.
#[tokio::test]
async fn dialler_applies_its_own_policy() {
    let host = host().await;
    let policy = TestPolicy::of(1);
    let refusal = Refusal::new(RefusalCode::ReusedId, "not that one");
    *policy.refuses.lock() = Some(refusal.clone());
    let peers = peers(&policy, &host.address);
    assert_eq!(refusal_of(ask(&peers, &[], PATIENCE).await), refusal);
}

#[tokio::test]
async fn server_dialled_under_another_id_refuses() {
    let host = host().await;
    let peers = peers_with(&TestPolicy::of(1), 3, &[&host.address]);
    let error = peers.ask(3, PeerRequest::Digests, PATIENCE).await;
    let Err(PeerError::Refused { server: 3, refusal }) = error else {
        panic!("{error:?}");
    };
    assert_eq!(refusal.code, RefusalCode::WrongServer);
    for server in ["server 1", "server 2", "server 3"] {
        assert!(refusal.reason.contains(server), "{}", refusal.reason);
    }
}

#[tokio::test]
async fn starting_server_refuses_handshakes_but_answers_status_requests() {
    let host = host_not_open().await;
    let peers = peers(&TestPolicy::of(1), &host.address);
    let refusal = refusal_of(ask(&peers, &[], PATIENCE).await);
    assert_eq!(refusal.code, RefusalCode::Starting);
    let asked = StatusAsked {
        server: 1,
        cluster: 78,
        run: 0,
        zookeeper_zxid: None,
    };
    let status = peers.status(2, asked).await.unwrap();
    assert_eq!((status.server, status.cluster), (2, 78));
    host.port.open(Arc::clone(&host.service));
    ask(&peers, &[], PATIENCE).await.unwrap();
}

#[tokio::test]
async fn refused_server_can_still_request_a_rejoin() {
    let host = host().await;
    *host.policy.refuses.lock() = Some(Refusal::new(RefusalCode::ReusedId, "no"));
    let rejoin = Rejoin {
        cluster: 1,
        server: 1,
        incarnation: 99,
        run: Some(7),
    };
    let peers = peers(&TestPolicy::of(1), &host.address);
    let answer = peers.rejoin(2, rejoin).await.unwrap();
    assert_eq!(answer, confirmed(99));
}

async fn say_hello(address: &str, hello: Hello) -> wire::Frame {
    let (reader, writer) = TcpStream::connect(address).await.unwrap().into_split();
    let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
    send_first_frame(&mut writer, Kind::Hello, &hello)
        .await
        .unwrap();
    reader.next().await.unwrap().unwrap()
}

#[tokio::test]
async fn handshake_picks_the_newest_common_version_or_refuses() {
    let host = host().await;
    let hello = |versions| Hello {
        versions,
        lane: Lane::Control,
        from: TestPolicy::of(1).me.unwrap(),
        to: 2,
        term: 0,
    };
    let answer = say_hello(&host.address, hello((VERSIONS.1 + 1, VERSIONS.1 + 2))).await;
    assert_eq!(answer.kind, Kind::Refused);
    let refusal: Refusal = answer.decode().unwrap();
    assert_eq!(refusal.code, RefusalCode::Version);
    let reason = &refusal.reason;
    for version in [VERSIONS.0, VERSIONS.1, VERSIONS.1 + 1, VERSIONS.1 + 2] {
        assert!(reason.contains(&format!(" {version}")), "{reason}");
    }

    let answer = say_hello(&host.address, hello((VERSIONS.0, VERSIONS.1 + 5))).await;
    assert_eq!(answer.kind, Kind::Welcome);
    let welcome: wire::Welcome = answer.decode().unwrap();
    assert_eq!(welcome.version, VERSIONS.1);
    assert_eq!(Some(welcome.host), host.policy.me);
}

/// Sends the first frame of a connection without a checksum, as releases before 0.3.0 do. Returns the response.
async fn open_as_old_release(address: &str, kind: Kind, body: &[u8]) -> wire::Frame {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = u32::try_from(9 + body.len()).unwrap().to_be_bytes();
    let bytes = [&b"QuPeers\x01"[..], &length, &[kind as u8], &[0; 8], body].concat();
    stream.write_all(&bytes).await.unwrap();
    FrameReader::new(stream).next().await.unwrap().unwrap()
}

/// The `Hello` of server 1 for the control lane of server 2, with protocol versions 1 to `newest`.
fn old_hello(newest: u8) -> Vec<u8> {
    [
        &b"\x95\x92\x01"[..],
        &[newest],
        b"\x04\x94\x01\x01\x0b\0\x02\0",
    ]
    .concat()
}

#[track_caller]
fn assert_names_the_upgrade_path(reason: &str) {
    for fact in ["server 1 ", "to 0.6 first", "stop all servers"] {
        assert!(reason.contains(fact), "{reason}");
    }
}

#[tokio::test]
async fn every_request_of_an_old_release_is_refused_with_the_upgrade_path() {
    for host in [host().await, host_not_open().await] {
        let hellos = [1, 2, 3].map(|newest| (Kind::Hello, old_hello(newest)));
        let probe = (Kind::Probe, b"\x92\x05\x01".to_vec());
        for (kind, body) in hellos.into_iter().chain([probe]) {
            let response = open_as_old_release(&host.address, kind, &body).await;
            assert_eq!(response.kind, Kind::Refused);
            let refusal: Refusal = response.decode().unwrap();
            assert_eq!(refusal.code, RefusalCode::Version);
            assert_names_the_upgrade_path(&refusal.reason);
        }
        let response = open_as_old_release(&host.address, Kind::Rejoin, b"\x93\x05\x01\x08").await;
        match response.decode().unwrap() {
            PeerResponse::Refused { reason } => assert_names_the_upgrade_path(&reason),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn release_0_6_is_welcomed_and_release_0_5_is_refused_with_the_upgrade_path() {
    let host = host().await;
    let hello = |versions| Hello {
        versions,
        lane: Lane::Control,
        from: TestPolicy::of(1).me.unwrap(),
        to: 2,
        term: 0,
    };
    let response = say_hello(&host.address, hello((4, 5))).await;
    assert_eq!(response.decode::<wire::Welcome>().unwrap().version, 5);

    let response = say_hello(&host.address, hello((1, 4))).await;
    assert_eq!(response.kind, Kind::Refused);
    let refusal: Refusal = response.decode().unwrap();
    assert_eq!(refusal.code, RefusalCode::Version);
    assert_names_the_upgrade_path(&refusal.reason);

    // A refusal of its probe would name the wrong versions.
    let stream = TcpStream::connect(&host.address).await.unwrap();
    let (mut reader, mut writer) = frame::opening(stream.into_split());
    let sent = send_first_frame(&mut writer, Kind::Probe, &(5, 1));
    sent.await.unwrap();
    assert!(reader.next().await.unwrap().is_none());
}

/// That reason makes it check whether its ensemble was replaced.
#[tokio::test]
async fn old_release_of_another_ensemble_is_refused_for_its_ensemble() {
    let host = host().await;
    let refusal = Refusal::new(RefusalCode::Cluster, "another ensemble");
    *host.policy.refuses.lock() = Some(refusal.clone());
    let response = open_as_old_release(&host.address, Kind::Hello, &old_hello(3)).await;
    assert_eq!(response.decode::<Refusal>().unwrap(), refusal);
}

#[tokio::test]
async fn slow_control_request_does_not_delay_others() {
    let (mut host, peers) = host_and_peers().await;
    let slow = tokio::spawn({
        let peers = peers.clone();
        async move { ask(&peers, &[0], PATIENCE).await }
    });
    host.held.recv().await.unwrap();
    ask(&peers, &[1], PATIENCE).await.unwrap();
    assert!(!slow.is_finished());
    host.service.release.notify_one();
    slow.await.unwrap().unwrap();
}

/// The receiver reports progress, so the connection does not count as silent.
#[tokio::test]
async fn request_may_outlast_the_progress_timeout() {
    let (mut host, peers) = host_and_peers().await;
    let begun = Instant::now();
    let asking = tokio::spawn(async move { ask(&peers, &[0], PATIENCE).await });
    host.held.recv().await.unwrap();
    tokio::time::sleep_until(begun + PROGRESS_TIMEOUT * 2).await;
    host.service.release.notify_one();
    asking.await.unwrap().unwrap();
}

/// The Raft library drops a heartbeat that takes too long, and the next one must succeed.
#[tokio::test]
async fn cancelled_call_neither_breaks_its_lane_nor_answers_the_next_call() {
    let (mut host, peers) = host_and_peers().await;
    let mut lane = peers.lane(2, Lane::Heartbeat);
    call(&mut lane, 1, PATIENCE).await.unwrap();
    tokio::select! {
        biased;
        _ = host.held.recv() => {}
        answered = call(&mut lane, 0, PATIENCE) => panic!("{answered:?}"),
    }
    host.service.release.notify_one();
    assert_eq!(call(&mut lane, 9, PATIENCE).await.unwrap(), up_to(9));
}

#[tokio::test]
async fn appends_are_pipelined_and_answered_in_order() {
    let (mut host, peers) = host_and_peers().await;
    let mut lane = peers.lane(2, Lane::Replication);
    let mut calls = Vec::new();
    for index in [0, 0, 7] {
        calls.push(lane.send(Kind::Append, &append(index)).await.unwrap());
    }
    let both_begun = async { (host.held.recv().await, host.held.recv().await) };
    tokio::select! {
        _ = both_begun => {}
        answered = lane.response::<Appended>(Kind::Appended, PATIENCE) => panic!("{answered:?}"),
    }
    host.service.release.notify_waiters();
    let mut answers = Vec::new();
    while answers.len() < calls.len() {
        answers.push(lane.response(Kind::Appended, PATIENCE).await.unwrap());
    }
    let expected = [Appended::UpTo(None), Appended::UpTo(None), up_to(7)];
    assert_eq!(answers, calls.into_iter().zip(expected).collect::<Vec<_>>());
}

/// Returns a listener that accepts connections but never responds, like a stopped process.
async fn mute() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test]
async fn requests_to_a_hung_server_time_out() {
    let (_listener, address) = mute().await;
    let peers = peers(&TestPolicy::of(1), &address);
    // From here on, time is virtual.
    tokio::time::pause();
    let begun = Instant::now();
    let patience = Duration::from_millis(200);
    let error = ask(&peers, &[], patience).await.unwrap_err();
    assert_eq!(error, late(patience));
    let mut lane = peers.lane(2, Lane::Replication);
    let error = call(&mut lane, 1, PATIENCE).await.unwrap_err();
    assert!(error.is_unsent(), "{error}");
    let error = peers.open_forward(2, 1, patience).await.unwrap_err();
    assert!(matches!(error, PeerError::Late { .. }), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(3));
}

/// Admits the host until it is told to refuse.
#[derive(Debug, Default)]
struct TestCheck(Mutex<Option<Refusal>>);

impl HostCheck for TestCheck {
    fn check(&self, _: PeerIdentity) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(std::future::ready(
            self.0.lock().clone().map_or(Ok(()), Err),
        ))
    }
}

#[tokio::test]
async fn a_lane_outlasts_its_borrowers_and_each_of_them_checks_the_host() {
    let (host, peers) = host_and_peers().await;
    let check = Arc::new(TestCheck::default());
    let borrow = || peers.shared_lane(2, Lane::Replication, Arc::clone(&check) as _);
    let (mut first, mut second) = (borrow(), borrow());
    call(&mut first, 1, PATIENCE).await.unwrap();
    // Only the existing connection works from now on.
    *host.policy.refuses.lock() = Some(Refusal::new(RefusalCode::Starting, "no"));
    assert_eq!(call(&mut second, 3, PATIENCE).await, Ok(up_to(3)));
    let taken_over = call(&mut first, 4, PATIENCE).await.unwrap_err();
    assert!(taken_over.is_unsent(), "{taken_over}");
    drop(second);

    for code in [RefusalCode::Starting, RefusalCode::ReusedId] {
        assert_eq!(call(&mut borrow(), 5, PATIENCE).await, Ok(up_to(5)));
        let refusal = Refusal::new(code, "another data directory");
        *check.0.lock() = Some(refusal.clone());
        assert_eq!(refusal_of(call(&mut borrow(), 6, PATIENCE).await), refusal);
        *check.0.lock() = None;
    }
    assert_eq!(
        refusal_of(call(&mut borrow(), 7, PATIENCE).await).reason,
        "no"
    );
}

#[tokio::test]
async fn the_next_borrower_gets_no_response_to_an_abandoned_request() {
    let (mut host, peers) = host_and_peers().await;
    let borrow = || peers.shared_lane(2, Lane::Replication, Arc::new(TestCheck::default()));
    let mut first = borrow();
    tokio::select! {
        _ = host.held.recv() => {}
        answered = call(&mut first, 0, PATIENCE) => panic!("{answered:?}"),
    }
    *host.policy.refuses.lock() = Some(Refusal::new(RefusalCode::Starting, "no"));
    drop(first);
    let mut second = borrow();
    let sent = second.send(Kind::Append, &append(9)).await.unwrap();
    host.service.release.notify_one();
    let response = second.response(Kind::Appended, PATIENCE).await;
    assert_eq!(response, Ok((sent, up_to(9))));
}

#[tokio::test]
async fn restarted_server_is_reached_without_a_long_backoff() {
    let address = nowhere();
    let peers = peers(&TestPolicy::of(1), &address);
    let mut lane = peers.lane(2, Lane::Replication);
    let error = call(&mut lane, 1, PATIENCE).await.unwrap_err();
    assert!(matches!(error, PeerError::Unreachable { .. }), "{error:?}");

    let listener = TcpListener::bind(&address).await.unwrap();
    let port = host().await.port;
    tokio::spawn(port.serve(Listener::Tcp(listener), CancellationToken::new()));
    // A paused clock does not auto-advance while a blocking task runs, so no backoff can end after
    // this advance.
    tokio::time::pause();
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(PATIENCE));
    tokio::time::advance(Duration::from_millis(200)).await;
    let begun = Instant::now();
    call(&mut lane, 1, PATIENCE).await.unwrap();
    assert_eq!(begun.elapsed(), Duration::ZERO);
    tokio::time::resume();
    ask(&peers, &[], PATIENCE).await.unwrap();
}

#[tokio::test]
async fn request_to_a_non_member_fails() {
    let (_host, peers) = host_and_peers().await;
    ask(&peers, &[], PATIENCE).await.unwrap();
    peers.set_members(&BTreeSet::new());
    let error = ask(&peers, &[], PATIENCE).await.unwrap_err();
    assert_eq!(error, PeerError::Unknown(2));
}

#[tokio::test]
async fn request_to_a_member_without_an_address_fails() {
    let peers = peers_with(&TestPolicy::of(1), 2, &[]);
    let error = ask(&peers, &[], PATIENCE).await.unwrap_err();
    assert_eq!(error, PeerError::Nowhere(2));
}

#[tokio::test]
async fn a_server_with_several_addresses_is_reached_at_the_first_that_answers() {
    let host = host().await;
    let peers = peers_with(&TestPolicy::of(1), 2, &[&nowhere(), &host.address]);
    ask(&peers, &[], PATIENCE).await.unwrap();
}

#[tokio::test]
async fn a_member_that_a_reconfig_has_moved_is_found_at_its_new_address() {
    let host = host().await;
    let peers = peers(&TestPolicy::of(1), &nowhere());
    ask(&peers, &[], PATIENCE).await.unwrap_err();
    let moved = BTreeMap::from([(2, host.address.clone())]);
    peers.book().set_agreed(moved);
    ask(&peers, &[], PATIENCE).await.unwrap();
}

/// A cloned machine has the id, the data and the vote of the original.
#[tokio::test]
async fn only_the_process_at_the_configured_address_is_admitted_among_clones() {
    let first = host().await;
    let asked = peers_with(&TestPolicy::of(1), 2, &[&first.address]);
    let host = host_with(Links::default(), Some(asked)).await;
    host.port.open(Arc::clone(&host.service));
    let hello = |run| Hello {
        versions: VERSIONS,
        lane: Lane::Control,
        from: PeerIdentity {
            cluster: 1,
            server: 2,
            incarnation: 12,
            run,
        },
        to: 2,
        term: 0,
    };
    let copy = say_hello(&host.address, hello(7)).await;
    assert_eq!(copy.kind, Kind::Refused);
    let refusal: Refusal = copy.decode().unwrap();
    assert_eq!(refusal.code, RefusalCode::ReusedId);
    assert!(refusal.reason.contains(&first.address), "{refusal}");
    assert_eq!(say_hello(&host.address, hello(0)).await.kind, Kind::Welcome);
}

#[tokio::test]
async fn forwarded_writes_arrive_in_order_with_their_term() {
    let (mut host, peers) = host_and_peers().await;
    let mut stream = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    for number in 0..100_u32 {
        let commands = [Bytes::from(number.to_string()), Bytes::from_static(b"x")];
        stream.send(&commands).await.unwrap();
    }
    for number in 0..100_u32 {
        let (from, term, commands) = host.forwarded.recv().await.unwrap();
        assert_eq!((from, term), (1, 8));
        assert_eq!(commands, [number.to_string().as_bytes(), b"x"]);
    }
}

#[tokio::test]
async fn one_connection_forwards_the_writes_of_consecutive_terms() {
    let (mut host, peers) = host_and_peers().await;
    for term in [8, 8, 10] {
        let mut stream = peers.shared_forward(2, term, PATIENCE).await.unwrap();
        stream.send(&[Bytes::from_static(b"x")]).await.unwrap();
        assert_eq!(host.forwarded.recv().await.unwrap().1, term);
    }
    assert_eq!(*host.policy.handshakes.lock(), 1);
}

#[tokio::test]
async fn late_writes_on_an_older_connection_are_rejected() {
    let (mut host, peers) = host_and_peers().await;
    let mut old = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    let mut new = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    new.send(&[Bytes::from_static(b"marker")]).await.unwrap();
    host.forwarded.recv().await.unwrap();
    old.send(&[Bytes::from_static(b"late")]).await.unwrap();
    timeout(PATIENCE, old.ended()).await.unwrap();
    new.send(&[Bytes::from_static(b"resent")]).await.unwrap();
    let (_, _, commands) = host.forwarded.recv().await.unwrap();
    assert_eq!(commands, [b"resent".as_slice()]);
}

/// Resolves every name to one address until its name server fails. Connections reach `machine`.
#[derive(Debug)]
struct ReusedAddress {
    has_name_server: AtomicBool,
    machine: Mutex<SocketAddr>,
}

impl Network for ReusedAddress {
    fn listen(&self, _: SocketAddr, _: u32) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(
            match self.has_name_server.load(Relaxed) {
                true => Ok(vec![([127, 0, 0, 1], 1).into()]),
                false => Err(io::ErrorKind::TimedOut.into()),
            },
        ))
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Stream>> {
        SystemNetwork.connect(*self.machine.lock())
    }
}

#[tokio::test]
async fn a_remembered_address_reaches_only_the_data_directory_that_was_met_there() {
    let met = TestPolicy::of(2).me.unwrap();
    let fence = Refusal::new(RefusalCode::Cluster, "replaced");
    let successors = [
        (Some(PeerIdentity { run: 1, ..met }), None, true),
        (Some(PeerIdentity { cluster: 2, ..met }), None, false),
        (
            Some(PeerIdentity {
                incarnation: 99,
                ..met
            }),
            None,
            false,
        ),
        (None, None, false),
        (Some(met), Some(fence), false),
    ];
    for (me, refusal, is_reached) in successors {
        let first = host().await;
        let network = Arc::new(ReusedAddress {
            has_name_server: AtomicBool::new(true),
            machine: Mutex::new(first.address.parse().unwrap()),
        });
        let book = AddressBook::new([(2, vec!["peer.test:1".to_owned()])].into());
        let peers = Peers::new(TestPolicy::of(1), Arc::clone(&network) as _, Arc::new(book));
        peers.set_members(&BTreeSet::from([2]));
        peers.test_connection(2).await.unwrap();

        let policy = Arc::new(TestPolicy {
            me,
            refuses: Mutex::new(refusal),
            handshakes: Mutex::default(),
        });
        let successor = host_as(policy, Links::default(), None).await;
        successor.port.open(Arc::clone(&successor.service));
        *network.machine.lock() = successor.address.parse().unwrap();
        network.has_name_server.store(false, Relaxed);
        // Let the cached result of the last lookup expire.
        tokio::time::pause();
        tokio::time::advance(PATIENCE).await;
        tokio::time::resume();
        match peers.test_connection(2).await {
            Ok(()) => assert!(is_reached, "{me:?}"),
            Err(PeerError::Unreachable { .. }) => assert!(!is_reached, "{me:?}"),
            Err(error) => panic!("{me:?}: {error}"),
        }
    }
}

#[tokio::test]
async fn leader_reports_why_it_ends_a_forward_stream() {
    let (_host, peers) = host_and_peers().await;
    let mut stream = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    stream.send(&[]).await.unwrap();
    let ended = timeout(PATIENCE, stream.ended()).await.unwrap();
    let reason = "enough".to_owned();
    assert_eq!(ended, PeerError::Failed { server: 2, reason });
}

/// Writes on a new stream follow those on the old one, or the old one is gone.
#[tokio::test]
async fn a_new_stream_of_writes_ends_the_old_one() {
    let (mut host, peers) = host_and_peers().await;
    let mut old = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    old.send(&[Bytes::from_static(b"old")]).await.unwrap();
    host.forwarded.recv().await.unwrap();
    let mut new = peers.open_forward(2, 9, PATIENCE).await.unwrap();
    new.send(&[Bytes::from_static(b"new")]).await.unwrap();
    let (_, term, _) = host.forwarded.recv().await.unwrap();
    assert_eq!(term, 9);
    let ended = timeout(PATIENCE, old.ended()).await.unwrap();
    assert!(matches!(ended, PeerError::Failed { .. }), "{ended:?}");
    old.send(&[Bytes::from_static(b"late")]).await.ok();
    new.send(&[Bytes::from_static(b"newer")]).await.unwrap();
    let (_, _, commands) = host.forwarded.recv().await.unwrap();
    assert_eq!(commands, [b"newer".as_slice()]);
}

#[tokio::test]
async fn forward_stream_ends_when_the_peer_stops() {
    let (host, peers) = host_and_peers().await;
    let mut stream = peers.open_forward(2, 8, PATIENCE).await.unwrap();
    drop(host);
    let ended = timeout(PATIENCE, stream.ended()).await.unwrap();
    assert!(matches!(ended, PeerError::Lost { .. }), "{ended:?}");
}

#[tokio::test]
async fn foreign_protocol_closes_the_connection() {
    let host = host().await;
    let mut stream = TcpStream::connect(&host.address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    let ended = timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    // Closed or reset, as our bytes may not have been read.
    ended.expect("the connection has an end").ok();
    assert!(answer.is_empty());
}

#[tokio::test]
async fn partition_breaks_open_connections_and_blocks_new_ones_until_healed() {
    let links = Links::severable();
    let host = host_with(links.clone(), None).await;
    host.port.open(Arc::clone(&host.service));
    let peers = peers(&TestPolicy::of(1), &host.address);
    let mut lane = peers.lane(2, Lane::Heartbeat);
    ask(&peers, &[], PATIENCE).await.unwrap();
    call(&mut lane, 1, PATIENCE).await.unwrap();
    let asked = StatusAsked {
        server: 1,
        ..StatusAsked::default()
    };

    links.part(&[3], &[1, 2]);
    call(&mut lane, 2, PATIENCE).await.unwrap();
    links.part(&[2], &[1]);
    assert!(!links.are_open(1, 2));
    let lost = call(&mut lane, 3, PATIENCE).await.unwrap_err();
    assert!(matches!(lost, PeerError::Lost { server: 2, .. }), "{lost}");
    call(&mut lane, 3, PATIENCE).await.unwrap_err();
    ask(&peers, &[], PATIENCE).await.unwrap_err();
    peers.status(2, asked).await.unwrap_err();

    links.heal();
    call(&mut lane, 3, PATIENCE).await.unwrap();
    ask(&peers, &[], PATIENCE).await.unwrap();
    peers.status(2, asked).await.unwrap();
}
