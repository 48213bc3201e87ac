//! All kinds of locks under connection loss, cancellation and session expiry at every step. There
//! is one holder at a time, no contender znode is left behind, and the next waiter acquires the
//! lock.

use std::pin::Pin;
use std::time::{Duration, Instant};

use quorate_client::{AclEntry, Client, Error as ClientError, OnExpiry, Perms, Reason};
use quorate_recipes::{
    Error, Guard, MultiLock, Mutex, OnSessionLoss, ReadWriteLock, Semaphore, StopReason,
};
use quorate_testing::{Ensemble, TestServer, Which};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::every_request::{Playing, at_every_request, polled};
use crate::setup::{SOON, connect, connect_for, soon, start, until};

/// An upper bound on the number of steps in any acquisition.
const STEPS_MAX: usize = 200;

/// Waits until `path` has `count` children, not counting companion znodes.
async fn children(client: &Client, path: &str, count: usize) {
    let have = async || match client.children(path).await {
        Ok((names, _)) => crate::setup::without_companions(&names).len(),
        Err(error) if error.is(Reason::NoNode) => 0,
        Err(error) => panic!("{error}"),
    };
    // This avoids `until` because some callers run in spawned tasks.
    let wait = async {
        while have().await != count {
            tokio::task::yield_now().await;
        }
    };
    soon("the line", wait).await;
}

type Asked = Pin<Box<dyn Future<Output = Result<Held, Error>> + Send>>;

/// The guard of any kind of lock.
#[derive(Debug)]
enum Held {
    One(Guard),
    All(quorate_recipes::MultiGuard),
}

impl Held {
    async fn release(self) -> Result<(), Error> {
        match self {
            Self::One(guard) => guard.release().await,
            Self::All(guard) => guard.release().await,
        }
    }

    async fn lost(&self) -> StopReason {
        match self {
            Self::One(guard) => guard.lost().await,
            Self::All(guard) => guard.lost().await,
        }
    }
}

/// The kinds of lock request under test.
#[derive(Clone, Copy, Debug)]
enum Ask {
    Mutex,
    Write,
    Read,
    Permit,
    All,
}

const ASKS: [Ask; 5] = [Ask::Mutex, Ask::Write, Ask::Read, Ask::Permit, Ask::All];

impl Ask {
    /// Requests the lock at `path` through `client`.
    fn of(self, client: &Client, path: &str, policy: OnSessionLoss) -> Asked {
        let one = |acquire: quorate_recipes::Acquire| -> Asked {
            Box::pin(async { acquire.await.map(Held::One) })
        };
        let readers = || ReadWriteLock::new(client, path).on_session_loss(policy);
        match self {
            Self::Mutex => one(Mutex::new(client, path).on_session_loss(policy).acquire()),
            Self::Write => one(readers().write()),
            Self::Read => one(readers().read()),
            Self::Permit => {
                let semaphore = Semaphore::new(client, path, 1);
                one(semaphore.on_session_loss(policy).acquire())
            }
            Self::All => {
                let below = ["b", "a"].map(|name| {
                    Mutex::new(client, &format!("{path}/{name}")).on_session_loss(policy)
                });
                let all = MultiLock::new(below).acquire();
                Box::pin(async { all.await.map(Held::All) })
            }
        }
    }

    /// Returns a kind of request that conflicts with this one.
    fn rival(self) -> Self {
        match self {
            Self::Read => Self::Write,
            other => other,
        }
    }

    /// Returns the directories that contain the contenders' znodes.
    fn lines(self, path: &str) -> Vec<String> {
        let below = |names: [&str; 2]| names.map(|name| format!("{path}/{name}")).to_vec();
        match self {
            Self::Mutex | Self::Write | Self::Read => vec![path.to_owned()],
            Self::Permit => below(["locks", "leases"]),
            Self::All => below(["a", "b"]),
        }
    }

    async fn nobody_is_left(self, client: &Client, path: &str) {
        for line in self.lines(path) {
            children(client, &line, 0).await;
        }
    }
}

#[test]
fn lock_is_handed_over_wherever_a_connection_breaks() {
    // Each kind runs on its own thread, against its own server.
    let kinds = ASKS.map(|ask| {
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = { runtime }.enable_all().build().unwrap();
            runtime.block_on(handed_over_at_every_request(ask))
        })
    });
    for (ask, kind) in ASKS.into_iter().zip(kinds) {
        let requests = kind.join().unwrap();
        assert!(requests > 12, "{ask:?} {requests}");
    }
}

async fn handed_over_at_every_request(ask: Ask) -> usize {
    at_every_request(async |playing: &Playing<'_>| {
        let (a, b) = (playing.client().await, playing.client().await);
        let (path, policy) = ("/lock", OnSessionLoss::Fail);
        let first = ask.of(&a, path, policy).await.unwrap();
        let mut waiting = ask.rival().of(&b, path, policy);
        assert!(polled(&mut waiting, 1).await.is_none());
        let waiting = tokio::spawn(waiting);
        if let (Held::One(first), Ask::Mutex) = (&first, ask) {
            children(&a, path, 2).await;
            assert!(first.is_held());
        }
        let before = token(&first);
        first.release().await.unwrap();
        let next = waiting.await.unwrap().unwrap();
        assert!(token(&next) > before);
        next.release().await.unwrap();
        ask.nobody_is_left(&a, path).await;
    })
    .await
}

fn token(held: &Held) -> u64 {
    match held {
        Held::One(guard) => guard.token().get(),
        Held::All(guard) => guard.tokens().map(|(_, token)| token.get()).max().unwrap(),
    }
}

/// When a response never arrives, the client abandons the connection and determines the outcome.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_handed_over_whichever_response_is_withheld() {
    let mut request = 0;
    loop {
        // Each case waits for a timeout, so run several concurrently.
        let batch = (request..request + 4).map(|request| tokio::spawn(withheld_at(request)));
        let batch: Vec<_> = batch.collect();
        let mut has_happened = true;
        for playing in batch {
            has_happened &= playing.await.unwrap();
        }
        if !has_happened {
            break;
        }
        request += 4;
        assert!(request < STEPS_MAX, "it makes ever more requests");
    }
    assert!(request >= 4, "{request}");
}

async fn withheld_at(request: usize) -> bool {
    let server = TestServer::start().await.unwrap();
    // Long enough for a busy machine to respond within two thirds of the timeout.
    let client = connect_for(&server, Duration::from_millis(1500)).await;
    let other = connect(&server).await;
    let lock = Mutex::new(&client, "/lock");
    let passed: Vec<_> = (0..request).map(|_| server.pass_next(Which::Any)).collect();
    let fault = server.withhold_reply(Which::Any);
    let guard = soon("the lock", lock.acquire()).await.unwrap();
    // The holder may have been signalled to stop, or lost the lock, while the response was
    // withheld.
    match soon("the release", guard.release()).await {
        Ok(()) | Err(Error::Lost { .. }) => {}
        Err(error) => panic!("request {request}: {error}"),
    }
    let has_happened = fault.has_happened();
    drop(passed);
    fault.disarm();
    let next = soon("the next", Mutex::new(&other, "/lock").acquire());
    next.await.unwrap().release().await.unwrap();
    children(&other, "/lock", 0).await;
    has_happened
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquisition_cancelled_at_any_step_leaves_no_contender() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let policy = OnSessionLoss::Requeue;
    for ask in ASKS {
        let path = format!("/{ask:?}");
        for polls in 1.. {
            assert!(polls < STEPS_MAX, "{ask:?} asks for ever");
            // The rival holds the lock and releases it as soon as the request under test is queued.
            let held = ask.rival().of(&other, &path, policy).await.unwrap();
            let mut asked = ask.of(&client, &path, policy);
            let mut give_back = Box::pin(async {
                let line = ask.lines(&path).swap_remove(0);
                let waiting = if let Ask::Permit = ask { 1 } else { 2 };
                children(&other, &line, waiting).await;
                held.release().await.unwrap();
                std::future::pending::<()>().await;
            });
            let got = tokio::select! {
                biased;
                got = polled(&mut asked, polls) => got,
                () = &mut give_back => unreachable!("it is pending"),
            };
            drop((asked, give_back));
            let is_over = got.is_some();
            drop(got.transpose().unwrap());
            let next = soon("the next", ask.rival().of(&other, &path, policy)).await;
            next.unwrap().release().await.unwrap();
            ask.nobody_is_left(&other, &path).await;
            if is_over {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquisition_timed_out_at_any_step_leaves_no_contender() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    // Add latency so that a timeout can fall between any two steps.
    server.delay(Duration::from_millis(2));
    let lock = Mutex::new(&client, "/mutex");
    let semaphore = Semaphore::new(&client, "/semaphore", 1);
    let (mut late, mut in_time) = (0, 0);
    for ms in (1..).step_by(5) {
        assert!(ms < 2000, "it is never obtained");
        let patience = Duration::from_millis(ms);
        let mut all_in_time = true;
        for acquire in [lock.acquire(), semaphore.acquire()] {
            match tokio::time::timeout(patience, acquire).await {
                Ok(guard) => {
                    in_time += 1;
                    guard.unwrap().release().await.unwrap();
                }
                Err(_) => {
                    late += 1;
                    all_in_time = false;
                }
            }
        }
        children(&other, "/mutex", 0).await;
        children(&other, "/semaphore/locks", 0).await;
        children(&other, "/semaphore/leases", 0).await;
        if all_in_time {
            break;
        }
    }
    assert!(late > 3 && in_time > 1, "{late} {in_time}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_expiry_at_any_step_follows_the_policy_and_leaves_no_contender() {
    let (server, observer) = start().await;
    for (number, (on_expiry, policy, goes_on)) in [
        (OnExpiry::NewSession, OnSessionLoss::Requeue, true),
        (OnExpiry::NewSession, OnSessionLoss::Fail, false),
        (OnExpiry::Stay, OnSessionLoss::Requeue, false),
    ]
    .into_iter()
    .enumerate()
    {
        let asks = [Ask::Mutex, Ask::Read, Ask::Permit, Ask::All];
        for ask in asks.into_iter().take(if goes_on { 4 } else { 1 }) {
            let path = format!("/{ask:?}{number}");
            for polls in 1.. {
                let context = format!("{ask:?} {on_expiry:?} {policy:?} after {polls} polls");
                assert!(polls < STEPS_MAX, "{context}");
                let builder = Client::builder(&server.connect_string());
                let client = builder.on_expiry(on_expiry).connect().await.unwrap();
                let mut asked = ask.of(&client, &path, policy);
                let got = polled(&mut asked, polls).await;
                server.expire(client.session().unwrap()).await.unwrap();
                if let Some(held) = got {
                    let lost = held.unwrap().release().await.unwrap_err();
                    assert!(matches!(lost, Error::Lost { .. }), "{context}: {lost}");
                    break;
                }
                match (goes_on, soon(&context, asked).await) {
                    // The lock may have been granted before the client learned of the expiry, or
                    // requested only afterwards.
                    (_, Ok(held)) => match held.release().await {
                        Ok(()) | Err(Error::Lost { .. }) => {}
                        Err(error) => panic!("{context}: {error}"),
                    },
                    (true, Err(error)) => panic!("{context}: {error}"),
                    (false, Err(error)) => {
                        let is_typed = match &error {
                            Error::Client(error) => error.needs_new_session(),
                            Error::Displaced { .. } | Error::Lost { .. } => true,
                            _ => false,
                        };
                        assert!(is_typed, "{context}: {error}");
                    }
                }
                ask.nobody_is_left(&observer, &path).await;
            }
        }
    }
}

/// The release is sent but never delivered. The client reconnects with a new session and finds its
/// znode gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_overtaken_by_session_expiry_reports_a_loss() {
    let (server, _observer) = start().await;
    for ask in ASKS {
        let builder = Client::builder(&server.connect_string());
        let client = builder.on_expiry(OnExpiry::NewSession).connect().await;
        let client = client.unwrap();
        let path = format!("/{ask:?}");
        let held = ask.of(&client, &path, OnSessionLoss::Requeue).await;
        let session = client.session().unwrap();
        server.refuse_connections(true).await;
        let fault = server.cut_before_next(Which::Write);
        let released = tokio::spawn(held.unwrap().release());
        soon("the cut", fault.happened()).await.unwrap();
        server.expire(session).await.unwrap();
        server.refuse_connections(false).await;
        let lost = soon("the release", released).await.unwrap().unwrap_err();
        assert!(matches!(lost, Error::Lost { .. }), "{ask:?}: {lost}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_delay_applies_after_a_loss_but_not_after_a_release() {
    const DELAY: Duration = Duration::from_secs(2);
    let (server, next) = start().await;
    for is_shared in [false, true] {
        let path = format!("/lock-{is_shared}");
        let lost = connect(&server).await;
        let ask = |client: &Client| {
            let lock = ReadWriteLock::new(client, &path).lock_delay(DELAY);
            let mutex = Mutex::new(client, &path).lock_delay(DELAY);
            match is_shared {
                true => (lock.write(), lock.read()),
                false => (mutex.acquire(), mutex.acquire()),
            }
        };
        let first = ask(&lost).0.await.unwrap();
        let session = lost.session().unwrap().get();
        server.expire(session).await.unwrap();
        children(&next, &path, 0).await;
        let since = Instant::now();
        let tried = ask(&next).1.try_now().await;
        assert!(matches!(tried, Err(Error::WouldBlock { .. })), "{tried:?}");
        let second = soon("the next", ask(&next).1).await.unwrap();
        assert!(since.elapsed() >= DELAY, "{:?}", since.elapsed());
        assert!(second.token() > first.token());
        second.release().await.unwrap();
        let third = ask(&next).1.try_now().await.unwrap();
        third.release().await.unwrap();
    }
}

/// Models a cron job, which retries with short waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_delay_ends_for_callers_with_shorter_wait_limits() {
    const DELAY: Duration = Duration::from_millis(600);
    let (server, next) = start().await;
    for limit in [Duration::ZERO, DELAY / 2] {
        let lost = connect(&server).await;
        let first = Mutex::new(&lost, "/lock").acquire().await.unwrap();
        server.expire(lost.session().unwrap()).await.unwrap();
        children(&next, "/lock", 0).await;
        let lock = Mutex::new(&next, "/lock").lock_delay(DELAY);
        let since = Instant::now();
        let asked = async {
            loop {
                let tried = match limit {
                    Duration::ZERO => lock.acquire().try_now().await,
                    _ => lock.acquire().wait_at_most(limit).await,
                };
                match tried {
                    Ok(guard) => break guard,
                    Err(_) => tokio::time::sleep(DELAY / 10).await,
                }
            }
        };
        let second = soon("the next", asked).await;
        // The servers count in whole milliseconds.
        let took = since.elapsed() + Duration::from_millis(1);
        assert!(took >= DELAY, "{took:?}");
        assert!(second.token() > first.token());
        second.release().await.unwrap();
    }
}

/// Models a graceful shutdown: the program drops the work and closes the client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_the_client_waits_for_dropped_locks_to_be_released() {
    // So long that the test times out if the lock is treated as lost.
    const DELAY: Duration = Duration::from_secs(600);
    let (server, next) = start().await;
    for _ in 0..5 {
        let client = connect(&server).await;
        let lock = Mutex::new(&client, "/lock").lock_delay(DELAY);
        let (begun, has_begun) = tokio::sync::oneshot::channel();
        let work = lock.run(async |lease| {
            begun.send(()).unwrap();
            lease.lost().await
        });
        tokio::select! {
            _ = work => panic!("nobody has ended it"),
            begun = has_begun => begun.unwrap(),
        }
        client.close().await;
        let lock = Mutex::new(&next, "/lock").lock_delay(DELAY);
        let guard = soon("the next", lock.acquire()).await.unwrap();
        guard.release().await.unwrap();
    }
}

/// Sends a four-letter word, and returns the number that follows `label` in the response.
async fn statistic(server: &TestServer, word: &str, label: &str) -> usize {
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(word.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (_, rest) = answer.split_once(label).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

/// Returns the average number of requests per handover with `contenders` waiters queued.
async fn requests_per_hand_over(contenders: usize) -> f64 {
    const HAND_OVERS: u32 = 20;
    let server = TestServer::start().await.unwrap();
    // Pings count as requests too, so use a session timeout long enough that none is sent.
    let connect = || connect_for(&server, Duration::from_secs(300));
    let admin = connect().await;
    // A long hold would add a watch on its companion.
    let holder = Mutex::new(&admin, "/lock").naming(quorate_recipes::Naming::Curator);
    let holder = holder.acquire().await.unwrap();
    let (told, mut order) = tokio::sync::mpsc::unbounded_channel();
    let mut waiting = tokio::task::JoinSet::new();
    // Only eight waiters of a client have znodes.
    for _ in 0..contenders / 8 {
        let lock = Mutex::new(&connect().await, "/lock");
        for _ in 0..8 {
            let (lock, told) = (lock.clone(), told.clone());
            waiting.spawn(async move {
                let guard = lock.acquire().await.unwrap();
                told.send(guard).unwrap();
            });
        }
        // After it has created its znode, a contender still reads the queue and sets a watch. Those requests are not
        // part of a handover.
        until("a watch on each contender's predecessor", async || {
            statistic(&server, "wchs", "connections watching").await == waiting.len()
        })
        .await;
    }
    holder.release().await.unwrap();
    let mut holder = soon("the first", order.recv()).await.unwrap();
    let received = || statistic(&server, "srvr", "Received:");
    let before = received().await;
    for _ in 0..HAND_OVERS {
        holder.release().await.unwrap();
        holder = soon("the next", order.recv()).await.unwrap();
    }
    // The count does not yet include this four-letter word.
    let count = received().await - before;
    waiting.abort_all();
    #[expect(clippy::cast_precision_loss, reason = "a few hundred")]
    let count = count as f64;
    count / f64::from(HAND_OVERS)
}

/// This test runs on one thread, because otherwise a release can overtake the request with which a holder watches its
/// own znode, and the count varies.
#[tokio::test]
async fn requests_per_handover_do_not_grow_with_the_queue() {
    let few = requests_per_hand_over(40).await;
    let many = requests_per_hand_over(1000).await;
    assert!(few > 2.0 && few < 12.0, "{few}");
    assert!((few - many).abs() < 1.5, "{few} and {many}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_and_acl_rejections_are_reported_and_leave_no_contender() {
    let builder = Ensemble::builder().config("enforceQuota", "true");
    let server = builder.start().await.unwrap();
    let client = connect(server.server(1)).await;
    client.create("/q", b"").await.unwrap();
    client.create("/zookeeper/quota/q", b"").await.unwrap();
    let limits = "/zookeeper/quota/q/zookeeper_limits";
    let quota = |count: i64, bytes: i64| {
        format!("count=-1,bytes=-1=;byteHardLimit={bytes};countHardLimit={count}")
    };
    client.create(limits, quota(1, -1)).await.unwrap();
    client
        .create("/zookeeper/quota/q/zookeeper_stats", b"count=0,bytes=0")
        .await
        .unwrap();
    // With a lock delay, the work has to wait for the record.
    let lock = Mutex::new(&client, "/q/lock")
        .identity("a")
        .lock_delay(Duration::from_millis(1));
    // The quota rejects, in turn, the directory, the contender's znode and the record.
    for (step, limit) in [quota(1, -1), quota(2, -1), quota(-1, 60)]
        .iter()
        .enumerate()
    {
        client.set(limits, limit).await.unwrap();
        let refused = soon("an answer", lock.acquire()).await.unwrap_err();
        assert!(refused.is(Reason::QuotaExceeded), "step {step}: {refused}");
        children(&client, "/q/lock", 0).await;
    }
    client.set(limits, quota(-1, -1)).await.unwrap();
    let guard = soon("the lock", lock.acquire()).await.unwrap();
    // The quota rejects recording the release, but the lock is still released.
    client.set(limits, quota(-1, 60)).await.unwrap();
    guard.release().await.unwrap();
    children(&client, "/q/lock", 0).await;
    client.set(limits, quota(-1, -1)).await.unwrap();
    let guard = soon("the lock", lock.acquire()).await.unwrap();
    guard.release().await.unwrap();

    // ACLs that forbid joining the queue or writing the record.
    let only = |perms| {
        let open = AclEntry::open();
        [AclEntry { perms, ..open }]
    };
    let all_but_write = Perms(Perms::ALL.0 & !Perms::WRITE.0);
    for (path, perms) in [("/read-only", Perms::READ), ("/no-record", all_but_write)] {
        client.create(path, b"").await.unwrap();
        client.set_acl(path, only(perms)).await.unwrap();
        let lock = Mutex::new(&client, path);
        let refused = soon("an answer", lock.acquire()).await.unwrap_err();
        assert!(refused.is(Reason::NoAuth), "{refused}");
        children(&client, path, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_requeues_or_fails_by_policy_when_its_session_expires() {
    let server = TestServer::start().await.unwrap();
    let path = "/lock";
    let observer = connect(&server).await;
    let lock = Mutex::new(&observer, path);
    for (on_expiry, policy, goes_on) in [
        (OnExpiry::NewSession, OnSessionLoss::Requeue, true),
        (OnExpiry::NewSession, OnSessionLoss::Fail, false),
        (OnExpiry::Stay, OnSessionLoss::Requeue, false),
        (OnExpiry::Stay, OnSessionLoss::Fail, false),
    ] {
        let context = format!("{on_expiry:?} {policy:?}");
        let holder = lock.acquire().await.unwrap();
        let builder = Client::builder(&server.connect_string());
        let client = builder.on_expiry(on_expiry).connect().await.unwrap();
        let session = client.session().unwrap();
        let waiting = Mutex::new(&client, path).identity("waiting");
        let mut waiting = tokio::spawn(waiting.on_session_loss(policy).acquire().into_future());
        children(&observer, path, 2).await;
        let behind = Mutex::new(&observer, path).identity("behind");
        let behind = tokio::spawn(behind.acquire().into_future());
        children(&observer, path, 3).await;
        server.expire(session.get()).await.unwrap();
        if goes_on {
            // The waiter requeues in its new session, behind all existing contenders.
            until(&context, async || {
                let line = lock.contenders().await.unwrap();
                let last = line.last().unwrap();
                line.len() == 3 && last.identity == "waiting" && last.session != Some(session)
            })
            .await;
        } else {
            // The waiter fails without waiting for the holder to release.
            let refused = soon(&context, &mut waiting).await.unwrap().unwrap_err();
            let is_typed = match &refused {
                Error::Client(error) => error.needs_new_session(),
                error => matches!(error, Error::Displaced { .. }),
            };
            assert!(is_typed, "{context}: {refused}");
            children(&observer, path, 2).await;
        }
        holder.release().await.unwrap();
        let next = soon(&context, behind).await.unwrap().unwrap();
        assert_eq!(waiting.is_finished(), !goes_on, "{context}: two at once");
        next.release().await.unwrap();
        if goes_on {
            let last = soon(&context, waiting).await.unwrap().unwrap();
            last.release().await.unwrap();
        }
        children(&observer, path, 0).await;
    }
}

/// The server is down until the lease ends, and then the same session resumes.
/// `guard = lock.acquire().await?` must not wait for the old guard, which still exists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lock_is_reacquired_while_the_old_guard_exists() {
    let server = TestServer::start().await.unwrap();
    let client = connect_for(&server, Duration::from_secs(4)).await;
    let session = client.session();
    let policy = OnSessionLoss::Fail;
    let mut all = Vec::new();
    for ask in ASKS {
        let path = format!("/{ask:?}");
        let held = ask.of(&client, &path, policy).await.unwrap();
        all.push((ask, path, held));
    }
    server.stop().await.unwrap();
    for (_, path, held) in &all {
        let reason = soon(path, held.lost()).await;
        assert_eq!(reason, StopReason::SessionOver, "{path}");
    }
    server.start().await.unwrap();
    for (ask, path, old) in all {
        let again = soon(&path, ask.rival().of(&client, &path, policy)).await;
        again.unwrap().release().await.unwrap();
        let lost = soon(&path, old.release()).await.unwrap_err();
        assert!(matches!(lost, Error::Lost { .. }), "{path}: {lost}");
        ask.nobody_is_left(&client, &path).await;
    }
    assert_eq!(client.session(), session, "it would have been free anyway");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multi_lock_releases_its_other_locks_when_one_is_lost() {
    let (server, other) = start().await;
    let client = connect_for(&server, Duration::from_secs(2)).await;
    let both = ["/a", "/b"].map(|path| Mutex::new(&client, path));
    let held = MultiLock::new(both).acquire().await.unwrap();
    let work = held.lease().spawn(std::future::pending::<()>());
    other.delete(held.lease().leases()[1].node()).await.unwrap();
    assert_eq!(soon("the loss", held.lost()).await, StopReason::NodeDeleted);
    assert_eq!(work.await.unwrap(), None);
    let next = soon("the other", Mutex::new(&other, "/a").acquire()).await;
    next.unwrap().release().await.unwrap();
    assert_eq!(held.stopping().await, StopReason::NodeDeleted);
    let lost = held.release().await.unwrap_err();
    assert!(
        matches!(&lost, Error::Lost { path, .. } if path == "/b"),
        "{lost}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_says_when_this_process_is_the_holder() {
    let (_server, client) = start().await;
    for ask in ASKS {
        let path = format!("/own/{ask:?}");
        let held = ask.of(&client, &path, OnSessionLoss::Fail).await.unwrap();
        let again = match ask {
            Ask::Mutex => Mutex::new(&client, &path).acquire(),
            Ask::Write | Ask::Read => ReadWriteLock::new(&client, &path).write(),
            Ask::Permit => Semaphore::new(&client, &path, 1).acquire(),
            Ask::All => Mutex::new(&client, &format!("{path}/a")).acquire(),
        };
        let patience = Duration::from_millis(50);
        let (tried, waited) = (again.clone().try_now(), again.wait_at_most(patience));
        let refused = [tried.await, waited.await].map(Result::unwrap_err);
        for error in &refused {
            let text = error.to_string();
            assert!(text.contains("this process"), "{text}");
        }
        held.release().await.unwrap();
        // After the release, the error no longer names this process as the holder.
        let text = refused[0].to_string();
        assert!(!text.contains("this process"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_now_fails_immediately_without_a_connection() {
    let (server, client) = start().await;
    server.refuse_connections(true).await;
    let cut = server.cut_before_next(Which::Any);
    // The connection is lost during the first attempt, and is already down for the second.
    for _ in 0..2 {
        let lock = Mutex::new(&client, "/lock");
        let tried = tokio::spawn(lock.acquire().try_now().into_future());
        cut.happened().await.unwrap();
        let mut states = client.states();
        while client.state().is_connected() {
            soon("the loss of the connection", states.next()).await;
        }
        let error = soon("a refusal", tried).await.unwrap().unwrap_err();
        let is_why = matches!(&error, Error::Client(ClientError::Disconnected { .. }));
        assert!(is_why, "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_without_a_connection_reports_the_disconnect() {
    let (server, client) = start().await;
    server.refuse_connections(true).await;
    server.cut_connections();
    let mut states = client.states();
    while client.state().is_connected() {
        soon("the loss of the connection", states.next()).await;
    }
    for ask in [Ask::Mutex, Ask::All] {
        let patience = Duration::from_millis(50);
        let lock = Mutex::new(&client, "/lock");
        let error = match ask {
            Ask::All => {
                let all = MultiLock::new([lock]).acquire().wait_at_most(patience);
                all.await.map(drop).unwrap_err()
            }
            _ => lock.acquire().wait_at_most(patience).await.unwrap_err(),
        };
        let is_why = matches!(&error, Error::Client(error) if error.is_retryable());
        assert!(is_why, "{error}");
        assert!(error.to_string().contains("no connection"), "{error}");
    }
}

/// Two permits are released while the first waiter is partitioned. One is reserved for that waiter,
/// and the second waiter gets the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn free_permit_is_granted_while_an_earlier_waiter_is_partitioned() {
    let ensemble = Ensemble::start(3).await.unwrap();
    ensemble.wait_for_leader().await.unwrap();
    let cut_off = connect_for(ensemble.server(1), SOON).await;
    let other = connect_for(ensemble.server(2), SOON).await;
    let of = |client: &Client| Semaphore::new(client, "/permits", 2).acquire();
    let held = [of(&other).await.unwrap(), of(&other).await.unwrap()];
    let lost = tokio::spawn(of(&cut_off).into_future());
    children(&other, "/permits/leases", 3).await;
    ensemble.server(1).hang(true);
    let next = tokio::spawn(of(&other).into_future());
    for held in held {
        held.release().await.unwrap();
    }
    let next = soon("the next", next).await.unwrap().unwrap();
    // The partitioned waiter is still queued and keeps its permit.
    children(&other, "/permits/locks", 1).await;
    children(&other, "/permits/leases", 2).await;
    next.release().await.unwrap();
    ensemble.server(1).hang(false);
    let late = soon("the one that was cut off", lost).await.unwrap();
    late.unwrap().release().await.unwrap();
}
