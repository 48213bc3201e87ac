//! One run of the production server on a simulated host, from its start to its exit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_etcd::EtcdPort;
use quorate_server::config::{FullConfig, Override};
use quorate_server::environment::Environment;
use quorate_server::peers::Links;
use quorate_server::replica::Witness;
use quorate_server::system::network::Network;
use quorate_server::system::random::Randomness;
use quorate_server::system::tasks::Host;
use quorate_server::{Server, StartError};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;

use crate::clock::SimClock;
use crate::disk::SimDisk;

/// How long a graceful shutdown may take.
const STOP_PATIENCE: Duration = Duration::from_secs(60);

pub struct Program {
    host: Host,
    status: Arc<Mutex<Status>>,
    stop: Option<oneshot::Sender<()>>,
}

/// The lifecycle state of a program.
enum Status {
    Starting,
    Up(Arc<Server>),
    /// A real process would have exited, with an error or on request.
    Exited(Result<(), Exit>),
}

/// Why a server exited without being asked to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub why: String,
    /// True if the server refused to start and gave a reason, false if one of its components failed.
    pub is_refusal: bool,
}

impl Exit {
    fn failed(why: &dyn ToString) -> Self {
        Self {
            why: why.to_string(),
            is_refusal: false,
        }
    }
}

impl From<StartError> for Exit {
    fn from(error: StartError) -> Self {
        Self {
            why: error.to_string(),
            is_refusal: !matches!(error, StartError::Consensus(_)),
        }
    }
}

/// Randomness from the seed.
#[derive(Debug)]
pub struct SeededRandomness(Mutex<SmallRng>);

impl SeededRandomness {
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(SmallRng::seed_from_u64(seed)))
    }
}

impl Randomness for SeededRandomness {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}

impl Program {
    /// Starts a server on a host created from `seed`, with a machine's clock, network and disk.
    pub fn start(
        seed: u64,
        config: FullConfig,
        clock: &SimClock,
        network: Arc<dyn Network>,
        disk: &SimDisk,
        witness: Option<Arc<dyn Witness>>,
    ) -> Self {
        let environment = Environment {
            clock: Arc::new(clock.for_new_program()),
            randomness: Arc::new(SeededRandomness::new(!seed)),
            network,
            peer_tls: None,
            disk: Some(Arc::new(disk.clone())),
            witness,
        };
        let host = Host::new(seed);
        let status = Arc::new(Mutex::new(Status::Starting));
        let (stop, stopped) = oneshot::channel();
        let shown = Arc::clone(&status);
        host.spawn(async move {
            let exit = run(environment, config, &shown, stopped).await;
            *shown.lock() = Status::Exited(exit);
        });
        Self {
            host,
            status,
            stop: Some(stop),
        }
    }

    /// The host that the program runs on.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Requests a graceful shutdown.
    pub fn stop(&mut self) {
        if let Some(stop) = self.stop.take() {
            stop.send(()).ok();
        }
    }

    /// Kills the program immediately.
    pub fn kill(self) {
        self.host.kill();
        // This drops the last handle to the server.
        *self.status.lock() = Status::Exited(Ok(()));
    }

    /// The server, once it is up.
    pub fn server(&self) -> Option<Arc<Server>> {
        match &*self.status.lock() {
            Status::Up(server) => Some(Arc::clone(server)),
            _ => None,
        }
    }

    /// The program's result, if it has exited.
    pub fn exited(&self) -> Option<Result<(), Exit>> {
        match &*self.status.lock() {
            Status::Exited(why) => Some(why.clone()),
            _ => None,
        }
    }
}

/// Where a server's files are on its disk.
pub const DATA_DIR: &str = "/data";
pub const LOG_DIR: &str = "/log";

/// A configuration with these settings, and those that all simulated servers share.
pub fn configure(settings: Vec<(&'static str, String)>) -> FullConfig {
    let shared = [
        ("dataDir", DATA_DIR),
        ("syncLimit", "5"),
        ("initLimit", "10"),
        ("4lw.commands.whitelist", "*"),
        ("maxClientCnxns", "0"),
    ];
    let shared = shared.map(|(key, value)| (key, value.to_owned()));
    let overrides: Vec<Override> = shared
        .into_iter()
        .chain(settings)
        .map(|(key, value)| Override {
            key,
            value,
            name: key.to_owned(),
        })
        .collect();
    let mut full = match FullConfig::load(None, &overrides) {
        Ok((config, _)) => config,
        Err(error) => panic!("the simulation's own configuration is refused: {error}"),
    };
    full.config.data_dir = DATA_DIR.into();
    full.config.log_dir = LOG_DIR.into();
    full
}

/// The program's main function: starts the server, serves and shuts down. Restarts the server when it
/// must yield to the data of another ensemble. Returns the result that the process would exit with.
async fn run(
    environment: Environment,
    config: FullConfig,
    status: &Mutex<Status>,
    stopped: oneshot::Receiver<()>,
) -> Result<(), Exit> {
    let stopped = async {
        if stopped.await.is_err() {
            // The sender was dropped, so run until killed.
            std::future::pending::<()>().await;
        }
    };
    tokio::pin!(stopped);
    let etcd = EtcdPort::open(&*environment.network, &config.config);
    let etcd = etcd.map_err(|(_, error)| Exit::failed(&error))?;
    let mut server = Server::start_with(environment, config, Links::default()).await?;
    loop {
        etcd.serves(Some(server.node()));
        let running = Arc::new(server);
        *status.lock() = Status::Up(Arc::clone(&running));
        let gives_way = tokio::select! {
            biased;
            why = running.failed() => return Err(Exit::failed(&why)),
            () = &mut stopped => false,
            () = running.gives_way() => true,
        };
        *status.lock() = Status::Starting;
        // The simulation is single-threaded and observers hold the server only briefly, so this is the last
        // reference.
        let Some(ending) = Arc::into_inner(running) else {
            return Err(Exit::failed(&"somebody holds on to the server"));
        };
        etcd.serves(None);
        if !gives_way {
            etcd.close().await;
            let stopping = tokio::time::timeout(STOP_PATIENCE, ending.shutdown()).await;
            let in_time = stopping.map_err(|_| Exit::failed(&"it did not stop within a minute"));
            return in_time?.map_err(|why| Exit::failed(&why));
        }
        server = tokio::select! {
            biased;
            () = &mut stopped => return Ok(()),
            restarted = ending.begin_anew() => restarted?,
        };
    }
}
