//! Servers that no specification describes: they say nothing, or too much, or something else than was
//! asked, or they go. The client must not hang, not ask without end, and not say of a request what is
//! not so.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use quorate_client::{Client, ConnectError, Error, OnExpiry, Outcome, SessionState, SessionStates};
use quorate_protocol::frame::FrameCodec;
use quorate_protocol::{ErrorCode, OpCode, SessionId, Xid, jute};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::peer::{Asked, Peer, SESSION, TIMEOUT, good_reply, reply};
use crate::{LIMIT, within};

/// A session timeout that cannot pass during a test, so that a client that waits for it hangs.
const LONG_TIMEOUT_MS: i32 = 3_600_000;

/// Behaves as its script says, on each connection anew; the script is told which one it is, from 1.
pub(crate) struct Fake {
    pub(crate) address: String,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Fake {
    pub(crate) fn start<F: Future<Output = Option<()>> + Send + 'static>(
        script: impl Fn(usize, Peer) -> F + Send + 'static,
    ) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let listener = TcpListener::from_std(listener).unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            let mut scripts = tokio::task::JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let number = count.fetch_add(1, Ordering::SeqCst) + 1;
                scripts.spawn(script(number, Peer::over(stream)));
            }
        });
        Self {
            address,
            connections,
            task,
        }
    }

    fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    pub(crate) async fn client(&self) -> Client {
        self.builder().connect().await.unwrap()
    }

    pub(crate) fn builder(&self) -> quorate_client::ClientBuilder {
        Client::builder(&self.address).session_timeout(TIMEOUT)
    }
}

/// Fails, and tells this of what became of the request.
async fn fails<T: Debug>(request: impl IntoFuture<Output = Result<T, Error>>, outcome: Outcome) {
    let error = within(request).await.unwrap_err();
    assert_eq!(error.outcome(), outcome, "{error}");
}

/// The last state that is told.
async fn last(mut states: SessionStates) -> SessionState {
    while within(states.next()).await.is_some() {}
    states.current()
}

/// The client is well: it is told of the right znode.
async fn check(client: &Client) {
    let (data, _) = within(client.get("/check")).await.unwrap();
    assert_eq!(&data[..], b"/check");
}

/// For a session so short that a busy machine costs it the connection.
async fn check_patiently(client: &Client) {
    let (data, _) = within(client.get("/check").wait_for_reconnect(LIMIT))
        .await
        .unwrap();
    assert_eq!(&data[..], b"/check");
}

#[tokio::test]
async fn a_server_that_falls_silent_is_left_for_another_one_after_two_thirds_of_the_timeout() {
    static STRUCK: Notify = Notify::const_new();
    static IS_OPEN: AtomicBool = AtomicBool::new(false);
    let silent = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        STRUCK.notify_one();
        peer.fall_silent().await
    });
    let good = Fake::start(async |_, mut peer: Peer| {
        if !IS_OPEN.load(Ordering::SeqCst) {
            return None;
        }
        let request = peer.greet().await?;
        assert_eq!(request.session_id, SessionId::new(SESSION));
        peer.serve_well().await
    });
    let hosts = format!("{},{}", silent.address, good.address);
    let builder = Client::builder(&hosts).session_timeout(TIMEOUT);
    let began = Instant::now();
    let client = builder.connect().await.unwrap();
    STRUCK.notified().await;
    let mut states = client.states();
    IS_OPEN.store(true, Ordering::SeqCst);
    let (set, get) = (client.set("/a", b"x").send(), client.get("/a").send());
    let error = within(set).await.unwrap_err();
    let took = began.elapsed();
    // `a_silent_server_is_asked_and_then_given_up` checks the upper bound, on a manual clock.
    assert!(took > TIMEOUT / 3, "given up after {took:?}");
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    assert_eq!(&within(get).await.unwrap().0[..], b"/a");
    let session = SessionId::new(SESSION).unwrap();
    let mut last = states.current();
    while last != (SessionState::Reconnected { session }) {
        last = within(states.next()).await.unwrap();
    }
    check(&client).await;
}

#[tokio::test]
async fn a_server_that_lets_in_and_then_says_nothing_for_ever_is_not_waited_for_for_ever() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        peer.fall_silent().await
    });
    let client = fake.client().await;
    let (get, set) = (client.get("/a").send(), client.set("/a", b"").send());
    fails(get, Outcome::NotApplied).await;
    fails(set, Outcome::Unknown).await;

    // What has to be asked while connecting is bounded as well.
    let builder = fake.builder().connect_timeout(TIMEOUT);
    let connected = within(builder.authenticate("digest", b"a:b").connect()).await;
    assert!(matches!(connected, Err(ConnectError::NoServer { .. })));
}

#[tokio::test]
async fn an_answer_that_is_late_but_in_time_is_taken() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.grant(SESSION, 6_000).await?;
        let asked = peer.asked().await?;
        // The delay is the input of this test: a quarter of the session timeout.
        sleep(Duration::from_secs(6) / 4).await;
        peer.answer(&asked).await?;
        peer.serve_well().await
    });
    let client = fake.client().await;
    within(client.set("/a", b"x")).await.unwrap();
    check(&client).await;
    assert_eq!(fake.connections(), 1);
}

#[tokio::test]
async fn an_answer_to_a_connection_that_was_given_up_reaches_nobody() {
    let fake = Fake::start(async |number, mut peer: Peer| {
        if number > 1 {
            peer.grant(SESSION, LONG_TIMEOUT_MS).await?;
            return peer.serve_well().await;
        }
        peer.greet().await?;
        let asked = peer.asked().await?;
        sleep(TIMEOUT).await;
        peer.answer(&asked).await
    });
    let client = fake.client().await;
    let set = client.set("/a", b"x").send();
    let get = client.get("/b").send();
    fails(set, Outcome::Unknown).await;
    assert_eq!(&within(get).await.unwrap().0[..], b"/b");
    sleep(TIMEOUT / 2).await;
    check(&client).await;
    assert_eq!(fake.connections(), 2);
}

const HALF: &str = "half of it, and then the end";
const TWICE: &str = "twice the same";
type Answer = fn(&Asked) -> Vec<u8>;
/// What comes in the place of an answer.
const SPOILT: [(&str, Answer); 7] = [
    (HALF, |asked| {
        let good = good_reply(asked);
        good[..good.len() / 2].to_vec()
    }),
    (TWICE, |asked| good_reply(asked).repeat(2)),
    ("too long", |_| i32::MAX.to_be_bytes().to_vec()),
    ("of negative length", |_| (-5_i32).to_be_bytes().to_vec()),
    ("without a header", |_| vec![0, 0, 0, 2, 1, 1]),
    ("of a request that was never made", |asked| {
        reply(Xid(asked.xid.0 + 1000), 0, b"").to_vec()
    }),
    ("session moved", |asked| {
        reply(asked.xid, ErrorCode::SessionMoved.code(), b"").to_vec()
    }),
];

#[tokio::test]
async fn a_spoilt_answer_ends_the_connection_and_no_request_is_told_what_is_not_so() {
    for (spoilt, bytes) in SPOILT {
        let fake = Fake::start(move |number, mut peer: Peer| async move {
            peer.grant(SESSION, LONG_TIMEOUT_MS).await?;
            if number > 1 {
                return peer.serve_well().await;
            }
            let asked = peer.asked().await?;
            // All are under way.
            peer.asked().await?;
            peer.asked().await?;
            peer.write(&bytes(&asked)).await?;
            if spoilt == HALF {
                return None;
            }
            peer.fall_silent().await
        });
        let client = fake.client().await;
        let set = client.set("/a", b"x").send();
        let second = client.set("/b", b"x").send();
        let get = client.get("/c").send();
        let set = within(set).await;
        if spoilt == TWICE {
            set.unwrap();
        } else {
            assert_eq!(set.unwrap_err().outcome(), Outcome::Unknown, "{spoilt}");
        }
        let error = within(second).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown, "{spoilt}: {error}");
        assert_eq!(&within(get).await.unwrap().0[..], b"/c", "{spoilt}");
        check(&client).await;
        assert_eq!(fake.connections(), 2, "{spoilt}");
    }
}

#[tokio::test]
async fn an_event_of_an_unknown_type_is_passed_over() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        let mut body = BytesMut::new();
        jute::encode(&(77_i32, 3_i32, "/a"), &mut body).unwrap();
        peer.write(&reply(Xid::NOTIFICATION, 0, &body)).await?;
        peer.serve_well().await
    });
    let client = fake.client().await;
    check(&client).await;
    assert_eq!(fake.connections(), 1);
}

#[tokio::test]
async fn a_server_that_sends_without_end_does_not_hold_up_requests() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        let mut event = BytesMut::new();
        jute::encode(&(3_i32, 3_i32, "/nobody-asked"), &mut event).unwrap();
        let flood = reply(Xid::NOTIFICATION, 0, &event).repeat(1000);
        let (mut reader, mut writer) = peer.stream.into_split();
        let (replies, mut waiting) = tokio::sync::mpsc::channel::<BytesMut>(10);
        let reading = async {
            let codec = FrameCodec::new(1 << 20);
            let mut input = peer.input;
            loop {
                while let Some(frame) = codec.next_frame(&mut input).ok()? {
                    let asked = Asked::decode(frame.freeze())?;
                    replies.send(good_reply(&asked)).await.ok()?;
                }
                if reader.read_buf(&mut input).await.ok()? == 0 {
                    return None::<()>;
                }
            }
        };
        let writing = async {
            loop {
                while let Ok(reply) = waiting.try_recv() {
                    writer.write_all(&reply).await.ok()?;
                }
                writer.write_all(&flood).await.ok()?;
            }
        };
        tokio::select! { done = reading => done, done = writing => done }
    });
    let client = fake.client().await;
    let until = Instant::now() + TIMEOUT * 3;
    while Instant::now() < until {
        check(&client).await;
        // Whatever is longer than the timeout needs pings.
        sleep(TIMEOUT / 2).await;
    }
    assert_eq!(fake.connections(), 1);
    within(client.close()).await;
}

#[tokio::test]
async fn another_session_than_the_one_asked_for_is_not_taken() {
    let fake = Fake::start(async |number, mut peer: Peer| match number {
        1 => {
            peer.greet().await?;
            peer.asked().await?;
            None
        }
        2 => {
            peer.grant(99, 3000).await?;
            peer.serve_well().await
        }
        _ => {
            let request = peer.greet().await?;
            assert_eq!(request.session_id, SessionId::new(SESSION));
            peer.serve_well().await
        }
    });
    let client = fake.client().await;
    check(&client).await;
    assert_eq!(fake.connections(), 3);
    let session = SessionId::new(SESSION).unwrap();
    assert_eq!(client.state(), SessionState::Reconnected { session });
}

#[tokio::test]
async fn any_timeout_that_is_granted_is_lived_with() {
    for timeout_ms in [1, 5, 40, i32::MAX] {
        let fake = Fake::start(move |_, mut peer: Peer| async move {
            peer.grant(SESSION, timeout_ms).await?;
            peer.serve_well().await
        });
        let client = fake.client().await;
        let granted = Duration::from_millis(u64::try_from(timeout_ms).unwrap());
        assert_eq!(client.session_timeout(), granted);
        if timeout_ms > 10 {
            check_patiently(&client).await;
        }
        sleep(Duration::from_secs(1)).await;
        // Too short to be kept, it costs no more than a server that is away.
        let connections = fake.connections();
        assert!(connections < 45, "{timeout_ms} ms: {connections}");
        within(client.close()).await;
    }
}

/// Attempts in three seconds, of a client that waits 50 ms at first and 150 ms (a sixth of the
/// timeout) later, cut by up to a half.
const ATTEMPTS: std::ops::RangeInclusive<usize> = 8..=45;

#[tokio::test]
async fn a_server_that_closes_at_once_is_asked_again_after_a_pause() {
    for lets_in in [false, true] {
        let fake = Fake::start(move |_, mut peer: Peer| async move {
            if lets_in {
                peer.greet().await?;
            }
            None
        });
        let client = fake.builder().start().unwrap();
        let get = client.get("/a").wait_for_reconnect(TIMEOUT).send();
        let began = Instant::now();
        fails(get, Outcome::NotApplied).await;
        sleep(Duration::from_secs(3).saturating_sub(began.elapsed())).await;
        let attempts = fake.connections();
        assert!(ATTEMPTS.contains(&attempts), "{lets_in}: {attempts}");
    }
}

#[tokio::test]
async fn a_server_that_grants_no_session_is_asked_again_after_a_pause() {
    for policy in [OnExpiry::Stay, OnExpiry::NewSession] {
        let fake = Fake::start(async |_, mut peer: Peer| {
            peer.grant(0, 0).await?;
            None
        });
        let builder = fake.builder().on_expiry(policy);
        let connected = builder.connect_timeout(Duration::from_secs(3)).connect();
        match within(connected).await {
            Err(ConnectError::NoServer { failures, .. }) => {
                let failure: &quorate_client::DialError = &failures[0].1;
                assert!(
                    matches!(failure, quorate_client::DialError::NoSession { .. }),
                    "{failure}"
                );
            }
            other => panic!("{other:?}"),
        }
        let attempts = fake.connections();
        assert!(ATTEMPTS.contains(&attempts), "{attempts}");
    }
}

#[tokio::test]
async fn a_server_that_ends_every_session_is_asked_again_after_a_pause() {
    let fake = Fake::start(async |number, mut peer: Peer| {
        let id = i64::try_from(number).unwrap();
        let request = peer.grant(id, 900).await?;
        assert_eq!(request.session_id, None, "the last one has expired");
        let asked = peer.asked().await?;
        peer.write(&reply(asked.xid, ErrorCode::SessionExpired.code(), b""))
            .await?;
        peer.fall_silent().await
    });
    let client = fake.builder().on_expiry(OnExpiry::NewSession);
    let client = client.connect().await.unwrap();
    let until = Instant::now() + Duration::from_secs(3);
    let mut failed = 0;
    while Instant::now() < until {
        let error = within(client.set("/a", b"")).await.unwrap_err();
        assert!(matches!(error, Error::SessionExpired { .. }), "{error}");
        failed += 1;
    }
    assert!(failed > 5, "{failed}");
    let attempts = fake.connections();
    assert!(ATTEMPTS.contains(&attempts), "{attempts}");
}

#[tokio::test]
async fn an_expired_session_is_the_end_unless_another_one_is_asked_for() {
    for policy in [OnExpiry::Stay, OnExpiry::NewSession] {
        let fake = Fake::start(async |number, mut peer: Peer| match number {
            1 => {
                peer.greet().await?;
                peer.asked().await?;
                None
            }
            2 => {
                peer.grant(0, 0).await?;
                None
            }
            _ => {
                let request = peer.grant(8, 3000).await?;
                assert_eq!(request.session_id, None);
                peer.serve_well().await
            }
        });
        let client = fake.builder().on_expiry(policy).connect().await.unwrap();
        let states = client.states();
        let set = client.set("/a", b"").send();
        let get = client.get("/a").send();
        fails(set, Outcome::Unknown).await;
        let error = within(get).await.unwrap_err();
        assert!(matches!(error, Error::SessionExpired { .. }), "{error}");
        if policy == OnExpiry::Stay {
            assert_eq!(last(states).await, SessionState::Expired);
            assert_eq!(client.session(), None);
            assert_eq!(fake.connections(), 2);
        } else {
            check(&client).await;
            let session = SessionId::new(8).unwrap();
            assert_eq!(client.state(), SessionState::Connected { session });
        }
    }
}

#[tokio::test]
async fn hosts_that_cannot_be_reached_are_named_with_what_is_wrong_with_them() {
    let hosts = [(); 3].map(|()| format!("127.0.0.1:{}", quorate_ports::reserve_port()));
    let builder = Client::builder(&hosts.join(",")).session_timeout(TIMEOUT);
    let limit = Duration::from_millis(700);
    // From here on, time is virtual.
    tokio::time::pause();
    let began = Instant::now();
    let connected = within(builder.connect_timeout(limit).connect()).await;
    assert!(began.elapsed() < limit * 3);
    let Err(ConnectError::NoServer { failures, .. }) = connected else {
        panic!("{connected:?}");
    };
    assert_eq!(failures.len(), 3);
}

#[tokio::test]
async fn an_identity_that_is_refused_on_a_later_connection_ends_the_session() {
    let fake = Fake::start(async |number, mut peer: Peer| {
        peer.greet().await?;
        loop {
            let asked = peer.asked().await?;
            match (number, asked.op) {
                (1, Some(OpCode::GetData)) => return None,
                (1, _) => peer.answer(&asked).await?,
                (_, Some(OpCode::Auth)) => {
                    let refused = reply(Xid::AUTH, ErrorCode::AuthFailed.code(), b"");
                    peer.write(&refused).await?;
                    return None;
                }
                _ => {}
            }
        }
    });
    let builder = fake.builder().authenticate("digest", b"a:b");
    let client = within(builder.connect()).await.unwrap();
    let states = client.states();
    let error = within(client.get("/a")).await.unwrap_err();
    assert!(matches!(error, Error::AuthFailed { .. }), "{error}");
    fails(client.set("/a", b""), Outcome::NotApplied).await;
    assert_eq!(last(states).await, SessionState::AuthFailed);
    within(client.close()).await;
}

#[tokio::test]
async fn a_request_that_servers_do_not_survive_fails_in_the_end_and_others_go_on() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        loop {
            let asked = peer.asked().await?;
            if asked.op == Some(OpCode::SetData) {
                return None;
            }
            peer.answer(&asked).await?;
        }
    });
    let client = fake.client().await;
    fails(client.set("/a", b"").idempotent(), Outcome::Unknown).await;
    check(&client).await;
}

#[tokio::test]
async fn what_was_applied_at_the_first_attempt_is_not_denied_at_the_second() {
    for fails_by in ["refusal", "time"] {
        let fake = Fake::start(move |number, mut peer: Peer| async move {
            if number > 1 && fails_by == "time" {
                return None;
            }
            peer.greet().await?;
            let asked = peer.asked().await?;
            if number == 1 {
                return None;
            }
            let exists = ErrorCode::NodeExists.code();
            peer.write(&reply(asked.xid, exists, b"")).await?;
            peer.serve_well().await
        });
        let client = fake.client().await;
        let retry = quorate_client::operation::Retry {
            attempts: 2,
            ..quorate_client::operation::Retry::default()
        };
        let create = client.create("/a", b"").idempotent().retry(retry);
        let create = create.wait_for_reconnect(Duration::from_millis(300));
        let error = within(create).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown, "{fails_by}: {error}");
    }
}

#[tokio::test]
async fn a_client_is_closed_in_time_whatever_the_server_does() {
    // As documented: the session's timeout, or five seconds.
    let limit = Duration::from_secs(7);
    let silent = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        peer.fall_silent().await
    });
    let gone = Fake::start(async |number, mut peer: Peer| {
        if number == 1 {
            peer.greet().await?;
        }
        None
    });
    let clients = [silent.client().await, gone.client().await];
    // From here on, time is virtual.
    tokio::time::pause();
    let closing = clients.map(|client| {
        tokio::spawn(async move {
            let clone = client.clone();
            let began = Instant::now();
            client.close().await;
            (began.elapsed(), clone.set("/a", b"").await)
        })
    });
    for closed in closing {
        let (took, set) = within(closed).await.unwrap();
        assert!(took < limit, "{took:?}");
        assert_eq!(set.unwrap_err().outcome(), Outcome::NotApplied);
    }
}

#[tokio::test]
async fn a_close_is_not_put_off_by_what_others_go_on_to_ask() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.grant(SESSION, LONG_TIMEOUT_MS).await?;
        peer.serve_well().await
    });
    let client = fake.client().await;
    let busy = client.clone();
    let asking = tokio::spawn(async move {
        loop {
            let asked = [busy.set("/a", b"").send(), busy.set("/b", b"").send()];
            for set in asked {
                if let Err(error) = set.await {
                    return error;
                }
            }
        }
    });
    // The other task runs while this one waits.
    check(&client).await;
    within(client.close()).await;
    let error = within(asking).await.unwrap();
    assert!(
        matches!(error, Error::Closed { sent: false, .. }),
        "{error}"
    );
}

#[tokio::test]
async fn states_of_a_storm_of_reconnects_never_hide_the_latest() {
    let fake = Fake::start(async |number, mut peer: Peer| {
        peer.greet().await?;
        if number <= 10 {
            return None;
        }
        peer.serve_well().await
    });
    let client = fake.client().await;
    let mut slow = client.states();
    let mut quick = client.states();
    let quick = tokio::spawn(async move {
        let mut seen = Vec::new();
        while let Some(state) = quick.next().await {
            seen.push(state);
        }
        (seen, quick.current(), quick.next().await)
    });
    // It is cut off more often than a read is repeated by default.
    within(client.get("/a").wait_for_reconnect(LIMIT))
        .await
        .unwrap();
    let session = SessionId::new(SESSION).unwrap();
    let latest = SessionState::Reconnected { session };
    assert_eq!(slow.current(), latest);
    assert_eq!(within(slow.next()).await, Some(latest));
    within(client.close()).await;
    assert_eq!(within(slow.next()).await, Some(SessionState::Closed));
    assert_eq!(within(slow.next()).await, None);
    let (seen, current, after) = within(quick).await.unwrap();
    assert!(seen.contains(&SessionState::Suspended), "{seen:?}");
    assert_eq!(seen.last(), Some(&SessionState::Closed));
    assert_eq!((current, after), (SessionState::Closed, None));
}

#[test]
fn a_client_whose_runtime_has_gone_fails_and_does_not_wait() {
    static RECEIVED: Notify = Notify::const_new();
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let servers = runtime();
    let inside = servers.enter();
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.grant(SESSION, LONG_TIMEOUT_MS).await?;
        peer.asked().await?;
        RECEIVED.notify_one();
        peer.fall_silent().await
    });
    drop(inside);
    let first = runtime();
    let client = first.block_on(fake.client());
    let mut states = client.states();
    let sent = client.set("/a", b"").send();
    first.block_on(within(RECEIVED.notified()));
    first.shutdown_timeout(LIMIT);
    let second = runtime();
    let error = second.block_on(within(sent)).unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    let error = second.block_on(async { within(client.set("/a", b"")).await });
    assert_eq!(error.unwrap_err().outcome(), Outcome::NotApplied);
    let last = second.block_on(within(states.next()));
    assert_eq!(last, Some(SessionState::Closed));
    second.block_on(within(client.close()));
    // Outside of any runtime.
    drop(fake);
}

#[tokio::test]
async fn a_read_only_server_is_left_for_one_that_takes_writes_whether_or_not_it_says_so() {
    static IS_FOUND: AtomicBool = AtomicBool::new(false);
    for says in [
        "rw",
        "isro is not executed because it is not in the whitelist.\n",
    ] {
        IS_FOUND.store(false, Ordering::SeqCst);
        let read_only = Fake::start(async |_, mut peer: Peer| {
            if peer.first_word().await? == *b"isro" {
                return peer.write(b"ro").await;
            }
            peer.grant_as(99, 300, true).await?;
            IS_FOUND.store(true, Ordering::SeqCst);
            peer.serve_well().await
        });
        let better = Fake::start(async |_, mut peer: Peer| {
            if !IS_FOUND.load(Ordering::SeqCst) {
                return None;
            }
            if peer.first_word().await? == *b"isro" {
                return peer.write(says.as_bytes()).await;
            }
            let before = peer.grant_as(SESSION, 300, false).await?.session_id;
            assert_eq!(before, None, "the read-only one counts for nothing");
            peer.serve_well().await
        });
        let hosts = format!("{},{}", read_only.address, better.address);
        let client = Client::builder(&hosts).allow_read_only(true);
        let client = client.session_timeout(Duration::from_millis(300));
        let client = client.connect().await.unwrap();
        let mut states = client.states();
        assert_eq!(client.state(), SessionState::ReadOnly);
        check_patiently(&client).await;
        let session = SessionId::new(SESSION).unwrap();
        while client.state() != (SessionState::Connected { session }) {
            within(states.next()).await.unwrap();
        }
        check_patiently(&client).await;
        assert_eq!(client.session(), Some(session));
    }
}

#[tokio::test]
async fn an_identity_that_no_server_would_take_is_refused_here() {
    let fake = Fake::start(async |_, mut peer: Peer| {
        peer.greet().await?;
        peer.serve_well().await
    });
    let large = vec![b'x'; 2 << 20];
    let refused = fake.builder().authenticate("digest", &large).start();
    assert!(matches!(refused, Err(ConnectError::InvalidOption { .. })));
    let client = fake.client().await;
    let error = within(client.authenticate("digest", &large)).await;
    let error = error.unwrap_err();
    assert!(matches!(error, Error::TooLarge { .. }), "{error}");
    check(&client).await;
    assert_eq!(fake.connections(), 1);
}
