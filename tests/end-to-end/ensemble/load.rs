//! Background load from clients that retry, as real services do. Whatever happens to the servers,
//! such a client sees no error, keeps its session and finds every acknowledged write.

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
/// Longer than any server's downtime.
const SESSION: Duration = Duration::from_secs(40);
/// The pause between a client's writes, which leaves CPU time for the servers.
const PAUSE: Duration = Duration::from_millis(5);
const FOLDER: &str = "/load";

/// A set of running clients.
pub(crate) struct Load {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Result<Seen, Error>>>,
}

/// The acknowledged writes of one client.
struct Seen {
    /// The znodes that the client created. The first is ephemeral.
    told: Vec<String>,
    /// Keeps the session alive until the checks are done.
    client: Client,
}

impl Load {
    /// Starts the clients. `connect_string` may name servers that do not run yet.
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

    /// Waits until `more` further writes are acknowledged.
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

    /// Stops the clients, and checks that every acknowledged znode exists.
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
