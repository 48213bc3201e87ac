//! Tests of an ensemble in one process: discovery, replication, and the loss of a server.

mod endorsement;
mod long_apply;
mod repeated_pauses;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_ports::reserve_port;
use quorate_state::{Action, State};
use tempfile::TempDir;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Consensus;
use crate::config::{Config, Override};
use crate::membership::bootstrap::contact::formation::{FormationError, ask_status};
use crate::membership::bootstrap::contact::survey::Applicant;
use crate::membership::peer_admission::PeerAdmission;
use crate::membership::rules::reconcile::Age;
use crate::membership::server_lines::ServerLines;
use crate::peers::listener::{BACKLOG, PeerPort};
use crate::peers::wire::{
    Append, Ballot, Kind, LogPosition, Rejoin, SentEntry, StatusAsked, VoteAsked, Voted,
};
use crate::peers::{AddressBook, Links, PeerError, PeerPolicy, PeerResponse, Peers, Service};
use crate::raft::Role;
use crate::raft::candidacy::Abstention;
use crate::raft::read_index::ReadIndexLeader;
use crate::raft::types::{Proposal, TypeConfig};
use crate::raft::zxids::{ZxidBase, Zxids};
use crate::server::environment::Environment;
use crate::system::clock::{Clock, SystemClock};
use crate::system::network::{Network, SystemNetwork};
use crate::{Server, StartError};

impl Consensus {
    /// The incarnation of `server`'s data that the ensemble has agreed on.
    fn known_incarnation(&self, server: u64) -> Option<u64> {
        self.replica.handshake_facts().incarnation_of(server)
    }
}

/// A generous timeout for any operation of the ensemble.
const PATIENCE: Duration = Duration::from_secs(20);

/// The directories and addresses of an ensemble.
struct Ensemble {
    folder: TempDir,
    lines: Vec<String>,
    more: Vec<(&'static str, String)>,
}

impl Ensemble {
    /// Configures one server for each role.
    fn new(roles: &[&str]) -> Self {
        let lines = (1..)
            .zip(roles)
            .map(|(id, role)| format!("{id}=127.0.0.1:{}:1:{role}", reserve_port()));
        Self {
            lines: lines.collect(),
            folder: tempfile::tempdir().unwrap(),
            more: Vec::new(),
        }
    }

    fn of_three() -> Self {
        Self::new(&["participant"; 3])
    }

    fn data_dir(&self, id: usize) -> std::path::PathBuf {
        self.folder.path().join(id.to_string())
    }

    fn config(&self, id: usize) -> Config {
        let mut settings = vec![
            ("dataDir", self.data_dir(id).display().to_string()),
            ("quorate.serverId", id.to_string()),
            ("clientPortAddress", "127.0.0.1".to_owned()),
            ("clientPort", "0".to_owned()),
            ("quorate.logSegmentBytes", (1 << 20).to_string()),
        ];
        let lines = self.lines.iter().cloned();
        settings.extend(lines.map(|line| ("quorate.server", line)));
        settings.extend(self.more.iter().cloned());
        let overrides = settings.into_iter().map(|(key, value)| {
            let name = key.to_owned();
            Override { key, value, name }
        });
        let overrides: Vec<Override> = overrides.collect();
        Config::load(None, &overrides).unwrap().0
    }

    async fn start(&self, id: usize) -> Server {
        let starting = Server::start(self.config(id));
        let started = tokio::time::timeout(PATIENCE, starting).await;
        started.unwrap().unwrap()
    }

    /// Starts a server of a running ensemble, and waits until it serves clients.
    async fn start_and_wait(&self, id: usize) -> Server {
        let server = self.start(id).await;
        ready(&server).await;
        server
    }

    /// Starts all servers and waits until they serve clients.
    async fn start_all(&self) -> Vec<Server> {
        let starting = (1..=self.lines.len()).map(|id| self.start(id));
        let servers = futures_util::future::join_all(starting).await;
        for server in &servers {
            ready(server).await;
        }
        servers
    }
}

async fn ready(server: &Server) {
    let ready = tokio::time::timeout(PATIENCE, server.ready());
    ready.await.unwrap();
}

async fn stop_all(servers: Vec<Server>) {
    for server in servers {
        server.shutdown().await.unwrap();
    }
}

/// Stops a follower once the log has recorded its incarnation. Returns its id.
async fn stop_a_follower(servers: &mut Vec<Server>) -> usize {
    let leader = leader_of(servers);
    let follower = (leader + 1) % servers.len();
    until(servers[leader].consensus(), |leader| {
        leader.known_incarnation(follower as u64 + 1)
    })
    .await;
    servers.remove(follower).shutdown().await.unwrap();
    follower + 1
}

fn leader_of(servers: &[Server]) -> usize {
    let leads = |server: &Server| server.consensus().raft.leads();
    servers.iter().position(leads).unwrap()
}

fn last_applied(consensus: &Consensus) -> u64 {
    let metrics = consensus.raft.metrics();
    let applied = metrics.borrow_watched().last_applied;
    applied.map_or(0, |id| id.index)
}

/// Proposes writes on the leader. Returns the index of the last one.
async fn propose(leader: &Consensus, count: usize) -> u64 {
    let nothing = Action::Reap {
        paths: Vec::new(),
        never_used_ms: 0,
    };
    let command = leader.new_command(0, 0, nothing).encode(0).unwrap();
    let mut index = 0;
    for _ in 0..count {
        // A new leader refuses writes until a majority has answered it.
        let written = async {
            loop {
                match leader.raft.client_write(Proposal(command.clone())).await {
                    Ok(written) => return written.log_id.index,
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        };
        index = tokio::time::timeout(PATIENCE, written).await.unwrap();
    }
    index
}

async fn applied(consensus: &Consensus, index: u64) {
    let wait = consensus.raft.wait(Some(PATIENCE));
    let applied = wait.applied_index_at_least(Some(index), "test");
    applied.await.unwrap();
}

/// Proposes writes, and waits until all servers have applied them. Returns the last index.
async fn agree(servers: &[Server], count: usize) -> u64 {
    let index = propose(a_leader_among(servers).await, count).await;
    for server in servers {
        applied(server.consensus(), index).await;
    }
    index
}

async fn a_leader_among(servers: &[Server]) -> &Arc<Consensus> {
    let found = async {
        loop {
            let mut all = servers.iter().map(Server::consensus);
            if let Some(leader) = all.find(|one| one.role() == Role::Leader) {
                return leader;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_agree_and_survive_the_loss_of_their_leader() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    agree(&servers, 50).await;
    let leader = leader_of(&servers);
    servers.remove(leader).shutdown().await.unwrap();
    let index = agree(&servers, 50).await;

    // The lost server returns, and catches up before it serves.
    let returned = ensemble.start_and_wait(leader + 1).await;
    assert!(last_applied(returned.consensus()) >= index);
    servers.push(returned);
    stop_all(servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_server_receives_a_snapshot() {
    let mut ensemble = Ensemble::of_three();
    ensemble.more.push(("snapCount", "50".to_owned()));
    let mut servers = ensemble.start_all().await;
    let behind = stop_a_follower(&mut servers).await;
    let leader = a_leader_among(&servers).await;
    // The fourth snapshot removes the log that the lost server needs.
    let mut index = 0;
    while leader.raft.metrics().borrow_watched().purged.is_none() {
        index = propose(leader, 60).await;
    }
    let returned = ensemble.start_and_wait(behind).await;
    applied(returned.consensus(), index).await;
    let metrics = returned.consensus().raft.metrics();
    assert!(metrics.borrow_watched().snapshot.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_is_taken_after_the_interval_if_anything_was_written() {
    let mut ensemble = Ensemble::of_three();
    let interval = ("quorate.snapshotIntervalMs", "50".to_owned());
    ensemble.more.push(interval);
    let servers = ensemble.start_all().await;
    let index = propose(a_leader_among(&servers).await, 1).await;
    for server in &servers {
        let covered = server.consensus().raft.wait(Some(PATIENCE));
        let covers = |id: Option<crate::raft::types::LogId>| id.is_some_and(|id| id.index >= index);
        let covered = covered.metrics(|metrics| covers(metrics.snapshot), "a snapshot");
        covered.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_lost_its_data_rejoins_and_votes_after_catching_up() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let id = stop_a_follower(&mut servers).await;
    std::fs::remove_dir_all(ensemble.data_dir(id)).unwrap();

    let returned = rejoin(&ensemble, id).await;
    let leader = a_leader_among(&servers).await;
    let index = propose(leader, 10).await;
    applied(returned.consensus(), index).await;

    // The new data directory survives a restart like any other.
    returned.shutdown().await.unwrap();
    ensemble.start_and_wait(id).await;
}

/// Simulates a restored backup of one server, or a machine reverted to an earlier state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_an_older_copy_of_its_data_rejoins_under_the_same_leader() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let id = stop_a_follower(&mut servers).await;
    let copy = ensemble.folder.path().join("copy");
    copy_folder(&ensemble.data_dir(id), &copy);

    let returned = ensemble.start_and_wait(id).await;
    let leader = Arc::clone(a_leader_among(&servers).await);
    let index = propose(&leader, 100).await;
    applied(returned.consensus(), index).await;
    returned.shutdown().await.unwrap();
    std::fs::remove_dir_all(ensemble.data_dir(id)).unwrap();
    copy_folder(&copy, &ensemble.data_dir(id));

    let known = until(&leader, |leader| leader.known_incarnation(id as u64)).await;
    let returned = rejoin(&ensemble, id).await;
    assert!(leader.known_incarnation(id as u64) > Some(known));
    let index = propose(&leader, 10).await;
    applied(returned.consensus(), index).await;
}

/// The first entries that the server receives date from its standalone time, and list it as the
/// only voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn formerly_standalone_server_does_not_lead_after_losing_its_disk() {
    let mut ensemble = Ensemble::of_three();
    let lines = ensemble.lines.clone();
    ensemble.lines.truncate(1);
    let first = ensemble.start_and_wait(1).await;
    first.shutdown().await.unwrap();

    ensemble.lines = lines;
    let mut servers = ensemble.start_all().await;
    let index = propose(a_leader_among(&servers).await, 50).await;
    servers.remove(0).shutdown().await.unwrap();
    for _ in 0..3 {
        std::fs::remove_dir_all(ensemble.data_dir(1)).unwrap();
        let returned = rejoin(&ensemble, 1).await;
        assert!(last_applied(returned.consensus()) >= index);
        returned.shutdown().await.unwrap();
    }
    agree(&servers, 10).await;
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        std::fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

/// Starts a server that has lost its data, and waits until it votes.
async fn rejoin(ensemble: &Ensemble, id: usize) -> Server {
    let returned = ensemble.start_and_wait(id).await;
    let server = id as u64;
    let votes = |now: &openraft::RaftMetrics<TypeConfig>| {
        let mut voters = now.membership_config.voter_ids();
        voters.any(|voter| voter == server)
    };
    let wait = returned.consensus().raft.wait(Some(PATIENCE));
    wait.metrics(votes, "a vote").await.unwrap();
    returned
}

/// Removing the server, recording its incarnation and adding it back are separate entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_leader_completes_an_interrupted_rejoin() {
    for is_written_down in [false, true] {
        let ensemble = Ensemble::new(&["participant"; 5]);
        let mut servers = ensemble.start_all().await;
        let leader = Arc::clone(servers[leader_of(&servers)].consensus());
        let lost = stop_a_follower(&mut servers).await;
        let server = lost as u64;
        let known = until(&leader, |leader| leader.known_incarnation(server)).await;
        std::fs::remove_dir_all(ensemble.data_dir(lost)).unwrap();
        let told = |one: &Consensus| one.replica.inspect(State::configuration_version);
        let before = told(&leader);

        let cluster = &leader.membership;
        expiring(&leader, server).await;
        let turn = cluster.reconciling.lock().await;
        cluster.roster.note_newcomer(server, known + 1);
        while cluster.has(server)
            || (is_written_down && leader.known_incarnation(server) == Some(known))
        {
            // A busy machine may delay the confirmation of the leader. The reconciler retries in the same way.
            if cluster.step(None, Age::New).await.is_err() {
                assert!(leader.raft.leads());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        let index = last_applied(&leader);
        let led = leader_of(&servers);
        servers.remove(led).shutdown().await.unwrap();
        drop(turn);

        let next = a_leader_among(&servers).await;
        applied(next, index).await;
        let is_back = |one: &Consensus| {
            let is_back = one.membership.has(server);
            is_back.then(|| one.known_incarnation(server))
        };
        assert_eq!(until(next, is_back).await, Some(known + 1));
        // Clients saw the server as a member throughout.
        assert_eq!(told(next), before);
        let returned = rejoin(&ensemble, lost).await;
        assert!(until(next, |one| one.known_incarnation(server)).await > known + 1);
        returned.shutdown().await.unwrap();
    }
}

/// A leader that was elected without a committed entry would overwrite it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_stops_rather_than_replace_a_committed_entry() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let index = agree(&servers, 5).await;
    let server = &servers[0];
    let consensus = server.consensus();
    let position = |index| {
        let term = consensus.log.id_at(index).unwrap().term;
        LogPosition { term, index }
    };
    let (committed, term) = (position(index), consensus.term() + 100);
    let append = Append {
        leader: Ballot {
            term,
            server: 2,
            won: true,
        },
        previous: Some(position(index - 1)),
        committed: None,
        entries: vec![SentEntry {
            term,
            kind: 0,
            payload: bytes::Bytes::new(),
        }],
    };
    Service::append(&**consensus, 2, append).await.unwrap_err();
    let why = tokio::time::timeout(PATIENCE, server.failed())
        .await
        .unwrap();
    assert!(why.contains("quorate log merge"), "{why}");
    assert_eq!(position(index), committed);
    assert!(consensus.term() < term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_request_reaches_only_the_data_directory_that_it_names() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let asking = servers[0].consensus();
    let named = until(asking, |one| one.known_incarnation(2)).await;
    assert_eq!(
        asking.membership.roster.expectation(2).await.unwrap().named,
        Some(named)
    );
    let asked = VoteAsked {
        candidate: Ballot {
            term: 0,
            server: 1,
            won: false,
        },
        last: None,
        transfer: false,
    };
    let ask = async |incarnation| -> Result<Voted, PeerError> {
        let to = (2, Some(incarnation));
        asking
            .peers
            .request_of(to, Kind::PreVote, &asked, Kind::Voted, PATIENCE)
            .await
    };
    let voted = ask(named).await.unwrap();
    assert!(!voted.granted && voted.last.is_some(), "{voted:?}");
    assert!(matches!(
        ask(named - 1).await,
        Err(PeerError::Refused { .. })
    ));
}

/// Responds to status requests at the address of server `id`, as an empty server with run 1, until the guard is dropped.
fn serve_status_as(ensemble: &Ensemble, id: usize) -> (Arc<dyn PeerPolicy>, DropGuard) {
    let (server, lines) = (id as u64, ServerLines::new(&ensemble.config(id).members));
    let policy: Arc<dyn PeerPolicy> = Arc::new(PeerAdmission::new(server, 1, &lines, None));
    let address = lines.addresses()[&server][0].parse().unwrap();
    let port = PeerPort::<Consensus>::new(Arc::clone(&policy), server, Links::default());
    let listener = SystemNetwork.listen(address, BACKLOG).unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(Arc::new(port).serve(listener, stop.clone()));
    (policy, stop.drop_guard())
}

/// A server repeats its rejoin request until it gets a response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_rejoin_request_is_idempotent() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let id = stop_a_follower(&mut servers).await;
    let server = id as u64;
    let leader = a_leader_among(&servers).await;
    let known = until(leader, |leader| leader.known_incarnation(server)).await;
    expiring(leader, server).await;
    let (_policy, _stop) = serve_status_as(&ensemble, id);
    let asks = async |incarnation| {
        let rejoin = Rejoin {
            cluster: leader.ensemble_id(),
            server,
            incarnation,
            run: Some(1),
        };
        leader
            .membership
            .rejoin(rejoin, ([127, 0, 0, 1], 1).into())
            .await
    };
    assert_eq!(asks(known + 1).await, PeerResponse::Done);
    let at = leader.raft.view().set_at();
    assert_eq!(asks(known + 1).await, PeerResponse::Done);
    assert_eq!(leader.raft.view().set_at(), at);
    let newer = PeerResponse::KnownNewer {
        incarnation: known + 1,
    };
    assert_eq!(asks(known).await, newer);
}

/// An earlier request may be served only during a later one, and the server's clock may have been
/// set back in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoin_is_retried_with_a_higher_incarnation_if_a_newer_one_is_recorded() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let id = stop_a_follower(&mut servers).await;
    let server = id as u64;
    let leader = a_leader_among(&servers).await;
    let known = until(leader, |leader| leader.known_incarnation(server)).await;
    expiring(leader, server).await;
    let lines = ServerLines::new(&ensemble.config(id).members);
    let (policy, _stop) = serve_status_as(&ensemble, id);
    let book = Arc::new(AddressBook::new(lines.addresses()));
    let applicant = Applicant {
        peers: &Peers::new(policy, Arc::new(SystemNetwork), book),
        server,
        run: 1,
        lines: &lines,
        cluster: 0,
        client_port: 2181,
        migrated: None,
    };
    let mut requested = 1;
    let request = applicant.rejoin(leader.ensemble_id(), &mut requested);
    let response = tokio::time::timeout(PATIENCE, request).await.unwrap();
    assert_eq!(response.unwrap().unwrap().incarnation, requested);
    assert!(requested > known);
    assert_eq!(leader.known_incarnation(server), Some(requested));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoin_request_of_an_exited_process_does_not_displace_its_successor() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let id = stop_a_follower(&mut servers).await;
    let server = id as u64;
    let leader = a_leader_among(&servers).await;
    let known = until(leader, |leader| leader.known_incarnation(server)).await;
    expiring(leader, server).await;
    let (_policy, stop) = serve_status_as(&ensemble, id);
    let cluster = &leader.membership;
    let _paused = cluster.reconciling.lock().await;
    let rejoin = Rejoin {
        cluster: leader.ensemble_id(),
        server,
        incarnation: known + 2,
        run: Some(1),
    };
    let request = cluster.rejoin(rejoin, ([127, 0, 0, 1], 1).into());
    let exit = async {
        until(leader, |_| cluster.roster.newcomer(server)).await;
        drop(stop);
        while ask_status(&cluster.peers, server, StatusAsked::default())
            .await
            .is_ok()
        {}
        cluster.roster.note_newcomer(server, known + 1);
    };
    let (response, ()) = tokio::join!(request, exit);
    assert_eq!(response, PeerResponse::NotLeader);
    assert_eq!(cluster.roster.newcomer(server), Some(known + 1));
}

/// Waits until the leader has noticed that `server` is gone. Before that, a rejoin request could
/// come from another process with the same id.
async fn expiring(leader: &Consensus, server: u64) {
    let is_gone = |leader: &Consensus| (!leader.membership.is_active(server)).then_some(());
    until(leader, is_gone).await;
}

/// Polls `look` until it returns a value.
async fn until<T>(consensus: &Consensus, look: impl Fn(&Consensus) -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = look(consensus) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap()
}

/// A wall clock that is a minute ahead.
#[derive(Debug)]
struct Ahead(SystemClock);

impl Clock for Ahead {
    fn wall_ms(&self) -> i64 {
        self.0.wall_ms() + 60_000
    }

    fn monotonic_us(&self) -> u64 {
        self.0.monotonic_us()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_measures_the_clock_offset_of_each_peer() {
    let ensemble = Ensemble::of_three();
    let environment = Environment {
        clock: Arc::new(Ahead(SystemClock::new())),
        ..Environment::system()
    };
    let wrong = Server::start_in(environment, ensemble.config(3), Links::default());
    let (one, two, wrong) = tokio::join!(ensemble.start(1), ensemble.start(2), wrong);
    let servers = vec![one, two, wrong.unwrap()];
    for server in &servers {
        ready(server).await;
    }
    let leader = leader_of(&servers);
    let ahead_ms = until(servers[leader].consensus(), |leader| {
        let ahead_ms = leader.metrics.clocks_ahead_ms.lock().clone();
        (ahead_ms.len() == 2).then_some(ahead_ms)
    });
    let ahead_ms = ahead_ms.await;
    for (server, ahead_ms) in ahead_ms {
        let minutes = match (leader, server) {
            (2, _) => -1,
            (_, 3) => 1,
            _ => 0,
        };
        // The duration of the status request makes the measurement imprecise.
        let differs_ms = (ahead_ms - minutes * 60_000).abs();
        assert!(
            differs_ms < 5_000,
            "server {server} is {ahead_ms} ms ahead of server {}",
            leader + 1
        );
    }
    stop_all(servers).await;
}

/// The transfer's target has just stopped, and so has the other follower. The Raft library accepts
/// no writes after a transfer, so the server must not continue as leader when its peers return.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_stays_silent_after_a_failed_transfer_until_a_new_term() {
    let ensemble = Ensemble::of_three();
    let mut servers = ensemble.start_all().await;
    let led = leader_of(&servers);
    let old = servers.remove(led);
    let leader = Arc::clone(old.consensus());
    let index = propose(&leader, 10).await;
    let term = |one: &Consensus| one.raft.metrics().borrow_watched().current_term;
    let led_in = term(&leader);
    stop_all(std::mem::take(&mut servers)).await;
    let others = (1..=3).filter(|id| *id != led + 1);
    let silence = tokio::time::timeout(PATIENCE, async {
        loop {
            // Fake a recent response from each follower, so that the leader tries them. It may
            // notice at any time that they are gone, and then has no target to try.
            for server in others.clone() {
                let now = tokio::time::Instant::now();
                leader
                    .contact
                    .on_answer(server as u64, led_in, now, Duration::ZERO);
            }
            let begun = std::time::Instant::now();
            let relieved = leader
                .leadership
                .transfer_leadership(Duration::from_secs(2));
            assert!(!relieved.await);
            if begun.elapsed() >= crate::raft::timings::TRANSFER_ATTEMPT {
                return;
            }
        }
    });
    silence.await.expect("it is silent");
    until(&leader, |it| (it.role() == Role::Candidate).then_some(())).await;
    assert!(leader.raft.leads());
    assert_eq!(term(&leader), led_in);

    // The two restarted servers form a majority on their own, and one of them may lead.
    let starting = others.map(|id| ensemble.start(id));
    servers = futures_util::future::join_all(starting).await;
    servers.push(old);
    for server in &servers {
        ready(server).await;
    }
    until(&leader, |leader| (term(leader) > led_in).then_some(())).await;
    assert!(agree(&servers, 10).await > index);
}

/// After such a transfer, the leader remains but neither accepts writes nor sends heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_servers_elect_a_leader_after_a_failed_transfer() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let leader = servers[leader_of(&servers)].consensus();
    let term = |one: &Consensus| one.raft.metrics().borrow_watched().current_term;
    let led_in = term(leader);
    for server in &servers {
        server
            .node
            .leadership
            .candidacy
            .abstain(Abstention::Draining, true);
    }
    let nobody = 99;
    let trigger = leader.raft.trigger();
    trigger.transfer_leader(nobody).await.unwrap();
    until(leader, |leader| (term(leader) > led_in).then_some(())).await;
    agree(&servers, 10).await;
}

/// A new leader's read index is its first entry, which is never committed if another leader
/// replaces it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unapplied_read_index_fails_when_leadership_is_lost() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let leader = servers[leader_of(&servers)].consensus();
    let far = ReadIndexLeader {
        zxids: Arc::new(Zxids::new(ZxidBase::new(i64::MAX / 2))),
        ..leader.reads.leader.clone()
    };
    let confirming = tokio::spawn(async move { far.confirm(&[]).await });
    // By now the confirmation is in flight, or will immediately find that this server no longer
    // leads.
    agree(&servers, 1).await;
    assert!(!confirming.is_finished());
    let relieved = leader.leadership.transfer_leadership(PATIENCE);
    assert!(relieved.await);
    let confirmed = tokio::time::timeout(PATIENCE, confirming);
    assert!(confirmed.await.unwrap().unwrap().is_none());
}

/// Otherwise, if the link is restored late, the follower would disconnect clients that it could
/// serve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_renews_quorum_contact_immediately_after_a_leader_change() {
    let mut ensemble = Ensemble::of_three();
    // The periodic read index is not due during the test.
    ensemble.more.push(("tickTime", "2000".to_owned()));
    ensemble.more.push(("syncLimit", "960".to_owned()));
    let servers = ensemble.start_all().await;
    let old = leader_of(&servers);
    let leader = servers[old].consensus();
    assert_eq!(leader.readiness.progress.interval, Duration::from_secs(60));
    let heard = |one: &Consensus| one.contact.majority_at();
    let all = || servers.iter().map(Server::consensus);
    let before: Vec<_> = all().map(|one| heard(one)).collect();
    let relieved = leader
        .leadership
        .transfer_leadership(Duration::from_secs(5));
    assert!(relieved.await);
    for (one, before) in all().zip(before) {
        if one.role() == Role::Follower {
            until(one, |one| (heard(one) > before).then_some(())).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_or_session_handshake_renews_the_quorum_contact_of_a_follower() {
    use tokio::io::AsyncWriteExt as _;

    let mut ensemble = Ensemble::of_three();
    // The periodic read index is not due during the test, nor is a report of active sessions.
    ensemble.more.push(("tickTime", "600000".to_owned()));
    ensemble.more.push(("syncLimit", "100".to_owned()));
    let servers = ensemble.start_all().await;
    let server = &servers[(leader_of(&servers) + 1) % 3];
    let follower = server.consensus();
    let renewed = async |since| {
        let is_renewed =
            |one: &Consensus| one.readiness.may_serve() && one.contact.majority_at() >= since;
        until(follower, |one| is_renewed(one).then_some(())).await;
    };

    let asked_at = tokio::time::Instant::now();
    while follower.reads.request(Vec::new()).await.is_none() {
        tokio::task::yield_now().await;
    }
    renewed(Some(asked_at)).await;

    // A client's read is endorsed, and so shows nothing about the leader's other followers.
    let before = follower.contact.majority_at();
    follower.next_read_index().await;
    follower.reads.count_applied();
    assert_eq!(follower.contact.majority_at(), before);

    let asked_at = tokio::time::Instant::now();
    let address = server.client_address();
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    // A connect request for a new session: all zeros, apart from the lengths of the frame and of the password.
    let mut connect = [0; 48];
    (connect[3], connect[31]) = (44, 16);
    client.write_all(&connect).await.unwrap();
    renewed(Some(asked_at)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_append_a_forwarded_command_that_it_cannot_decode() {
    use crate::peers::Forwarded as _;

    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let (run, epoch) = (u32::MAX, u64::MAX);
    let marker = Action::Marker { run, epoch };
    // An election may come between finding the leader and forwarding to it.
    loop {
        let leader = servers
            .iter()
            .map(Server::consensus)
            .find(|one| one.raft.leads());
        if let Some(leader) = leader {
            let intact = leader.author.own_command(marker.clone()).unwrap();
            let mut stream = leader.open_forwarded(2, leader.term());
            let truncated = &intact[..intact.len() - 1];
            assert!(stream.take(vec![truncated.into()]).await.is_err());
            if stream.take(vec![intact[..].into()]).await.is_ok() {
                return;
            }
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_observer_follows_without_a_vote() {
    let ensemble = Ensemble::new(&["participant", "participant", "participant", "observer"]);
    let servers = ensemble.start_all().await;
    let index = propose(a_leader_among(&servers).await, 5).await;
    let observer = servers[3].consensus();
    applied(observer, index).await;
    assert_eq!(observer.role(), Role::Observer);
    assert_eq!(observer.raft.voter_ids().count(), 3);
}

/// An entry may be applied and shown to a client before it is on this disk, and then be lost. Reads
/// must not go back in time, so a restarted server does not serve without a majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_server_does_not_serve_before_contact_with_a_majority() {
    let ensemble = Ensemble::of_three();
    stop_all(ensemble.start_all().await).await;
    let alone = ensemble.start(1).await;
    let some_time = Duration::from_secs(1);
    let serves = tokio::time::timeout(some_time, alone.ready()).await;
    serves.expect_err("it is alone");
    let second = ensemble.start(2).await;
    ready(&alone).await;
    ready(&second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_server_refuses_to_start_on_ensemble_data() {
    let ensemble = Ensemble::of_three();
    stop_all(ensemble.start_all().await).await;
    let alone = Ensemble {
        lines: Vec::new(),
        ..ensemble
    };
    let refused = Server::start(alone.config(1)).await.err().unwrap();
    let StartError::Formation(FormationError::NotListed { members, .. }) = refused else {
        panic!("{refused}");
    };
    assert_eq!(members, 3);
}
