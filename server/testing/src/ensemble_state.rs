//! The last known state of each server, and the links between them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_server::peers::Links;
use tokio::sync::watch;

use crate::Error;

/// The state of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// The address of the client port; `None` while the server is down.
    pub(crate) client_address: Option<SocketAddr>,
    /// The server has been paused by the test.
    pub(crate) frozen: bool,
    /// The server has caught up since startup and is a voter.
    pub(crate) ready: bool,
    /// The term in which the server is the leader, if any.
    pub(crate) leads: Option<u64>,
}

impl Status {
    pub(crate) fn is_up(&self) -> bool {
        self.client_address.is_some()
    }

    /// Returns true if the server can respond to its peers.
    fn takes_part(&self) -> bool {
        self.is_up() && !self.frozen
    }
}

/// The state of all servers. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct EnsembleState {
    statuses: Arc<watch::Sender<BTreeMap<u64, Status>>>,
    links: Links,
}

impl EnsembleState {
    pub(crate) fn new(servers: impl Iterator<Item = u64>) -> Self {
        let statuses = servers.map(|server| (server, Status::default())).collect();
        Self {
            statuses: Arc::new(watch::Sender::new(statuses)),
            links: Links::severable(),
        }
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    pub(crate) fn part(&self, some: &[u64], others: &[u64]) {
        self.links.part(some, others);
        self.statuses.send_modify(|_| {});
    }

    pub(crate) fn heal(&self) {
        self.links.heal();
        self.statuses.send_modify(|_| {});
    }

    pub(crate) fn note(&self, server: u64, note: impl FnOnce(&mut Status)) {
        self.statuses
            .send_modify(|statuses| note(statuses.entry(server).or_default()));
    }

    pub(crate) fn status(&self, server: u64) -> Status {
        self.statuses.borrow()[&server]
    }

    /// Returns the leader, if it can reach a majority.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leader_of(&self.statuses.borrow())
    }

    /// Returns true if `server` is up and can reach a majority.
    pub(crate) fn has_majority(&self, server: u64) -> bool {
        self.majority_of(&self.statuses.borrow(), server)
    }

    /// Returns the responsive peers that `server` can reach, excluding itself.
    pub(crate) fn reached_from(&self, server: u64) -> Vec<u64> {
        let statuses = self.statuses.borrow();
        let reached = self.reached(&statuses, server);
        reached.filter(|other| *other != server).collect()
    }

    fn reached(
        &self,
        statuses: &BTreeMap<u64, Status>,
        server: u64,
    ) -> impl Iterator<Item = u64> + use<'_> {
        let up = statuses.iter().filter(|(_, status)| status.takes_part());
        let up: Vec<u64> = up.map(|(other, _)| *other).collect();
        up.into_iter()
            .filter(move |other| *other == server || self.links.are_open(server, *other))
    }

    fn majority_of(&self, statuses: &BTreeMap<u64, Status>, server: u64) -> bool {
        statuses[&server].takes_part()
            && self.reached(statuses, server).count() > statuses.len() / 2
    }

    /// A partitioned leader may consider itself the leader for a while, so the highest term wins.
    fn leader_of(&self, statuses: &BTreeMap<u64, Status>) -> Option<u64> {
        let leaders = statuses
            .iter()
            .filter_map(|(server, status)| Some((status.leads?, *server)));
        let leaders = leaders.filter(|(_, server)| self.majority_of(statuses, *server));
        leaders.max().map(|(_, server)| server)
    }

    /// Waits until `look` returns a value for the servers' statuses. Cancel safe.
    async fn until<T>(&self, look: impl Fn(&BTreeMap<u64, Status>) -> Option<T>) -> T {
        let mut statuses = self.statuses.subscribe();
        loop {
            let found = look(&statuses.borrow_and_update());
            match found {
                Some(found) => return found,
                // This cannot fail, because `self` owns the sender.
                None => drop(statuses.changed().await),
            }
        }
    }

    /// Resolves when some server leads a majority. Cancel safe.
    pub(crate) async fn led(&self) -> u64 {
        self.until(|statuses| self.leader_of(statuses)).await
    }

    /// Resolves when `leader` is no longer the leader. Cancel safe.
    pub(crate) async fn led_otherwise(&self, leader: u64) {
        self.until(|statuses| (self.leader_of(statuses) != Some(leader)).then_some(()))
            .await;
    }

    /// Resolves when `server` is ready.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`] if the server goes down.
    pub(crate) async fn ready(&self, server: u64) -> Result<(), Error> {
        self.until(|statuses| match statuses[&server] {
            status if status.ready => Some(Ok(())),
            status if status.is_up() => None,
            _ => Some(Err(Error::Ended { server })),
        })
        .await
    }
}
