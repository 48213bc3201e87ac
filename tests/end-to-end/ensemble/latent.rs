//! The latent faults that the simulator cannot model, against each trigger: see the simulator's `gray/latent.rs` for the rest.
//!
//! `quorate health` has to fail first, and to name the fault if the server can still answer it. After a failover, every running server has to accept a write. Restarts happen
//! although `health` has warned, and the ensemble has to write afterwards unless all certificates have expired. The simulator checks
//! how soon. `QUORATE_WHOLE_MATRIX=1` runs all cells instead of one for each fault.

use std::fs;
use std::time::{Duration, Instant};

use quorate_tests::certificates::Authority;
use quorate_tests::client::{Connection, PERSISTENT, SEQUENTIAL, create, set_data};
use quorate_tests::ensemble::{Ensemble, PATIENCE};
use quorate_tests::environment::isolated;
use quorate_tests::process::{Finished, run, succeed};
use quorate_tests::scene::CUTS_LOG;
use quorate_tests::server::quorate_binary;
use quorate_tests::shim::{self, WallClock};
use quorate_tests::this_test::{number, say, until};

use crate::ensemble::scene::{ours, wait_for_line};

const DAY: Duration = Duration::from_secs(86_400);
const SESSION_MS: i32 = 600_000;
const SNAPSHOT_ENTRIES: usize = 100;
const SNAPSHOT_INSTALLED: &str = "a snapshot has come from the leader";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Latent {
    NoDescriptors,
    ExpiredCertificate,
    LowMemory,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Scope {
    Leader,
    Follower,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trigger {
    LeaderKilled,
    LeaderPaused,
    LeaderStopped,
    Transfer,
    RollingRestart,
    Snapshot,
    /// One leader after another is paused until it is replaced.
    Elections,
}

/// Server 1 is made the leader, so that a fault can be prepared before the start.
const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;

struct Cell {
    ensemble: Ensemble,
    /// Opened before the fault, which may keep new clients out.
    clients: Vec<(u64, Connection)>,
}

fn small_log() -> Option<Ensemble> {
    let ensemble = ours(3)?.with(CUTS_LOG.0, CUTS_LOG.1);
    let ensemble = ensemble.with("snapCount", &SNAPSHOT_ENTRIES.to_string());
    Some(ensemble.with("maxSessionTimeout", &SESSION_MS.to_string()))
}

fn health(ensemble: &Ensemble) -> Finished {
    let mut command = isolated(quorate_binary().unwrap());
    command.args([
        "health",
        "--require-all",
        "--server",
        &ensemble.connect_string(),
    ]);
    run(command, "", PATIENCE).unwrap()
}

/// Writes until the log no longer has the entries from before the call.
fn purge_log(client: &mut Connection) {
    for _ in 0..10 * SNAPSHOT_ENTRIES {
        client.ask(&set_data("/data", b"", -1));
    }
}

impl Cell {
    fn with_fault(latent: Latent, affected: &[u64]) -> Option<Self> {
        let mut ensemble = small_log()?.with("admin.enableServer", "true");
        let folder = ensemble.folder(1);
        let clock = WallClock::new(&folder.join("clock")).unwrap();
        for id in ensemble.ids() {
            let host = ensemble.address(id).ip().to_string();
            ensemble.launch(id).flags = vec!["--admin-address".to_owned(), host];
        }
        if latent == Latent::ExpiredCertificate {
            let (authority, library) =
                (Authority::new(&folder, "ca"), shim::build(&folder).unwrap());
            for id in ensemble.ids() {
                let (host, folder) = (ensemble.address(id).ip().to_string(), ensemble.folder(id));
                let lifetime = if affected.contains(&id) {
                    DAY
                } else {
                    365 * DAY
                };
                authority.issue_valid_for(lifetime, "server", &[&host], &folder.join("own.pem"));
                fs::copy(authority.certificate(), folder.join("trusted.pem")).unwrap();
                ensemble.launch(id).variables = clock.variables(&library);
            }
            ensemble.set("sslQuorum", "true");
            ensemble.set("ssl.quorum.keyStore.location", "own.pem");
            ensemble.set("ssl.quorum.trustStore.location", "trusted.pem");
        }
        if latent == Latent::LowMemory {
            for id in affected {
                let script = ["sh", "-c", "ulimit -d 262144; exec \"$@\"", "sh"];
                ensemble.launch(*id).wrapper = script.map(str::to_owned).into();
            }
        }
        ensemble.start().unwrap();
        let open = |id| {
            (
                id,
                Connection::open(ensemble.address(id), SESSION_MS).unwrap(),
            )
        };
        let clients = ensemble.ids().into_iter().map(open).collect();
        let mut cell = Self { ensemble, clients };
        cell.clients[0].1.ask(&create("/data", b"", PERSISTENT));
        cell.transfer(LEADER);
        cell.await_lanes();
        match latent {
            Latent::NoDescriptors => {
                for id in affected {
                    let pid = cell.ensemble.pid(*id).unwrap().to_string();
                    succeed(isolated("prlimit").args(["--pid", &pid, "--nofile=3:"])).unwrap();
                }
            }
            Latent::ExpiredCertificate => clock.set_ahead_ms(2 * 86_400_000).unwrap(),
            Latent::LowMemory => cell.fill(affected[0]),
        }
        Some(cell)
    }

    /// Stores ever smaller values through server `id`, until it refuses even small ones.
    fn fill(&mut self, id: u64) {
        let client = self.clients.iter_mut().find(|(of, _)| *of == id);
        let client = &mut client.unwrap().1;
        for bytes in [500_000, 50_000, 5_000] {
            let write = create("/large", &vec![1; bytes], SEQUENTIAL);
            assert!((0..10_000).any(|_| client.ask(&write).code() != 0));
        }
    }

    fn transfer(&mut self, to: u64) {
        until(|| {
            let leader = self.ensemble.leader().map_err(|error| error.to_string())?;
            let words = ["--to", &to.to_string()];
            let moved = self
                .ensemble
                .quorate(leader, "move-leader", &words)
                .unwrap();
            moved.success.then_some(()).ok_or(moved.stderr)
        });
    }

    /// Waits until each follower has accepted four lanes from each of its peers.
    fn await_lanes(&self) {
        until(|| {
            let accepted = |id| {
                let port = format!("{}:2888", self.ensemble.address(id).ip());
                let words = ["-Htn", "state", "established", "src", &port];
                succeed(isolated("ss").args(words))
                    .unwrap()
                    .stdout
                    .lines()
                    .count()
            };
            let counts = [2, 3].map(accepted);
            counts
                .iter()
                .all(|count| *count >= 8)
                .then_some(())
                .ok_or(format!("{counts:?}"))
        });
    }

    /// Waits for a write at each server other than `failed`.
    fn write_without(&mut self, failed: Option<u64>) {
        self.clients.retain(|(id, _)| Some(*id) != failed);
        let begun = Instant::now();
        for (id, client) in &mut self.clients {
            until(|| write(client).map_err(|error| format!("server {id}: {error}")));
        }
        say(&format!("writes after {:.1?}", begun.elapsed()));
    }

    /// Restarts a server that has stopped, and waits until it listens. It may be unable to join.
    fn restart(&mut self, id: u64) {
        self.clients.retain(|(of, _)| *of != id);
        self.ensemble.spawn(id).unwrap();
        until(|| self.ensemble.word(id, "ruok"));
    }

    fn write_at(&self, id: u64) -> Result<(), String> {
        let opened = Connection::open(self.ensemble.address(id), SESSION_MS);
        write(&mut opened.map_err(|error| error.to_string())?)
    }

    /// `can_rejoin` are the servers that the fault does not keep out after a restart.
    fn trigger(&mut self, trigger: Trigger, is_reachable: bool, can_rejoin: &[u64]) {
        match trigger {
            Trigger::LeaderKilled => self.ensemble.kill(LEADER),
            Trigger::LeaderPaused => self.ensemble.freeze(LEADER).unwrap(),
            Trigger::LeaderStopped => drop(self.ensemble.stop(LEADER).unwrap()),
            Trigger::Transfer => {
                let moved = self.ensemble.quorate(LEADER, "move-leader", &["--to", "2"]);
                let moved = moved.unwrap();
                assert!(moved.success || !is_reachable, "{}", moved.stderr);
                return self.write_without(None);
            }
            Trigger::RollingRestart => {
                for id in self.ensemble.ids() {
                    self.ensemble.stop(id).unwrap();
                    self.restart(id);
                }
                for id in can_rejoin {
                    until(|| self.write_at(*id));
                }
                return;
            }
            Trigger::Elections => {
                for _ in 0..5 {
                    let leader = self.ensemble.leader().unwrap();
                    self.ensemble.freeze(leader).unwrap();
                    until(|| self.write_at(leader % 3 + 1));
                    self.ensemble.thaw(leader).unwrap();
                    until(|| self.write_at(leader));
                }
                return;
            }
            Trigger::Snapshot => {
                self.ensemble.kill(FOLLOWER);
                self.write_without(Some(FOLLOWER));
                purge_log(&mut self.clients[0].1);
                self.restart(FOLLOWER);
                if is_reachable && [LEADER, FOLLOWER].iter().all(|id| can_rejoin.contains(id)) {
                    until(|| self.write_at(FOLLOWER));
                }
                return self.write_without(None);
            }
        }
        self.write_without(Some(LEADER));
    }
}

fn write(client: &mut Connection) -> Result<(), String> {
    let reply = client.call(&set_data("/data", b"", -1));
    match reply.map_err(|error| error.to_string())?.code() {
        0 => Ok(()),
        code => Err(format!("error {code}")),
    }
}

fn play(latent: Latent, sample: (Scope, Trigger)) {
    use Trigger::*;
    let triggers = [
        LeaderKilled,
        LeaderPaused,
        LeaderStopped,
        Transfer,
        RollingRestart,
        Snapshot,
        Elections,
    ];
    let scopes = [Scope::Leader, Scope::Follower, Scope::All].into_iter();
    let cells = scopes.flat_map(|scope| triggers.map(|trigger| (scope, trigger)));
    // The elections need new client connections.
    let cells = cells.filter(|(_, it)| *it != Elections || latent == Latent::ExpiredCertificate);
    let is_whole = number("QUORATE_WHOLE_MATRIX") == Some(1);
    for (scope, trigger) in cells.filter(|cell| is_whole || *cell == sample) {
        say(&format!("{latent:?} on {scope:?}, then {trigger:?}"));
        let affected: &[u64] = match scope {
            Scope::Leader => &[LEADER],
            Scope::Follower => &[FOLLOWER],
            Scope::All => &[1, 2, 3],
        };
        let Some(mut cell) = Cell::with_fault(latent, affected) else {
            return;
        };
        let verdict = until(|| {
            let verdict = health(&cell.ensemble);
            let is_named = match latent {
                Latent::NoDescriptors => !verdict.success,
                Latent::ExpiredCertificate => {
                    !verdict.success && verdict.stdout.to_lowercase().contains("expired")
                }
                Latent::LowMemory => verdict.stdout.contains("memory"),
            };
            // The server accepts writes again once the buffers of the large ones are freed.
            if latent == Latent::LowMemory && !is_named {
                cell.fill(affected[0]);
            }
            match is_named {
                true => Ok(verdict),
                false => Err(verdict.stdout),
            }
        });
        say(&verdict.stdout);
        // A leader without file descriptors accepts no connection, of a command or of a restarted peer.
        let is_reachable = latent != Latent::NoDescriptors || !affected.contains(&LEADER);
        let mut can_rejoin = cell.ensemble.ids();
        can_rejoin.retain(|id| latent != Latent::ExpiredCertificate || !affected.contains(id));
        cell.trigger(trigger, is_reachable, &can_rejoin);
    }
}

#[test]
#[ignore = "CI tier: needs prlimit and ss"]
fn a_failover_needs_no_free_file_descriptor() {
    play(Latent::NoDescriptors, (Scope::All, Trigger::LeaderKilled));
}

#[test]
#[ignore = "CI tier: needs ss"]
fn a_failover_works_with_expired_peer_certificates() {
    play(Latent::ExpiredCertificate, (Scope::All, Trigger::Elections));
}

#[test]
#[ignore = "CI tier: needs ss"]
fn a_failover_works_near_the_memory_limit() {
    play(Latent::LowMemory, (Scope::Follower, Trigger::LeaderKilled));
}

#[test]
#[ignore = "CI tier: needs strace"]
fn a_snapshot_is_sent_once_although_its_receiver_stops_reading_while_it_syncs() {
    let Some(mut ensemble) = small_log() else {
        return;
    };
    let leader = ensemble.start().unwrap();
    let follower = ensemble.others(leader)[0];
    ensemble.kill(follower);
    let mut client = Connection::open(ensemble.address(leader), SESSION_MS).unwrap();
    client.ask(&create("/data", b"", PERSISTENT));
    // The receiver syncs after 32 MiB, and the rest is more than the sockets buffer.
    for number in 0..48 {
        client.ask(&create(
            &format!("/{number}"),
            &vec![1; 1_000_000],
            PERSISTENT,
        ));
    }
    purge_log(&mut client);
    ensemble.spawn(follower).unwrap();
    let _slow = ensemble
        .spoil_syncs(follower, "delay_enter=3000000")
        .unwrap();
    wait_for_line(&ensemble, follower, &[SNAPSHOT_INSTALLED]);
    for id in ensemble.others(follower) {
        let log = ensemble.log(id);
        assert!(!log.contains("timed out"), "{log}");
    }
}
