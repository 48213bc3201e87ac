//! All servers of `quorate dev`: starts, supervises and stops them.

use std::convert::Infallible;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_testing::internal::Port;
use tokio::time::{Instant, sleep};

use super::directory::Directory;
use super::server::{Event, RESTART_DELAY, Server};
use super::{Dev, ports};
use crate::Failure;

const EXIT_POLL: Duration = Duration::from_millis(200);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
const SHUTDOWN_POLL: Duration = Duration::from_millis(10);

pub(super) struct Ensemble {
    /// In the order of their IDs, from 1.
    servers: Vec<Server>,
    /// With `--json`, standard output has nothing but the description, and a server that exits before it fails the command.
    is_json: bool,
    has_been_ready: AtomicBool,
    _reservations: Vec<Port>,
}

impl Ensemble {
    /// Chooses the ports and writes the configurations.
    pub(super) fn prepare(directory: &Directory, given: &Dev) -> Result<Self, Failure> {
        let (ports, reservations) = ports::choose(directory, given)?;
        let servers = ports.into_iter().zip(1..);
        let servers = servers.map(|(ports, id)| Server::new(id, ports, directory, given));
        let servers: Vec<Server> = servers.collect::<Result<_, _>>()?;
        for server in &servers {
            server.configure(&servers, given)?;
        }
        Ok(Self {
            servers,
            is_json: given.json,
            has_been_ready: AtomicBool::new(false),
            _reservations: reservations,
        })
    }

    pub(super) fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub(super) fn connect_string(&self) -> String {
        let addresses = self.servers.iter().map(Server::client_address);
        let addresses: Vec<String> = addresses.map(|it| it.to_string()).collect();
        addresses.join(",")
    }

    pub(super) fn etcd_urls(&self) -> Vec<String> {
        self.servers.iter().filter_map(Server::etcd_url).collect()
    }

    pub(super) fn start(&self) -> Result<(), Failure> {
        self.servers.iter().try_for_each(Server::start)
    }

    /// Resolves when all servers are serving at the same time. Cancel safe.
    pub(super) async fn ready(&self) {
        while let Some(server) = self.servers.iter().find(|it| !it.is_ready()) {
            server.ready().await;
        }
        self.has_been_ready.store(true, Relaxed);
    }

    pub(super) fn has_been_ready(&self) -> bool {
        self.has_been_ready.load(Relaxed)
    }

    pub(super) async fn leader(&self) -> Option<&Server> {
        let leads = join_all(self.servers.iter().map(Server::leads)).await;
        let mut servers = self.servers.iter().zip(leads);
        servers.find_map(|(server, leads)| leads.then_some(server))
    }

    /// Returns false if too many servers have been killed on request.
    pub(super) fn can_have_quorum(&self) -> bool {
        self.servers.iter().filter(|it| !it.is_down()).count() > self.servers.len() / 2
    }

    /// Runs until a server fails in a way that a restart cannot fix. Cancel safe.
    pub(super) async fn restart_exited_servers(&self) -> Result<Infallible, Failure> {
        loop {
            sleep(EXIT_POLL).await;
            for server in &self.servers {
                let event = match server.restart_if_exited()? {
                    None => continue,
                    Some(Event::Restarted) => format!("process {}", server.pid()),
                    Some(Event::Exited(status)) => {
                        if self.is_json && !self.has_been_ready() {
                            bail!(Other: "server {} exited during startup ({status}): {}", server.id,
                                server.last_log_line());
                        }
                        let delay = RESTART_DELAY.as_secs();
                        format!("exited ({status}), restarting in {delay} s")
                    }
                };
                match self.is_json {
                    true => say!(err: "quorate: server {}: {event}", server.id),
                    false => say!(std: "server {}: {event}", server.id),
                }
            }
        }
    }

    /// Shuts all servers down gracefully, and waits for a limited time. Cancel safe.
    pub(super) async fn shut_down(&self) {
        self.servers.iter().for_each(Server::begin_shutdown);
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while self.servers.iter().any(Server::is_running) && Instant::now() < deadline {
            sleep(SHUTDOWN_POLL).await;
        }
    }

    /// Kills the remaining servers for good.
    pub(super) fn close(&self) {
        self.servers.iter().for_each(Server::close);
    }
}
