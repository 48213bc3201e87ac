//! Locks of all kinds while connections break, callers go and sessions end, at each step: one at a time,
//! nobody stays behind, and whoever is next gets in.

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

/// More steps than any way in has.
const STEPS_MAX: usize = 200;

/// Waits until a directory has so many children.
async fn children(client: &Client, path: &str, count: usize) {
    let have = async || match client.children(path).await {
        Ok((names, _)) => crate::setup::without_companions(&names).len(),
        Err(error) if error.is(Reason::NoNode) => 0,
        Err(error) => panic!("{error}"),
    };
    // Not `until`: some do this in tasks of their own.
    let wait = async {
        while have().await != count {
            tokio::task::yield_now().await;
        }
    };
    soon("the line", wait).await;
}

type Asked = Pin<Box<dyn Future<Output = Result<Held, Error>> + Send>>;

/// Whatever it takes to hold it.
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

/// The recipes that let in one at a time.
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
    /// Of this client, below this path.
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

    /// Whoever excludes it.
    fn rival(self) -> Self {
        match self {
            Self::Read => Self::Write,
            other => other,
        }
    }

    /// Where the contenders are.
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
fn a_lock_passes_from_one_to_the_next_wherever_a_connection_breaks() {
    // Each on a server of its own.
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

/// An answer that never comes: the client gives the connection up, and finds out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_passes_from_one_to_the_next_whichever_answer_never_comes() {
    let mut request = 0;
    loop {
        // Silence takes its time: several at once.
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
    // Long enough for a busy machine to answer within two thirds of it.
    let client = connect_for(&server, Duration::from_millis(1500)).await;
    let other = connect(&server).await;
    let lock = Mutex::new(&client, "/lock");
    let passed: Vec<_> = (0..request).map(|_| server.pass_next(Which::Any)).collect();
    let fault = server.withhold_reply(Which::Any);
    let guard = soon("the lock", lock.acquire()).await.unwrap();
    // It may have been told to stop, or even lost it, while nobody answered.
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
async fn a_caller_that_goes_at_any_step_leaves_no_place_in_the_line() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    let policy = OnSessionLoss::Requeue;
    for ask in ASKS {
        let path = format!("/{ask:?}");
        for polls in 1.. {
            assert!(polls < STEPS_MAX, "{ask:?} asks for ever");
            // It is held, and given back as soon as the other waits.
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
async fn patience_that_ends_at_any_step_leaves_no_place_in_the_line() {
    let (server, client) = start().await;
    let other = connect(&server).await;
    // So that there is a moment between any two steps.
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
async fn a_session_that_ends_at_any_step_leaves_nobody_and_what_waits_does_as_it_was_told() {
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
                    // It may have been obtained before the client heard of the end, or begin after it.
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

/// The release is written and never read; the client comes back with another session, and finds no znode.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_the_end_of_the_session_overtakes_is_called_a_loss() {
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
async fn a_loss_delays_the_next_where_that_was_asked_for_and_a_release_does_not() {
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

/// As a job does that cron starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_delay_ends_for_those_who_never_wait_as_long() {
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

/// As a program does that is asked to end: it drops the work, and closes the client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_the_client_waits_until_what_was_dropped_is_given_back_in_order() {
    // Nobody would wait for that long, were it taken for lost.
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

/// Requests that a hand-over takes, on average over some, with so many in the line.
async fn requests_per_hand_over(contenders: usize) -> f64 {
    const HAND_OVERS: u32 = 20;
    let server = TestServer::start().await.unwrap();
    // Heartbeats are requests, too: there is to be none of them meanwhile.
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
    // Read before the word itself is counted.
    let count = received().await - before;
    waiting.abort_all();
    #[expect(clippy::cast_precision_loss, reason = "a few hundred")]
    let count = count as f64;
    count / f64::from(HAND_OVERS)
}

/// This test runs on one thread, because otherwise a release can overtake the request with which a holder watches its
/// own znode, and the count varies.
#[tokio::test]
async fn a_hand_over_takes_as_many_requests_among_a_thousand_as_among_a_few() {
    let few = requests_per_hand_over(40).await;
    let many = requests_per_hand_over(1000).await;
    assert!(few > 2.0 && few < 12.0, "{few}");
    assert!((few - many).abs() < 1.5, "{few} and {many}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_server_refuses_is_told_and_leaves_nothing() {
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
    // No room for the directory, for a place in the line, for the record.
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
    // No room for what the record says of the release: the lock is given back all the same.
    client.set(limits, quota(-1, 60)).await.unwrap();
    guard.release().await.unwrap();
    children(&client, "/q/lock", 0).await;
    client.set(limits, quota(-1, -1)).await.unwrap();
    let guard = soon("the lock", lock.acquire()).await.unwrap();
    guard.release().await.unwrap();

    // An ACL that lets nobody join, or nobody write the record.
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
async fn whoever_waits_and_loses_its_session_stands_last_or_fails_as_it_was_told() {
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
            // Again, under its new session, and behind all who were there.
            until(&context, async || {
                let line = lock.contenders().await.unwrap();
                let last = line.last().unwrap();
                line.len() == 3 && last.identity == "waiting" && last.session != Some(session)
            })
            .await;
        } else {
            // Without having to wait for the holder.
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

/// No server answers until the lease is over; then the session goes on. `guard = lock.acquire().await?`, with the
/// old guard still there, must not wait for that one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_has_lost_a_lock_gets_it_again_with_the_old_guard_still_there() {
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
async fn of_several_locks_of_which_one_is_lost_the_others_are_given_back() {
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
async fn whoever_stands_in_its_own_way_is_told() {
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
        // It is not in the way any more.
        let text = refused[0].to_string();
        assert!(!text.contains("this process"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_does_not_wait_does_not_wait_for_a_server_either() {
    let (server, client) = start().await;
    server.refuse_connections(true).await;
    let cut = server.cut_before_next(Which::Any);
    // While it is asked for, and before.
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
async fn patience_that_ends_without_a_server_blames_no_holder() {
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

/// Two permits come free while the first in line cannot be reached: one is its own, and the next in line has the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permit_that_comes_free_is_taken_though_one_before_in_the_line_is_cut_off() {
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
    // The one before stands there all the same, and has its permit.
    children(&other, "/permits/locks", 1).await;
    children(&other, "/permits/leases", 2).await;
    next.release().await.unwrap();
    ensemble.server(1).hang(false);
    let late = soon("the one that was cut off", lost).await.unwrap();
    late.unwrap().release().await.unwrap();
}
