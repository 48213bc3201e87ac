//! The settings of an ensemble.

use std::future::pending;
use std::time::Duration;

use quorate_server::config::{FullConfig, Note, Override};

use crate::ensemble_state::EnsembleState;
use crate::host::Host;
use crate::port::Port;
use crate::proxy::Proxy;
use crate::runtime::RuntimeThread;
use crate::server::Server;
use crate::{Ensemble, Error};

/// More voters than this bring no benefit.
pub(crate) const SERVERS_MAX: usize = 9;
/// A short tick, so that tick-based timeouts do not slow tests down.
const TICK: Duration = Duration::from_millis(100);
/// How many ticks a server keeps serving without contact with a quorum. An election takes about
/// half a second, and several times that with split votes or on a busy machine. The remaining
/// servers must not mistake it for quorum loss.
const SYNC_LIMIT_TICKS: u32 = 20;
/// High enough to grant any timeout that a client under test requests.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The default timeout, far longer than any operation takes, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// Segments are small, because they are preallocated at first startup and tests write little.
const LOG_SEGMENT_BYTES: u64 = 1 << 20;

/// The keys that the ensemble manages and that tests cannot set.
const OWN_KEYS: [&str; 9] = [
    "dataDir",
    "dataLogDir",
    "dynamicConfigFile",
    "clientPort",
    "clientPortAddress",
    "quorate.server",
    "quorate.serverId",
    "quorate.rejoin",
    "standaloneEnabled",
];

/// A builder for configuring and starting an [`Ensemble`].
///
/// ```
/// # use std::time::Duration;
/// # use quorate_testing::Ensemble;
/// # async fn example() -> Result<(), quorate_testing::Error> {
/// let ensemble = Ensemble::builder()
///     .servers(3)
///     .max_session_timeout(Duration::from_secs(2))
///     .config("jute.maxbuffer", "65536")
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Builder {
    servers: usize,
    tick: Duration,
    session_timeout_min: Option<Duration>,
    session_timeout_max: Duration,
    patience: Duration,
    config: Vec<(&'static str, String)>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            servers: 1,
            tick: TICK,
            session_timeout_min: None,
            session_timeout_max: SESSION_TIMEOUT_MAX,
            patience: PATIENCE,
            config: Vec::new(),
        }
    }
}

impl Builder {
    /// Sets the number of servers, from 1 to 9, all voting. Default: 1.
    #[must_use]
    pub fn servers(mut self, servers: usize) -> Self {
        self.servers = servers;
        self
    }

    /// Sets ZooKeeper's `tickTime`. Default: 100 ms.
    ///
    /// Sessions expire up to one tick late. A server that loses contact with the quorum rejects its
    /// clients after `syncLimit` ticks (20 here), which should stay well above the half second that
    /// an election takes.
    #[must_use]
    pub fn tick(mut self, tick: Duration) -> Self {
        self.tick = tick;
        self
    }

    /// Sets the minimum session timeout that the servers grant. Default: two ticks.
    #[must_use]
    pub fn min_session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout_min = Some(timeout);
        self
    }

    /// Sets the maximum session timeout that the servers grant. Default: five minutes.
    #[must_use]
    pub fn max_session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout_max = timeout;
        self
    }

    /// Sets the timeout for each operation that a test awaits on the ensemble. Default: one minute.
    #[must_use]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Sets a `zoo.cfg` key on every server; the last value for a key wins. Addresses, data
    /// directories and the server list are managed by the ensemble and cannot be set.
    #[must_use]
    pub fn config(mut self, key: &'static str, value: impl Into<String>) -> Self {
        self.config.push((key, value.into()));
        self
    }

    /// Starts all servers and waits until they are serving clients.
    ///
    /// # Errors
    ///
    /// [`Error`] if a setting is invalid, a port, thread or directory cannot be allocated, or
    /// startup times out.
    pub async fn start(self) -> Result<Ensemble, Error> {
        if !(1..=SERVERS_MAX).contains(&self.servers) {
            let asked = self.servers;
            return Err(Error::Size { asked });
        }
        // The servers share their process with the test, whose own heap must not make them refuse writes.
        quorate_server::system::memory::ignore_process_memory();
        let folder = tempfile::Builder::new()
            .prefix("quorate-testing-")
            .tempdir()
            .map_err(Error::Folder)?;
        let runtime = RuntimeThread::start("quorate-testing".to_owned(), pending());
        let runtime = runtime.map_err(Error::Thread)?;
        // Each server gets a peer port, an election port (configured but never used) and a client
        // port.
        let reserve = || Port::reserve().map_err(Error::Port);
        let ports = (0..self.servers).map(|_| Ok([reserve()?, reserve()?, reserve()?]));
        let ports: Vec<[Port; 3]> = ports.collect::<Result<_, Error>>()?;
        let lines = ports.iter().zip(1..).map(|(ports, id)| {
            let [quorum, election, client] = ports.each_ref().map(|port| port.address().port());
            format!("{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}")
        });
        let lines: Vec<String> = lines.collect();
        let state = EnsembleState::new(1..=self.servers as u64);
        let mut servers = Vec::new();
        for ([quorum, election, client], id) in ports.into_iter().zip(1..) {
            let data_dir = folder.path().join(format!("server-{id}"));
            let config = self.config_of(id, data_dir.display().to_string(), &lines)?;
            servers.push(Server {
                id,
                host: Host::new(id, config, state.clone()),
                proxy: Proxy::start(client, runtime.handle(self.patience)),
                state: state.clone(),
                _peer_ports: [quorum, election],
            });
        }
        let ensemble = Ensemble {
            _runtime: runtime,
            servers,
            state,
            _folder: folder,
        };
        ensemble.start_all().await?;
        Ok(ensemble)
    }

    fn config_of(&self, id: u64, data_dir: String, lines: &[String]) -> Result<FullConfig, Error> {
        let ms = |duration: Duration| duration.as_millis().to_string();
        let mut settings: Vec<(&'static str, String)> = vec![
            ("dataDir", data_dir),
            ("quorate.serverId", id.to_string()),
            ("tickTime", ms(self.tick)),
            ("initLimit", "100".to_owned()),
            ("syncLimit", SYNC_LIMIT_TICKS.to_string()),
            ("maxSessionTimeout", ms(self.session_timeout_max)),
            ("maxClientCnxns", "0".to_owned()),
            ("4lw.commands.whitelist", "*".to_owned()),
            ("quorate.logSegmentBytes", LOG_SEGMENT_BYTES.to_string()),
        ];
        if let Some(timeout) = self.session_timeout_min {
            settings.push(("minSessionTimeout", ms(timeout)));
        }
        // A single server has no list of members, as in ZooKeeper.
        if lines.len() > 1 {
            settings.extend(lines.iter().map(|line| ("quorate.server", line.clone())));
        }
        for (key, value) in &self.config {
            if OWN_KEYS.contains(key) || key.starts_with("server.") {
                let key = (*key).to_owned();
                return Err(Error::OwnKey { key });
            }
            settings.push((key, value.clone()));
        }
        let overrides = settings.into_iter().map(|(key, value)| {
            let name = key.to_owned();
            Override { key, value, name }
        });
        let (config, warnings) = FullConfig::load(None, &overrides.collect::<Vec<_>>())?;
        // Reject unknown keys, because a misspelled setting would silently invalidate the test.
        for warning in warnings {
            if matches!(warning.note, Note::UnknownKey | Note::MisspeltKey { .. }) {
                let key = warning.place.to_string();
                return Err(Error::UnknownKey { key });
            }
        }
        Ok(config)
    }
}
