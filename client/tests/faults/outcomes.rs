//! The outcome that the client reports for a request must be correct, wherever in the exchange the
//! connection breaks.
//!
//! Each kind of request is run against each fault: the connection is cut before the request is
//! delivered or after the server has responded, or the response is withheld, delayed or corrupted.
//! An observer on its own connection then checks what was actually applied.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use quorate_client::{Client, Error, Outcome};
use quorate_testing::{Corruption, Ensemble, Fault, Server, Which};

use crate::{LIMIT, within};

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// Maps znode names to data, without the sequence numbers and protection marks that vary between
/// runs.
type Tree = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strike {
    CutBefore,
    CutAfter,
    Withhold,
    Spoil(Corruption),
    /// The response is delayed, but arrives before the client times out.
    Delay,
    /// The response is delayed until the client abandons the connection. The next connection has no
    /// delay.
    DelayTooLong,
    Nothing,
}

const STRIKES: [Strike; 9] = [
    Strike::Nothing,
    Strike::Delay,
    Strike::DelayTooLong,
    Strike::CutBefore,
    Strike::CutAfter,
    Strike::Withhold,
    Strike::Spoil(Corruption::WrongXid),
    Strike::Spoil(Corruption::BadLength),
    Strike::Spoil(Corruption::Truncated),
];

impl Strike {
    /// Returns true if the connection breaks before the client has a usable response.
    fn breaks_the_connection(self) -> bool {
        !matches!(
            self,
            Self::Nothing | Self::Delay | Self::Spoil(Corruption::Truncated)
        )
    }

    fn arm(self, server: &Server) -> Option<Fault> {
        Some(match self {
            Self::Delay => {
                server.delay(SESSION_TIMEOUT / 10);
                return None;
            }
            Self::DelayTooLong => {
                server.delay(SESSION_TIMEOUT);
                return None;
            }
            Self::Nothing => return None,
            Self::CutBefore => server.cut_before_next(Which::Any),
            Self::CutAfter => server.cut_after_commit(Which::Any),
            Self::Withhold => server.withhold_reply(Which::Any),
            Self::Spoil(how) => server.corrupt_reply(Which::Any, how),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Create,
    CreateSequential,
    CreateEphemeral,
    Set,
    SetIfVersion,
    SetIdempotently,
    Transact,
    Delete,
    DeleteGuaranteed,
    CreateProtected,
    Get,
    Children,
}

const STEPS: [Step; 12] = [
    Step::Create,
    Step::CreateSequential,
    Step::CreateEphemeral,
    Step::Set,
    Step::SetIfVersion,
    Step::SetIdempotently,
    Step::Transact,
    Step::Delete,
    Step::DeleteGuaranteed,
    Step::CreateProtected,
    Step::Get,
    Step::Children,
];

/// The steps that run with `Strike::DelayTooLong`: one of each kind.
const LATE_STEPS: [Step; 5] = [
    Step::Create,
    Step::Transact,
    Step::SetIdempotently,
    Step::CreateProtected,
    Step::Get,
];

impl Step {
    async fn play(self, client: &Client) -> Result<(), Error> {
        match self {
            Self::Create => client.create("/created", b"c").await.map(drop),
            Self::CreateSequential => client.create("/seq-", b"s").sequential().await.map(drop),
            Self::CreateEphemeral => client.create("/eph", b"e").ephemeral().await.map(drop),
            Self::Set => client.set("/base", b"set").await.map(drop),
            Self::SetIfVersion => client.set("/base", b"cas").if_version(0).await.map(drop),
            Self::SetIdempotently => client.set("/base", b"again").idempotent().await.map(drop),
            Self::Transact => {
                let transaction = client.transaction().create("/by-txn", b"t");
                transaction.set("/base", b"txn").await.map(drop)
            }
            Self::Delete => client.delete("/doomed").await,
            Self::DeleteGuaranteed => client.delete("/doomed").guaranteed().await,
            Self::CreateProtected => {
                let create = client.create("/lock-", b"p").ephemeral().sequential();
                create.protected().await.map(drop)
            }
            Self::Get => client.get("/base").await.map(drop),
            Self::Children => client.children("/").await.map(drop),
        }
    }

    /// Applies the step to the tree.
    fn apply(self, tree: &mut Tree) {
        let mut put = |name: &str, data: &[u8]| drop(tree.insert(name.to_owned(), data.to_vec()));
        match self {
            Self::Create => put("created", b"c"),
            Self::CreateSequential => put("seq-#", b"s"),
            Self::CreateEphemeral => put("eph", b"e"),
            Self::Set => put("base", b"set"),
            Self::SetIfVersion => put("base", b"cas"),
            Self::SetIdempotently => put("base", b"again"),
            Self::Transact => {
                put("by-txn", b"t");
                put("base", b"txn");
            }
            Self::Delete | Self::DeleteGuaranteed => drop(tree.remove("doomed")),
            Self::CreateProtected => put("lock-#", b"p"),
            Self::Get | Self::Children => {}
        }
    }

    /// Returns true if the client resolves the step's outcome automatically after a connection
    /// loss.
    fn is_carried_through(self) -> bool {
        matches!(
            self,
            Self::SetIdempotently
                | Self::DeleteGuaranteed
                | Self::CreateProtected
                | Self::Get
                | Self::Children
        )
    }
}

/// Strips the protection mark from a name and replaces its sequence number with `#`.
fn plain_name(name: &str) -> String {
    let name = match name.strip_prefix("_c_") {
        Some(marked) => marked.split_once('-').map_or(marked, |(_, name)| name),
        None => name,
    };
    match name.char_indices().nth_back(9) {
        Some((at, _)) if name[at..].bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("{}#", &name[..at])
        }
        _ => name.to_owned(),
    }
}

/// Returns a consistent snapshot of the tree. A delayed write may land between two reads, so the
/// tree is read until two consecutive results agree.
async fn observe(observer: &Client) -> Tree {
    observer.sync("/").await.unwrap();
    let mut seen = look(observer).await;
    loop {
        let again = look(observer).await;
        if again == seen {
            return seen;
        }
        seen = again;
    }
}

async fn look(observer: &Client) -> Tree {
    let mut tree = Tree::new();
    for name in observer.children("/").await.unwrap().0 {
        let (data, _) = observer.get(&format!("/{name}")).await.unwrap();
        let mut plain = plain_name(&name);
        while tree.contains_key(&plain) {
            plain.push('+');
        }
        tree.insert(plain, data.to_vec());
    }
    tree
}

async fn strike_at(ensemble: &Ensemble, server: u64, strike: Strike, step: Step, round: usize) {
    let context = format!("{strike:?} at {step:?}");
    // Each server has its own proxy, so the fault does not affect the observer.
    let (struck, other) = (ensemble.server(server), ensemble.server(2));
    let root = format!("/r{round}");
    let observer = Client::connect(&other.connect_string()).await.unwrap();
    for path in ["", "/base", "/doomed"] {
        let path = format!("{root}{path}");
        observer.create(&path, b"0").await.unwrap();
    }
    let observer = observer.with_chroot(&root).unwrap();
    let builder = Client::builder(&struck.connect_string()).session_timeout(SESSION_TIMEOUT);
    let client = builder.connect().await.unwrap();
    let client = client.with_chroot(&root).unwrap();
    // After this sync, the client's server has seen all of the observer's writes.
    client.sync("/").await.unwrap();
    let before = observe(&observer).await;
    let mut after = before.clone();
    step.apply(&mut after);

    let fault = strike.arm(struck);
    // Lift the delay once the client abandons the connection, so that the delayed data arrives
    // late, on the old connection.
    let mut states = client.states();
    let give_back = async {
        while states.current().is_connected() {
            states.next().await;
        }
        struck.delay(Duration::ZERO);
        std::future::pending::<()>().await;
    };
    let play = async {
        tokio::select! {
            played = step.play(&client) => played,
            () = give_back => unreachable!("it never ends"),
        }
    };
    let played = tokio::time::timeout(LIMIT, play).await;
    let played = played.unwrap_or_else(|_| panic!("{context}: the client hangs"));
    struck.delay(Duration::ZERO);
    if let Some(fault) = fault {
        fault.happened().await.unwrap();
    }

    let outcome = match &played {
        Ok(()) => Outcome::Applied,
        Err(error) => error.outcome(),
    };
    let found = observe(&observer).await;
    let truth = format!("{context}: {played:?}, found {found:?}");
    match outcome {
        Outcome::Applied => assert_eq!(found, after, "{truth}"),
        Outcome::NotApplied => assert_eq!(found, before, "{truth}"),
        Outcome::Unknown => assert!(found == before || found == after, "{truth}"),
    }
    // A response that reports success but has a truncated body is not retried.
    let is_cut_off = strike == Strike::Spoil(Corruption::Truncated);
    if strike.breaks_the_connection() && !step.is_carried_through() {
        assert_eq!(outcome, Outcome::Unknown, "{truth}");
    }
    let is_struck = !matches!(strike, Strike::Nothing | Strike::Delay);
    let may_fail = is_struck && (is_cut_off || !step.is_carried_through());
    assert!(played.is_ok() || may_fail, "{truth}");

    // The session must have survived the fault, and closing it must remove its ephemeral znodes.
    let alive = tokio::time::timeout(LIMIT, client.sync("/").into_future()).await;
    assert!(matches!(alive, Ok(Ok(_))), "{context}: {alive:?}");
    client.close().await;
    let left = observe(&observer).await;
    let is_gone = !left.contains_key("eph") && !left.contains_key("lock-#");
    assert!(is_gone, "{context}: {left:?}");
    observer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reported_outcome_is_correct_wherever_the_connection_breaks() {
    let ensemble = Ensemble::start(3).await.unwrap();
    ensemble.wait_for_leader().await.unwrap();
    let pairs = STRIKES
        .into_iter()
        .flat_map(|strike| STEPS.map(|step| (strike, step)))
        // Each `DelayTooLong` round waits for a connection timeout, so only a few are run.
        .filter(|(strike, step)| *strike != Strike::DelayTooLong || LATE_STEPS.contains(step));
    let rounds: Vec<_> = pairs.enumerate().collect();
    // The rounds mostly wait, so they run against two servers concurrently.
    let strike_all = async |server: u64, parity: usize| {
        for (round, (strike, step)) in rounds.iter().skip(parity).step_by(2) {
            strike_at(&ensemble, server, *strike, *step, *round).await;
        }
    };
    tokio::join!(strike_all(1, 0), strike_all(3, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_handshake_is_retried() {
    let ensemble = Ensemble::start(1).await.unwrap();
    let server = ensemble.server(1);
    let attempt = SESSION_TIMEOUT / 4;
    let arm = |strike: Strike| match strike {
        Strike::CutBefore => Some(server.cut_before_next(Which::Handshake)),
        Strike::CutAfter => Some(server.cut_after_commit(Which::Handshake)),
        Strike::Withhold => Some(server.withhold_reply(Which::Handshake)),
        // A handshake response has no xid.
        Strike::Spoil(Corruption::WrongXid) => None,
        Strike::Spoil(how) => Some(server.corrupt_reply(Which::Handshake, how)),
        Strike::Delay | Strike::DelayTooLong | Strike::Nothing => None,
    };
    for strike in STRIKES {
        let Some(first) = arm(strike) else { continue };
        let builder = Client::builder(&server.connect_string());
        let builder = builder
            .session_timeout(SESSION_TIMEOUT)
            .attempt_timeout(attempt);
        let client = within(builder.connect()).await.unwrap();
        first.happened().await.unwrap();
        client.create("/mine", b"").ephemeral().await.unwrap();
        // Inject the same fault into the handshake that resumes the session.
        let session = client.session();
        let second = arm(strike).unwrap();
        server.cut_connections();
        second.happened().await.unwrap();
        let mine = client.ephemerals("/").await.unwrap();
        assert_eq!(mine, ["/mine"], "{strike:?}");
        assert_eq!(client.session(), session, "{strike:?}");
        client.close().await;
    }
}

/// Polls `future` up to `times` times. Drops it and returns `None` if it is still pending.
async fn poll_times<F: Future>(future: F, times: usize) -> Option<F::Output> {
    let mut future = std::pin::pin!(future);
    for _ in 0..times {
        let polled = std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context)));
        if let Poll::Ready(output) = polled.await {
            return Some(output);
        }
        tokio::task::yield_now().await;
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_create_leaves_nothing_behind() {
    let ensemble = Ensemble::start(1).await.unwrap();
    let builder = Client::builder(&ensemble.connect_string()).session_timeout(SESSION_TIMEOUT);
    let client = builder.connect().await.unwrap();
    client.create("/locks", b"").await.unwrap();
    let mut dropped = 0;
    // Skip `DelayTooLong`: this test would keep the delay in place, so no request could complete.
    let strikes = STRIKES
        .into_iter()
        .filter(|strike| *strike != Strike::DelayTooLong);
    for strike in strikes {
        for times in [0, 1, 10, 100, 1000, 3000] {
            let context = format!("{strike:?} after {times}");
            let fault = strike.arm(ensemble.server(1));
            let create = client.create("/locks/lock-", b"").ephemeral().sequential();
            let create = create.delete_if_dropped().send();
            match poll_times(create, times).await {
                Some(Ok(created)) => client.delete(&created.path).guaranteed().await.unwrap(),
                Some(Err(error)) => assert_eq!(error.outcome(), Outcome::Applied, "{context}"),
                None => dropped += 1,
            }
            // If the create was never sent, the fault hits the next request instead.
            let gone = async {
                let mut watch = client.watch("/locks").await.unwrap();
                while !client.children("/locks").await.unwrap().0.is_empty() {
                    watch.next().await.unwrap();
                }
            };
            let gone = tokio::time::timeout(LIMIT, gone).await;
            assert!(gone.is_ok(), "{context}: it stays");
            ensemble.server(1).delay(Duration::ZERO);
            if let Some(fault) = fault {
                fault.disarm();
            }
        }
    }
    assert!(dropped >= STRIKES.len() * 2, "{dropped} were dropped");
}
