//! A workload client. On each turn it sends requests, switches servers or idles, until the faulty
//! phase ends. It must then show that it can still make progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_checker::history::{Outcome, Path, Request};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::deeds::Deeds;
use crate::dice::Dice;
use crate::places::{Places, REGISTERS};
use crate::plan::{Habits, Whim};
use crate::raw::{Connected, Pumped, Raw};
use crate::recorder::Recorder;
use crate::stage::{Phase, Stage};

/// How long to wait for the response to a session's close request.
const FAREWELL: Duration = Duration::from_secs(2);
/// How long a client processes incoming messages after a pause.
const GLANCE: Duration = Duration::from_millis(200);
/// Delay between attempts in the final progress check.
const RETRY: Duration = Duration::from_millis(100);

/// The number of requests that each subtree may still receive.
#[derive(Debug)]
pub(crate) struct Budget(Mutex<Vec<u64>>);

impl Budget {
    pub(crate) fn new(subtrees: u64, each: u64) -> Self {
        Self(Mutex::new((0..subtrees).map(|_| each).collect()))
    }

    /// Picks a random subtree that has budget left.
    fn subtree(&self, dice: &mut Dice) -> Option<u64> {
        let left = self.0.lock();
        let weights: Vec<u64> = left.iter().map(|left| u64::from(*left > 0)).collect();
        dice.weighted(&weights).map(|index| index as u64)
    }

    fn spend(&self, subtree: u64, requests: &[Request]) {
        let index = usize::try_from(subtree).unwrap_or(usize::MAX);
        if let Some(left) = self.0.lock().get_mut(index) {
            *left = left.saturating_sub(requests.len() as u64);
        }
    }
}

/// What the clients of a run share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) stage: Stage,
    pub(crate) budget: Arc<Budget>,
    pub(crate) recorder: Recorder,
    /// Receives the result of each client's final progress check.
    pub(crate) reports: mpsc::UnboundedSender<Result<(), String>>,
}

pub(crate) struct Client {
    pub(crate) raw: Raw,
    pub(crate) deeds: Deeds,
    pub(crate) habits: Habits,
    /// Weights, in the order of [`Whim::ALL`].
    pub(crate) whims: Vec<u64>,
    pub(crate) dice: Dice,
    /// The server to connect to next.
    pub(crate) server: u64,
    pub(crate) shared: Shared,
}

impl Client {
    pub(crate) async fn run(mut self) {
        let stage = self.shared.stage.clone();
        stage.passed(Phase::SetUp).await;
        let mut turn_at = Instant::now() + self.dice.pause(self.habits.think);
        let mut has_reported = false;
        loop {
            let phase = stage.phase();
            match phase {
                Phase::Over => break,
                Phase::Settle(patience) if !has_reported => {
                    let shown = self.show_progress(patience).await;
                    // The receiver may be gone.
                    self.shared.reports.send(shown).ok();
                    has_reported = true;
                }
                _ if !self.raw.is_connected() => self.come_back().await,
                Phase::Run if Instant::now() >= turn_at => {
                    self.turn().await;
                    turn_at = Instant::now() + self.dice.pause(self.habits.think);
                }
                _ => {
                    let until = match phase {
                        Phase::Run => turn_at,
                        _ => Instant::now() + Duration::from_secs(1),
                    };
                    tokio::select! {
                        biased;
                        () = stage.passed(phase) => {}
                        pumped = self.raw.pump(until) => if let Pumped::Answer(answer) = pumped {
                            self.deeds.on_answer(&answer);
                        },
                    }
                }
            }
        }
        self.raw.leave();
    }

    /// Makes one attempt to reconnect, usually to a different server.
    async fn come_back(&mut self) {
        match self.raw.connect(self.server).await {
            Connected::Yes => {}
            Connected::Expired => self.deeds.forget(),
            Connected::No => {
                sleep(self.dice.millis(10, 300)).await;
                self.server = self.raw.another_server(&mut self.dice);
            }
        }
        // Choose the server to use when this connection is lost.
        if self.raw.is_connected() && self.dice.permille(700) {
            self.server = self.raw.another_server(&mut self.dice);
        }
    }

    async fn turn(&mut self) {
        if self.dice.permille(self.habits.whims)
            && let Some(whim) = self.dice.weighted(&self.whims)
        {
            return self.follow_whim(Whim::ALL[whim]).await;
        }
        let count = match self.dice.permille(self.habits.bursts) {
            true => self.habits.window,
            false => 1,
        };
        for _ in 0..count {
            if self.raw.pending() < self.habits.window {
                self.ask();
            }
        }
    }

    /// Sends the next requests.
    fn ask(&mut self) {
        for request in self.next_requests() {
            self.raw.send(request);
        }
    }

    /// Generates the next requests, or none if the budget is spent.
    fn next_requests(&mut self) -> Vec<Request> {
        let Some(subtree) = self.shared.budget.subtree(&mut self.dice) else {
            return Vec::new();
        };
        let requests = self.deeds.next(subtree, &self.raw);
        self.shared.budget.spend(subtree, &requests);
        requests
    }

    async fn follow_whim(&mut self, whim: Whim) {
        let here = self.raw.server().unwrap_or(self.server);
        let there = self.raw.another_server(&mut self.dice);
        match whim {
            Whim::Move => {
                self.shared.recorder.mark("moved");
                self.server = there;
                self.raw.leave();
            }
            Whim::ThereAndBack => {
                if self.raw.connect(there).await == Connected::Yes {
                    if self.dice.permille(500) {
                        self.ask();
                        let until = Instant::now() + self.dice.millis(0, 50);
                        self.raw.listen(until).await;
                    }
                    if self.raw.connect(here).await == Connected::Yes {
                        self.shared.recorder.mark("moved there and back");
                    }
                }
            }
            Whim::Resume => {
                self.server = here;
                match self.dice.below(4) {
                    0 | 1 => self.raw.leave(),
                    2 => {
                        self.raw.leave();
                        self.oversleep().await;
                    }
                    _ => {
                        // Send writes that race with the session's expiry.
                        self.oversleep().await;
                        self.ask();
                    }
                }
            }
            Whim::Duplicate => {
                let mut late = Vec::new();
                for _ in 0..self.dice.below(4) {
                    late.extend(self.next_requests());
                }
                let place = match self.dice.permille(700) {
                    true => there,
                    false => here,
                };
                if self.raw.duplicate(place, late).await == Connected::Expired {
                    self.deeds.forget();
                }
            }
            Whim::Lie => self.raw.lie(there, &mut self.dice).await,
            Whim::BreakOffHandshake => self.raw.break_off_handshake(there, &mut self.dice).await,
            Whim::Close => {
                self.raw.close(FAREWELL).await;
                self.deeds.forget();
            }
            Whim::Abandon => {
                self.raw.abandon();
                self.deeds.forget();
            }
            Whim::Doze => self.doze().await,
        }
    }

    /// Pauses for between a third of the session timeout and twice the timeout.
    async fn doze(&mut self) {
        let share = f64::from(u32::try_from(self.dice.between(333, 2_000)).unwrap_or(1_000));
        let until = Instant::now() + self.raw.session_timeout().mul_f64(share / 1_000.0);
        let session = self.raw.session();
        self.shared.recorder.mark("client stood still");
        if !self.shared.stage.sleep_until(until).await {
            return;
        }
        // The next request reveals whether the session survived.
        self.ask();
        self.raw.listen(Instant::now() + GLANCE).await;
        if self.raw.is_connected() && self.raw.session() == session {
            self.shared.recorder.mark("session outlived a stand-still");
        }
    }

    /// Stays silent until shortly before or after the session expires.
    async fn oversleep(&mut self) {
        self.shared.recorder.mark("overslept");
        let timeout = self.habits.manners.session_timeout;
        let until = Instant::now() + timeout * 9 / 10 + self.dice.millis(0, 3_000);
        self.shared.stage.sleep_until(until).await;
    }

    /// Writes to the client's own znode, retrying until that succeeds or `patience` has elapsed.
    async fn show_progress(&mut self, patience: Duration) -> Result<(), String> {
        let deadline = Instant::now() + patience;
        let path = Places::progress(self.habits.client);
        let mut last = None;
        while Instant::now() < deadline {
            if !self.raw.is_connected() {
                self.come_back().await;
                continue;
            }
            let request = self.deeds.set(Path::clone(&path), -1);
            last = self.raw.call(request, deadline - Instant::now()).await;
            match last {
                Some(Outcome::Done { .. }) => return Ok(()),
                Some(_) => self.raw.listen(deadline.min(Instant::now() + RETRY)).await,
                None => {}
            }
        }
        Err(format!(
            "client {} (session {:x?}, server {:?}) could not write within {patience:?}, although \
             nothing was in its way; last: {last:?}",
            self.habits.client,
            self.raw.session(),
            self.raw.server()
        ))
    }
}

/// Writes on one server, then syncs and reads on another. The acknowledged write must be visible.
pub(crate) struct Prober {
    pub(crate) writer: Raw,
    pub(crate) reader: Raw,
    pub(crate) deeds: Deeds,
    pub(crate) dice: Dice,
    pub(crate) shared: Shared,
    pub(crate) every: Duration,
}

/// Timeout for one step of a probe.
const STEP: Duration = Duration::from_secs(3);

impl Prober {
    pub(crate) async fn run(mut self) {
        let stage = self.shared.stage.clone();
        stage.passed(Phase::SetUp).await;
        while stage.phase() == Phase::Run {
            self.probe().await;
            let until = Instant::now() + self.dice.pause(self.every);
            tokio::select! {
                biased;
                () = stage.passed(Phase::Run) => {}
                _ = async {
                    tokio::join!(self.writer.listen(until), self.reader.listen(until));
                    sleep_until(until).await;
                } => {}
            }
        }
        self.writer.abandon();
        self.reader.abandon();
    }

    async fn probe(&mut self) {
        for raw in [&mut self.reader, &mut self.writer] {
            if !raw.is_connected() {
                let server = raw.another_server(&mut self.dice);
                raw.connect(server).await;
            }
        }
        let Some(subtree) = self.shared.budget.subtree(&mut self.dice) else {
            return;
        };
        let path = Places::register(subtree, self.dice.below(REGISTERS));
        let write = self.deeds.set(Path::clone(&path), -1);
        let sync = Request::Sync {
            path: Path::clone(&path),
        };
        let read = Request::GetData { path, watch: false };
        let requests = [write, sync, read];
        self.shared.budget.spend(subtree, &requests);
        let [write, sync, read] = requests;
        let is_done = |outcome: Option<Outcome>| outcome.is_some_and(|outcome| outcome.is_done());
        if !is_done(self.writer.call(write, STEP).await) || !self.reader.is_connected() {
            return;
        }
        self.reader.send(sync);
        if is_done(self.reader.call(read, STEP).await)
            && self.reader.server() != self.writer.server()
        {
            let what = "written on one server, synced and read on another";
            self.shared.recorder.mark(what);
        }
    }
}
