//! Runs the same test against each product.
//!
//! Set `QUORATE_CLIENT_SUBJECT=quorate` or `apache` to test only that product.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::ensemble::Ensemble;
use crate::lock;
use crate::prerequisites::{ZOOKEEPER, require};
use crate::server::{CONTAINER_CHECK_MS, Product, four_letter_word};
use crate::this_test::{self, number, until};

/// The server that clients talk to.
const ID: u64 = 1;

/// The `zoo.cfg` settings that a test chooses for its servers.
#[derive(Clone, Debug, Default)]
pub struct Settings(Vec<(String, String)>);

impl Settings {
    /// Adds or replaces a line.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.0.push((key.to_owned(), value.to_owned()));
        self
    }
}

/// A server that is up and serving.
///
/// With `QUORATE_INTEROP_SERVERS=3`, the server is one of an ensemble of three. With
/// `QUORATE_INTEROP_KILLS=5`, its peers are killed and restarted in turn, five seconds after all serve. Apache
/// ZooKeeper's servers are never killed, because its clients would notice.
#[derive(Debug)]
pub struct Server {
    product: Product,
    address: SocketAddr,
    ensemble: Arc<Mutex<Ensemble>>,
    /// Dropping this stops the `keeper` thread.
    stop: Option<Sender<()>>,
    /// Starts the servers, and kills them in turn if `QUORATE_INTEROP_KILLS` is set.
    keeper: Option<JoinHandle<()>>,
}

/// The number of servers per product: `QUORATE_INTEROP_SERVERS`, or 1 by default.
pub fn servers() -> u64 {
    number("QUORATE_INTEROP_SERVERS").unwrap_or(1).max(1)
}

impl Server {
    /// Starts a server, or an ensemble, and waits until it serves.
    pub fn start(product: Product, settings: &Settings) -> io::Result<Self> {
        let ensemble = ensemble(product, settings)?;
        let address = ensemble.address(ID);
        let ensemble = Arc::new(Mutex::new(ensemble));
        let ((stop, stopped), (started, has_started)) = (channel(), channel());
        let kept = Arc::clone(&ensemble);
        let keeper = thread::spawn(move || {
            let result = start_all(&mut lock(&kept));
            let serves = result.is_ok();
            if started.send(result).is_ok() && serves {
                keep(&kept, &stopped);
            }
        });
        let server = Self {
            product,
            address,
            ensemble,
            stop: Some(stop),
            keeper: Some(keeper),
        };
        has_started.recv().map_err(io::Error::other)??;
        Ok(server)
    }

    /// Kills the server and restarts it with the same data, address and settings.
    pub fn restart(&mut self) -> io::Result<()> {
        let mut ensemble = lock(&self.ensemble);
        ensemble.kill(ID);
        start_the_rest(&mut ensemble)
    }

    pub fn product(&self) -> Product {
        self.product
    }

    /// The server's client address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a four-letter word and returns the response.
    pub fn four_letter_word(&self, word: &str) -> io::Result<String> {
        four_letter_word(self.address, word.as_bytes())
    }

    /// The server's output so far.
    pub fn log(&self) -> String {
        lock(&self.ensemble).log(ID)
    }

    /// Replaces each server's IP address in `lines` with a placeholder such as `host1`.
    pub fn without_addresses(&self, lines: Vec<String>) -> Vec<String> {
        let addresses = lock(&self.ensemble).addresses();
        let hide = |line: String| {
            addresses.iter().fold(line, |line, (id, address)| {
                line.replace(&address.ip().to_string(), &format!("host{id}"))
            })
        };
        lines.into_iter().map(hide).collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(Err(panic)) = self.keeper.take().map(JoinHandle::join)
            && !thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

fn ensemble(product: Product, settings: &Settings) -> io::Result<Ensemble> {
    let mut ensemble = Ensemble::new(product, servers(), None)?;
    // Use the default of twice the tick.
    ensemble.unset("minSessionTimeout");
    ensemble.set("extendedTypesEnabled", "true");
    ensemble.set("znode.container.checkIntervalMs", CONTAINER_CHECK_MS);
    for (key, value) in &settings.0 {
        ensemble.set(key, value);
    }
    // Use the legacy line format, without client ports. A server without `server.N` lines is standalone.
    let addresses = ensemble.addresses();
    let others = addresses.iter().filter(|_| addresses.len() > 1);
    let members = others.map(|(id, address)| format!("server.{id}={}:2888:3888", address.ip()));
    let members: Vec<String> = members.collect();
    for (id, _) in addresses {
        let lines = [ensemble.port_lines(id), members.clone()].concat();
        ensemble.set_lines(id, Some(lines));
    }
    Ok(ensemble)
}

/// Starts all servers, peers first, so that in an ensemble the server under test is a follower.
fn start_all(ensemble: &mut Ensemble) -> io::Result<()> {
    for id in ensemble.others(ID) {
        if ensemble.product() == Product::Quorate {
            ensemble.bootstrap(&[id])?;
        }
        ensemble.spawn(id)?;
    }
    if !ensemble.awake().is_empty() {
        ensemble.wait_until_all_serve()?;
    }
    start_the_rest(ensemble)
}

/// Starts the servers that are down, and waits until the server under test has all its features.
fn start_the_rest(ensemble: &mut Ensemble) -> io::Result<()> {
    ensemble.start()?;
    if ensemble.product() == Product::Quorate {
        // A member serves clients before it has learned that the others support extended writes.
        until(|| match ensemble.word(ID, "ftfl") {
            Ok(flags) if flags.contains("try_remove\t1") || flags.contains("whitelist") => Ok(()),
            other => Err(format!("extended writes are not enabled: {other:?}")),
        });
    }
    Ok(())
}

/// Kills and restarts the peers in turn, if that is configured, until `stopped` disconnects.
/// If one does not serve again, this panics, and so does dropping the [`Server`].
fn keep(ensemble: &Mutex<Ensemble>, stopped: &Receiver<()>) {
    let is_ours = lock(ensemble).product() == Product::Quorate;
    let Some(seconds) = number("QUORATE_INTEROP_KILLS").filter(|_| is_ours && servers() > 1) else {
        // Nothing is ever sent.
        let _ = stopped.recv();
        return;
    };
    for other in (2..=servers()).cycle() {
        if stopped.recv_timeout(Duration::from_secs(seconds)) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        let mut ensemble = lock(ensemble);
        ensemble.kill(other);
        // Until this server has caught up, the next kill would take the quorum away and disconnect the clients.
        let restarted = ensemble.spawn(other);
        if let Err(error) = restarted.and_then(|()| ensemble.wait_until_all_serve()) {
            panic!("a killed server does not start again: {error}");
        }
    }
}

/// Runs a test against Quorate and against Apache ZooKeeper, each with a dedicated server.
pub fn each_product(settings: &Settings, play: impl Fn(Server)) {
    each(|product| {
        let server = Server::start(product, settings);
        play(server.unwrap_or_else(|error| panic!("{error}")));
    });
}

/// Like [`each_product`], but the tests of this process share the servers, because starting a JVM takes
/// longer than most tests. Each test must stay within its own subtree.
pub fn each_product_shared(play: impl Fn(Arc<Server>)) {
    static QUORATE: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    static APACHE: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    // Hold both servers until the end. Otherwise one would stop while this test uses the other, and the
    // next test would have to restart it.
    let held = RefCell::new(Vec::new());
    each(|product| {
        let shared = match product {
            Product::Quorate => &QUORATE,
            Product::ApacheZookeeper => &APACHE,
        };
        let server = {
            let mut shared = lock(shared);
            // The server stops when the last test drops it.
            shared.upgrade().unwrap_or_else(|| {
                let server = Server::start(product, &Settings::default());
                let server = Arc::new(server.unwrap_or_else(|error| panic!("{error}")));
                *shared = Arc::downgrade(&server);
                server
            })
        };
        held.borrow_mut().push(Arc::clone(&server));
        play(server);
    });
}

/// Runs a test once for each product.
pub fn each(play: impl Fn(Product)) {
    let wanted = std::env::var("QUORATE_CLIENT_SUBJECT").ok();
    for (name, product) in [
        ("quorate", Product::Quorate),
        ("apache", Product::ApacheZookeeper),
    ] {
        if wanted.as_ref().is_some_and(|wanted| wanted != name) {
            continue;
        }
        if product == Product::ApacheZookeeper {
            require(&[ZOOKEEPER]);
        }
        eprintln!("--- {} against {name}", this_test::name());
        play(product);
    }
}
