//! Controls a running workload: starts it, ends its faulty phase, and lets it settle.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::history::{Outcome, Request, SessionStep};
use quorate_protocol::ErrorCode;
use quorate_server::system::network::{Network, SystemNetwork};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::client::{Budget, Client, Prober, Shared};
use crate::deeds::Deeds;
use crate::dice::Dice;
use crate::places::{Places, USERS};
use crate::plan::{Habits, SETTER_UP, Workload};
use crate::raw::{Connected, Manners, Pumped, Raw, Servers};
use crate::recorder::Recorder;
use crate::stage::{Phase, Stage};
use crate::strangers::Stranger;
use crate::walk::walk;

/// Time limit for creating the parent znodes, including any faults.
const SET_UP_MAX: Duration = Duration::from_secs(120);
/// Maximum number of setup requests in flight.
const SET_UP_WINDOW: usize = 20;
/// Timeout for a session's close request.
const FAREWELL: Duration = Duration::from_secs(2);
/// Maximum number of attempts to read all trees, if they change while being read.
const WALKS_MAX: u32 = 3;
/// Time limit for a client to stop, which takes at most one handshake.
const STOP: Duration = Duration::from_secs(15);
const NANOS_PER_MILLI: u64 = 1_000_000;

/// A running workload. Dropping it aborts all clients and records their requests in flight as
/// unknown.
pub struct Running {
    stage: Stage,
    recorder: Recorder,
    servers: Servers,
    /// Clients that never abandon a session. Empty if that is true of all clients.
    steady: Vec<u32>,
    network: Arc<dyn Network>,
    tasks: JoinSet<()>,
    /// Probers stop on their own after their current probe.
    probers: JoinSet<()>,
    reports: mpsc::UnboundedReceiver<Result<(), String>>,
    clients: usize,
    dice: Dice,
}

/// Returns the real network, for any client.
#[must_use]
pub fn real_network(_client: u32) -> Arc<dyn Network> {
    Arc::new(SystemNetwork)
}

impl Workload {
    /// Starts the workload on the current runtime. `network_of_client` maps a client number to that
    /// client's network.
    pub fn start(
        &self,
        network_of_client: impl Fn(u32) -> Arc<dyn Network>,
        recorder: &Recorder,
    ) -> Running {
        recorder.update(|history| {
            let header = &mut history.header;
            header.seed.get_or_insert(self.seed);
            if header.servers.is_empty() {
                header.servers = self.servers.iter().map(|(server, _)| *server).collect();
            }
        });
        let mut dice = self.dice.clone();
        let stage = Stage::new();
        let (reporter, reports) = mpsc::unbounded_channel();
        let shared = Shared {
            stage: stage.clone(),
            budget: Arc::new(Budget::new(self.subtrees, self.operations_per_subtree)),
            recorder: recorder.clone(),
            reports: reporter,
        };
        let raw = |client, manners| {
            let (network, servers) = (network_of_client(client), Servers::clone(&self.servers));
            Raw::new(client, network, servers, recorder.clone(), manners)
        };
        let (mut tasks, mut probers) = (JoinSet::new(), JoinSet::new());
        let setter_up = raw(SETTER_UP, Manners::default());
        let clients = self.clients.iter().map(|client| client.client);
        let parents = Places::set_up(self.subtrees, clients);
        tasks.spawn(set_up(setter_up, parents, dice.fork(), shared.clone()));
        for habits in &self.clients {
            let mut deeds = Deeds::new(habits.client, dice.fork(), recorder.clone());
            deeds.weights.clone_from(&self.deeds);
            deeds.watches = habits.watches;
            deeds.extensions = self.extensions;
            deeds.follows = habits.follows;
            let client = Client {
                raw: raw(habits.client, habits.manners.clone()),
                deeds,
                server: habits.home,
                habits: habits.clone(),
                whims: self.whims.clone(),
                dice: dice.fork(),
                shared: shared.clone(),
            };
            tasks.spawn(client.run());
        }
        for [writer, reader] in &self.probers {
            let prober = Prober {
                writer: raw(*writer, Manners::default()),
                reader: raw(*reader, Manners::default()),
                deeds: Deeds::new(*writer, dice.fork(), recorder.clone()),
                dice: dice.fork(),
                shared: shared.clone(),
                every: self.probe_every,
            };
            probers.spawn(prober.run());
        }
        for (client, misdeed) in &self.strangers {
            let stranger = Stranger {
                client: *client,
                misdeed: *misdeed,
                network: network_of_client(*client),
                servers: Servers::clone(&self.servers),
                dice: dice.fork(),
                stage: stage.clone(),
                recorder: recorder.clone(),
            };
            tasks.spawn(stranger.run());
        }
        let is_steady = |client: &&Habits| client.whims == 0;
        let steady = self.clients.iter().filter(is_steady);
        let steady: Vec<u32> = steady.map(|client| client.client).collect();
        Running {
            stage,
            recorder: recorder.clone(),
            servers: Servers::clone(&self.servers),
            steady: match steady.len() < self.clients.len() {
                true => steady,
                false => Vec::new(),
            },
            network: network_of_client(SETTER_UP),
            tasks,
            probers,
            reports,
            clients: self.clients.len(),
            dice,
        }
    }
}

impl Running {
    /// Waits up to `within` for the clients to start working. Returns false on timeout.
    pub async fn begun(&self, within: Duration) -> bool {
        let begun = self.stage.passed(Phase::SetUp);
        timeout(within, begun).await.is_ok()
    }

    /// Stops new requests and misbehaviour; clients only keep their sessions alive. Call this when
    /// all faults are healed, or earlier.
    pub fn stop_faulty_phase(&self) {
        self.stage.advance(Phase::Calm);
    }

    /// Sets the servers whose trees are read at the end.
    pub fn set_servers(&mut self, servers: Servers) {
        self.servers = servers;
    }

    /// Requires every client to complete a write in `within`, waits for abandoned sessions to
    /// expire, and reads every server's tree. Call this after all faults are healed. Sessions are
    /// kept until [`Running::finish`].
    ///
    /// # Errors
    ///
    /// What did not get done; the recorder has it among its complaints as well.
    pub async fn settle(&mut self, within: Duration) -> Result<(), String> {
        self.stage.advance(Phase::Settle(within));
        // A client may be in the middle of a handshake when its own deadline passes.
        let deadline = Instant::now() + within + STOP;
        let mut failed = Vec::new();
        for _ in 0..self.clients {
            match timeout_at(deadline, self.reports.recv()).await {
                Ok(Some(shown)) => failed.extend(shown.err()),
                Ok(None) | Err(_) => {
                    failed.push("a client has said nothing in the end".to_owned());
                    break;
                }
            }
        }
        // Wait for the probers, or their writes could be missing from the final trees.
        let probers = join(&mut self.probers, &self.recorder);
        if timeout_at(deadline, probers).await.is_err() {
            failed.push("a probe has not come to its end".to_owned());
        }
        // Abandoned sessions cannot expire unless the ensemble makes progress.
        if failed.is_empty() {
            sleep(self.until_abandoned_are_gone()).await;
            failed.extend(self.read_trees(within).await);
        }
        for what in &failed {
            self.recorder.complain(what.clone());
        }
        match failed.is_empty() {
            true => Ok(()),
            false => Err(failed.join("; ")),
        }
    }

    /// Returns the time left until 1.5 times the longest timeout of a session that may have been
    /// abandoned has passed since the last abandonment.
    fn until_abandoned_are_gone(&self) -> Duration {
        let now = self.recorder.now();
        let (mut longest_ms, mut last) = (0, None);
        self.recorder.update(|history| {
            for record in &history.sessions {
                match record.step {
                    SessionStep::Opened { timeout_ms }
                    | SessionStep::Resumed { timeout_ms, .. }
                        if !self.steady.contains(&record.client) =>
                    {
                        longest_ms = timeout_ms.max(longest_ms);
                    }
                    SessionStep::Abandoned => last = last.max(Some(record.at)),
                    _ => {}
                }
            }
        });
        let longest = u64::from(longest_ms) * NANOS_PER_MILLI;
        let left = last.map_or(0, |last| (last + longest * 3 / 2).saturating_sub(now));
        Duration::from_nanos(left)
    }

    async fn read_trees(&mut self, within: Duration) -> Vec<String> {
        let deadline = Instant::now() + within;
        let manners = Manners {
            credentials: USERS.map(str::to_owned).into(),
            session_timeout: Duration::from_secs(10),
            ..Manners::default()
        };
        // Open all sessions before reading any tree, because opening a session is a write.
        let mut walkers = Vec::new();
        for (server, _) in &*self.servers {
            let (network, servers) = (Arc::clone(&self.network), Servers::clone(&self.servers));
            // These reads say nothing about the run itself, so they stay out of the history.
            let nowhere = Recorder::new();
            let mut raw = Raw::new(SETTER_UP, network, servers, nowhere, manners.clone());
            while raw.connect(*server).await != Connected::Yes && Instant::now() < deadline {
                sleep(self.dice.millis(50, 200)).await;
            }
            walkers.push((*server, raw));
        }
        let mut walked = Vec::new();
        // A new leader extends sessions, so one may expire during the walk. Retrying hides no real
        // divergence, because that persists.
        for _ in 0..WALKS_MAX {
            walked.clear();
            for (server, raw) in &mut walkers {
                walked.push(walk(raw, *server, deadline).await);
            }
            let trees: Vec<_> = walked.iter().flatten().collect();
            if trees.iter().all(|tree| {
                tree.exact || Some(&tree.znodes) == trees.last().map(|last| &last.znodes)
            }) {
                break;
            }
        }
        let mut failed = Vec::new();
        for walked in walked {
            match walked {
                Ok(tree) => self.recorder.update(|history| {
                    history.mark(match tree.exact {
                        true => "tree read at one zxid",
                        false => "tree changed while it was read",
                    });
                    history.trees.push(tree);
                }),
                Err(what) => failed.push(what),
            }
        }
        for (_, mut raw) in walkers {
            raw.close(FAREWELL).await;
        }
        failed
    }

    /// Stops all clients and records requests in flight as unknown. Sessions are not closed.
    pub async fn finish(mut self) {
        self.stage.advance(Phase::Over);
        let all = async {
            join(&mut self.tasks, &self.recorder).await;
            join(&mut self.probers, &self.recorder).await;
        };
        if timeout(STOP, all).await.is_err() {
            self.recorder
                .complain("a client did not stop within its own bounds".to_owned());
            self.tasks.shutdown().await;
            self.probers.shutdown().await;
        }
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running")
            .field("stage", &self.stage)
            .field("clients", &self.clients)
            .finish_non_exhaustive()
    }
}

/// Waits for all tasks, and records a complaint for each that failed.
async fn join(tasks: &mut JoinSet<()>, recorder: &Recorder) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended {
            recorder.complain(format!("a client of the workload failed: {error}"));
        }
    }
}

/// Creates the parent znodes, then lets the other clients start.
async fn set_up(mut raw: Raw, mut left: Vec<Request>, mut dice: Dice, shared: Shared) {
    let deadline = Instant::now() + SET_UP_MAX;
    while !left.is_empty() && Instant::now() < deadline && shared.stage.phase() == Phase::SetUp {
        if !raw.is_connected() {
            let server = raw.another_server(&mut dice);
            raw.connect(server).await;
        }
        // Requests are applied in order, and parents come first.
        for request in left.iter().take(SET_UP_WINDOW) {
            raw.send(request.clone());
        }
        let before = left.len();
        while raw.pending() > 0 {
            match raw.pump(deadline).await {
                Pumped::Answer(answer) if is_there(&answer.outcome) => {
                    left.retain(|request| *request != answer.request);
                }
                Pumped::Answer(_) | Pumped::Event => {}
                Pumped::Due | Pumped::Ended => break,
            }
        }
        if left.len() == before {
            sleep(dice.millis(50, 300)).await;
        }
    }
    if !left.is_empty() && shared.stage.phase() == Phase::SetUp {
        let what = format!("not set up within {SET_UP_MAX:?}: {left:?}");
        shared.recorder.complain(what);
    }
    shared.stage.advance(Phase::Run);
    raw.close(FAREWELL).await;
}

/// Returns true if the znode was created, by this attempt or by an earlier unanswered one.
fn is_there(outcome: &Outcome) -> bool {
    outcome.is_done() || outcome.error() == Some(ErrorCode::NodeExists)
}
