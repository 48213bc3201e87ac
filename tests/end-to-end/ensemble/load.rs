//! Clients that try again, as services do: whatever is done to the servers, such a client is told of no error,
//! keeps its session, and finds all that was acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_client::blocking::Client;
use quorate_client::{Client as AsyncClient, Error, TlsOptions};
use quorate_tests::ensemble::PATIENCE;
use quorate_tests::this_test::say;

const CLIENTS: usize = 3;
/// Longer than any server is away.
const SESSION: Duration = Duration::from_secs(40);
/// Between two writes of a client: the servers need the processor, too.
const PAUSE: Duration = Duration::from_millis(5);
const FOLDER: &str = "/load";

/// Clients at work.
pub(crate) struct Load {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Result<Seen, Error>>>,
}

/// What one client was told.
struct Seen {
    /// The znodes that it has made. The first goes with the session.
    told: Vec<String>,
    /// Keeps the session until all has been looked at.
    client: Client,
}

impl Load {
    /// Clients of the servers in `connect_string`, which may name some that are to come.
    pub(crate) fn start(connect_string: &str) -> Self {
        Self::start_with(connect_string, None)
    }

    /// As [`Load::start`], with clients that speak TLS.
    pub(crate) fn start_with(connect_string: &str, tls: Option<&TlsOptions>) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        connect(connect_string, tls).create(FOLDER, b"").unwrap();
        let clients = (0..CLIENTS).map(|_| {
            let client = connect(connect_string, tls);
            let (is_over, acknowledged) = (Arc::clone(&is_over), Arc::clone(&acknowledged));
            thread::spawn(move || {
                work(client, &is_over, &acknowledged)
                    .inspect_err(|error| say(&format!("a client was told: {error}")))
            })
        });
        Self {
            clients: clients.collect(),
            is_over,
            acknowledged,
        }
    }

    /// Waits until so many more writes are acknowledged.
    pub(crate) fn writes(&self, more: u64) {
        let deadline = Instant::now() + PATIENCE;
        let target = self.acknowledged.load(Ordering::SeqCst) + more;
        while self.acknowledged.load(Ordering::SeqCst) < target {
            assert!(Instant::now() < deadline, "{more} writes take too long");
            let has_ended = self.clients.iter().any(JoinHandle::is_finished);
            assert!(!has_ended, "a client was told of an error");
            thread::sleep(PAUSE);
        }
    }

    /// Ends the clients, and looks for what each was told.
    pub(crate) fn end(mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        let ended = std::mem::take(&mut self.clients);
        let ended = ended.into_iter().map(|client| client.join().unwrap());
        let seen: Vec<Seen> = ended.collect::<Result<_, _>>().unwrap();
        let reader = &seen[0].client;
        reader.wait(|client| client.sync(FOLDER)).unwrap();
        let (there, _) = reader.children(FOLDER).unwrap();
        let there: BTreeSet<String> = there.iter().map(|n| format!("{FOLDER}/{n}")).collect();
        for client in &seen {
            let told = client.told.iter();
            let missing: Vec<&String> = told.filter(|path| !there.contains(*path)).collect();
            assert!(missing.is_empty(), "acknowledged and gone: {missing:?}");
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
    }
}

fn connect(connect_string: &str, tls: Option<&TlsOptions>) -> Client {
    let mut builder = AsyncClient::builder(connect_string).session_timeout(SESSION);
    if let Some(tls) = tls {
        builder = builder.tls(tls.clone());
    }
    Client::build(builder).unwrap()
}

fn work(client: Client, is_over: &AtomicBool, acknowledged: &AtomicU64) -> Result<Seen, Error> {
    let session = client.client().session();
    let (ephemeral, node) = (format!("{FOLDER}/e"), format!("{FOLDER}/n"));
    let ephemeral = client.wait(|c| c.create(&ephemeral, b"").ephemeral().protected())?;
    let mut told = vec![ephemeral.path];
    while !is_over.load(Ordering::SeqCst) {
        told.push(client.wait(|c| c.create(&node, b"").protected())?.path);
        client.wait(|c| c.set(FOLDER, b"x").idempotent())?;
        acknowledged.fetch_add(2, Ordering::SeqCst);
        thread::sleep(PAUSE);
    }
    assert_eq!(client.client().session(), session, "the session was lost");
    Ok(Seen { told, client })
}
