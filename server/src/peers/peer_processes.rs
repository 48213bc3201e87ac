//! Distinguishes a server from a copy of it.
//!
//! A copy of a data directory or of a machine yields a second process with the same id, data and
//! vote. If both counted as one server, two leaders could be elected. Each process therefore picks
//! a random run number at startup. The process that responds at the server's address is the server.
//! If none responds there, the server may have moved, and a new process replaces the connected one
//! after a few seconds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Peers;
use super::wire::{
    PeerIdentity, PeerResponse, Refusal, RefusalCode, Rejoin, Standing, StatusAsked,
};

/// How long a connected process blocks another with the same id. The wait is bounded because a
/// failed machine's connections can appear open for longer.
const OLD_CONNECTIONS_PATIENCE: Duration = Duration::from_secs(5);
/// The minimum timeout for a lookup at a server's address. The connecting process waits one second
/// for its handshake.
const PATIENCE: Duration = Duration::from_millis(400);
/// The lookup timeout for a rejoin request, whose sender waits longer.
const RETURN_PATIENCE: Duration = Duration::from_secs(3);

/// The process that counts as each of the connected servers.
#[derive(Debug, Default)]
pub(super) struct PeerProcesses(Mutex<BTreeMap<u64, PeerProcess>>);

#[derive(Debug)]
struct PeerProcess {
    number: u32,
    address: SocketAddr,
    connections: usize,
    admitted_at: Instant,
    /// Since when another process has claimed to be this server.
    contested: Option<Instant>,
}

/// A connection of the process that counts as its server.
#[derive(Debug)]
pub(super) struct Connected {
    runs: Arc<PeerProcesses>,
    server: u64,
    run: u32,
}

impl Drop for Connected {
    fn drop(&mut self) {
        let mut runs = self.runs.0.lock();
        // Another process may count as the server by now.
        if let Some(run) = runs.get_mut(&self.server)
            && run.number == self.run
        {
            run.connections -= 1;
            if run.connections == 0 {
                runs.remove(&self.server);
            }
        }
    }
}

impl PeerProcesses {
    /// Whether this process counts as its server.
    pub(super) fn is_known(&self, from: PeerIdentity) -> bool {
        let runs = self.0.lock();
        runs.get(&from.server)
            .is_some_and(|run| run.number == from.run)
    }

    /// Returns how long to look for `from` at its server's address. A distant server needs several round trips to respond.
    /// The lookup may last for as long as `from` would otherwise be refused in favour of a connected process.
    pub(super) fn lookup_timeout(&self, from: PeerIdentity) -> Duration {
        let runs = self.0.lock();
        let other = runs.get(&from.server).filter(|run| run.number != from.run);
        let refused_for = other.map(|run| {
            let contested_for = run.contested.map_or(Duration::ZERO, |at| at.elapsed());
            OLD_CONNECTIONS_PATIENCE.saturating_sub(contested_for)
        });
        refused_for.unwrap_or_default().max(PATIENCE)
    }

    /// Registers a connection, unless another process counts as the server. `found` is the run
    /// number of the process that responds at the server's address, and that address. `begun` is
    /// when that lookup started.
    pub(super) fn connect(
        self: &Arc<Self>,
        from: PeerIdentity,
        address: SocketAddr,
        found: Option<(u32, String)>,
        begun: Instant,
    ) -> Result<Connected, Refusal> {
        let server = from.server;
        let mut runs = self.0.lock();
        let other = runs.get_mut(&server).filter(|run| run.number != from.run);
        match (found, other) {
            (Some((run, place)), _) if run != from.run => {
                return Err(duplicate(server, &place, address));
            }
            (None, Some(run)) => {
                // A long lookup counts towards the wait, so that it does not delay a server that has moved.
                let claimed_at = Instant::now().min(begun + PATIENCE).max(run.admitted_at);
                let since = *run.contested.get_or_insert(claimed_at);
                if since.elapsed() < OLD_CONNECTIONS_PATIENCE {
                    let reason = format!(
                        "server {server} is still connected from {}, by another process",
                        run.address
                    );
                    return Err(Refusal::new(RefusalCode::Starting, reason));
                }
                runs.remove(&server);
            }
            (Some(_), Some(_)) => drop(runs.remove(&server)),
            (_, None) => {}
        }
        let run = runs.entry(server).or_insert(PeerProcess {
            number: from.run,
            address,
            connections: 0,
            admitted_at: Instant::now(),
            contested: None,
        });
        run.connections += 1;
        Ok(Connected {
            runs: Arc::clone(self),
            server,
            run: from.run,
        })
    }
}

/// Builds the refusal for a duplicate process. It omits the source port, which differs per
/// connection, so that repeated refusals are logged once.
fn duplicate(server: u64, place: &str, address: SocketAddr) -> Refusal {
    let address = address.ip();
    Refusal::new(
        RefusalCode::ReusedId,
        format!(
            "two processes run as server {server}, with copies of the same data: the one at \
             {place} is kept, and the one at {address} is rejected: stop the rejected process; to \
             run it as another server, give it a new dataDir and a unique id"
        ),
    )
}

/// Returns the run number of the process that responds at the address of `from`, and that address.
/// A server of another ensemble is ignored.
pub(super) async fn find(
    peers: &Peers,
    own: u64,
    from: PeerIdentity,
    limit: Duration,
) -> Option<(u32, String)> {
    let server = from.server;
    let asked = StatusAsked {
        server: own,
        ..StatusAsked::default()
    };
    let found = timeout(limit, peers.status(server, asked)).await;
    let found = found.ok()?.ok()?;
    let is_ours = found.server == server && [0, from.cluster].contains(&found.cluster);
    is_ours.then(|| (found.run, peers.book().addresses(server).join(" or ")))
}

/// Checks, on the leader, that a rejoin request comes from the process at the address to which the
/// leader would replicate. Otherwise a test instance elsewhere with the ensemble's `server.N` lines
/// could take the place of a server that is down.
pub(crate) async fn check_returning(
    peers: &Peers,
    own: u64,
    asks: Rejoin,
    address: SocketAddr,
) -> Result<(), PeerResponse> {
    let server = asks.server;
    let asked = StatusAsked {
        server: own,
        ..StatusAsked::default()
    };
    let answer = peers
        .within(server, RETURN_PATIENCE, peers.status(server, asked))
        .await;
    let place = peers.book().addresses(server).join(" or ");
    let found = match answer {
        Some(Ok(found)) if asks.run == Some(found.run) => return Ok(()),
        Some(Ok(found))
            if (found.server, found.cluster) == (server, asks.cluster)
                && matches!(found.standing, Standing::Unsettled | Standing::Settled) =>
        {
            let reason = duplicate(server, &place, address).reason;
            return Err(PeerResponse::Refused { reason });
        }
        Some(Ok(_)) => format!("another process responds at {place}"),
        Some(Err(error)) => error.to_string(),
        None => format!("no process responds at {place}"),
    };
    Err(PeerResponse::Elsewhere {
        reason: format!(
            "the leader expects server {server} at its address in the server.N lines, but this \
             process is at a different address ({found}): if this is a test instance, stop it and \
             leave only its own line in its configuration; otherwise correct the line of server \
             {server} on all servers"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(run: u32) -> PeerIdentity {
        PeerIdentity {
            cluster: 1,
            server: 2,
            incarnation: 3,
            run,
        }
    }

    fn from(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn process_at_the_configured_address_counts_as_the_server() {
        let runs = Arc::new(PeerProcesses::default());
        let found = |run| Some((run, "zk2:2888".to_owned()));
        let copy = runs.connect(identity(7), from(1), found(8), Instant::now());
        let refusal = copy.expect_err("it is elsewhere");
        assert_eq!(refusal.code, RefusalCode::ReusedId);
        assert!(refusal.reason.contains("zk2:2888 is kept"), "{refusal}");
        assert!(
            refusal.reason.contains("127.0.0.1 is rejected"),
            "{refusal}"
        );
        let old = runs
            .connect(identity(7), from(1), None, Instant::now())
            .expect("nobody else");
        let new = runs
            .connect(identity(8), from(2), found(8), Instant::now())
            .expect("it is there");
        assert!(runs.is_known(identity(8)) && !runs.is_known(identity(7)));
        drop(old);
        assert!(runs.is_known(identity(8)));
        drop(new);
        assert!(!runs.is_known(identity(8)));
    }

    /// A machine that loses power does not close its connections.
    #[tokio::test(start_paused = true)]
    async fn connected_process_is_replaced_after_a_delay_if_the_lookup_fails() {
        let runs = Arc::new(PeerProcesses::default());
        let _first = runs
            .connect(identity(7), from(1), None, Instant::now())
            .expect("the first");
        let early = runs
            .connect(identity(8), from(2), None, Instant::now())
            .expect_err("another");
        assert_eq!(early.code, RefusalCode::Starting);
        assert_eq!(runs.lookup_timeout(identity(8)), OLD_CONNECTIONS_PATIENCE);
        tokio::time::advance(OLD_CONNECTIONS_PATIENCE).await;
        // A server that has moved gets its response before its handshake times out.
        assert_eq!(runs.lookup_timeout(identity(8)), PATIENCE);
        let _second = runs
            .connect(identity(8), from(2), None, Instant::now())
            .expect("the first is gone");
        assert!(runs.is_known(identity(8)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_lookup_does_not_delay_a_server_that_has_moved() {
        let runs = Arc::new(PeerProcesses::default());
        let begun = Instant::now();
        let _first = runs
            .connect(identity(7), from(1), None, begun)
            .expect("the first");
        tokio::time::advance(runs.lookup_timeout(identity(8))).await;
        assert!(runs.connect(identity(8), from(2), None, begun).is_err());
        tokio::time::advance(PATIENCE).await;
        assert!(
            runs.connect(identity(8), from(2), None, Instant::now())
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_is_admitted_during_a_lookup_stays_for_the_whole_wait() {
        let (runs, begun) = (Arc::new(PeerProcesses::default()), Instant::now());
        tokio::time::advance(2 * OLD_CONNECTIONS_PATIENCE).await;
        let _first = runs.connect(identity(7), from(1), None, Instant::now());
        assert!(runs.connect(identity(8), from(2), None, begun).is_err());
    }
}
