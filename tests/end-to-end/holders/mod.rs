//! Runs every way to work under a lock against every way to lose it, with real processes.
//!
//! The expected outcomes are the tables in `outcomes.md`. The judge of overlap is an `flock` that the work holds
//! and the next holder tries to take. The work never returns, so an overlap cannot be missed by luck.

mod grace;
mod holder;
mod shutdown;

use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{Election, Mutex, Overrun};
use quorate_testing::Ensemble;
use quorate_tests::environment::{inheriting, isolated};
use quorate_tests::process::{Process, Signal};
use quorate_tests::proxy::Proxy;
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::document;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TEST: &str = "holders::every_way_to_work_and_to_lose_a_lock_has_the_documented_outcome";
/// Holds the [`Cell`] that a child process plays.
const CELL_VARIABLE: &str = "QUORATE_TEST_CELL";

const SESSION_TIMEOUT: Duration = Duration::from_secs(8);
/// A lock that is still taken after this time has outlasted its deadlines and a session without pings.
const OBSERVATION: Duration = Duration::from_secs(12);
const LIMIT: Duration = Duration::from_secs(120);
const CONCURRENT_CELLS: usize = 40;
const SIGABRT: i32 = 6;
/// The exit code after an overrun.
const OVERRUN: i32 = 123;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Policy {
    Default,
    Tolerate,
    Abort,
}

impl Policy {
    /// Returns the option that the program passes, if any.
    fn explicit(self) -> Option<Overrun> {
        match self {
            Self::Default => None,
            Self::Tolerate => Some(Overrun::Tolerate),
            Self::Abort => Some(Overrun::Abort),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Work {
    Idle,
    Cancelled,
    Tracked,
    BriefUntracked,
    Untracked,
    AbortedTask,
    DroppedStep,
    BlockedWorker,
    BlockedRuntime,
    Guard,
    Child,
    Command,
    /// The process that `Child` and `Command` start.
    Subprocess,
}

/// The beginnings of the tables' row labels.
const ROWS: [(&str, Work); 12] = [
    ("Async, returns", Work::Idle),
    ("Async, dropped", Work::Cancelled),
    ("Tracked thread", Work::Tracked),
    ("Untracked thread that ends", Work::BriefUntracked),
    ("Untracked thread that continues", Work::Untracked),
    ("Untracked thread, awaited by a task", Work::AbortedTask),
    ("Untracked thread, awaited by an", Work::DroppedStep),
    ("Blocks one worker", Work::BlockedWorker),
    ("Blocks the runtime", Work::BlockedRuntime),
    ("Owns a guard", Work::Guard),
    ("Child process", Work::Child),
    ("Command of", Work::Command),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Loss {
    Deadline,
    StepDown,
    Revoke,
    Partition,
    Pause,
    Kill,
}

const COLUMNS: [(&str, Loss); 6] = [
    ("Deadline", Loss::Deadline),
    ("Step-down", Loss::StepDown),
    ("Revoke", Loss::Revoke),
    ("Partition", Loss::Partition),
    ("Pause", Loss::Pause),
    ("Kill", Loss::Kill),
];

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cell {
    work: Work,
    loss: Loss,
    policy: Policy,
    protects_cancelled_work: bool,
    server: String,
    path: String,
    /// Has the files `detector`, `entered` and `finish`.
    directory: std::path::PathBuf,
}

/// Returns the cells of the table below `heading`, with their documented outcomes.
fn documented(heading: &str) -> Vec<(Work, Loss, &'static str)> {
    let page = document("tests/end-to-end/holders/outcomes.md");
    let lines = page.split_once(heading).unwrap().1.lines();
    let lines = lines.skip_while(|line| !line.starts_with('|'));
    let mut rows = lines.take_while(|line| line.starts_with('|')).map(|line| {
        let cells = line.trim_matches('|').split('|');
        Vec::from_iter(cells.map(|cell| cell.trim().trim_matches('*')))
    });
    assert_eq!(rows.next().unwrap()[1..], COLUMNS.map(|(label, _)| label));
    let mut cells = Vec::new();
    for row in rows.skip(1) {
        let found = ROWS.iter().find(|(label, _)| row[0].starts_with(label));
        let (_, work) = found.unwrap_or_else(|| panic!("no test for the row {:?}", row[0]));
        let outcomes = COLUMNS.iter().zip(&row[1..]);
        cells.extend(outcomes.map(|((_, loss), outcome)| (*work, *loss, *outcome)));
    }
    cells
}

#[test]
fn every_way_to_work_and_to_lose_a_lock_has_the_documented_outcome() {
    if let Ok(cell) = std::env::var(CELL_VARIABLE) {
        holder::play(&serde_json::from_str(&cell).unwrap());
    }
    let tables = [
        ("## Default\n", Policy::Default, false, 9),
        ("## Tolerate\n", Policy::Tolerate, false, 3),
        ("## Abort\n", Policy::Abort, false, 8),
        ("## Default, with", Policy::Default, true, 2),
        ("## Abort, with", Policy::Abort, true, 5),
    ];
    let cells = tables
        .into_iter()
        .flat_map(|(heading, policy, protects, rows)| {
            let cells = documented(heading);
            assert_eq!(cells.len(), rows * COLUMNS.len(), "{heading}");
            cells
                .into_iter()
                .map(move |cell| ((policy, protects), cell))
        });
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let server = Ensemble::builder().servers(1).config("maxClientCnxns", "0");
        let server = server.max_session_timeout(LIMIT).start().await.unwrap();
        let builder = Client::builder(&server.connect_string()).session_timeout(LIMIT);
        let client = builder.connect().await.unwrap();
        let (mut running, turns) = (JoinSet::new(), Arc::new(Semaphore::new(CONCURRENT_CELLS)));
        for ((policy, protects), (work, loss, expected)) in
            cells.filter(|(_, cell)| cell.2 != "n/a")
        {
            let turn = Arc::clone(&turns).acquire_owned().await.unwrap();
            let (client, address) = (client.clone(), server.server(1).address());
            running.spawn(async move {
                let (directory, proxy) =
                    (tempfile::tempdir().unwrap(), Proxy::start(address).unwrap());
                let cell = Cell {
                    work,
                    loss,
                    policy,
                    protects_cancelled_work: protects,
                    server: proxy.address().to_string(),
                    path: format!("/{work:?}-{loss:?}-{policy:?}-{protects}"),
                    directory: directory.path().to_owned(),
                };
                let seen = timeout(LIMIT, observe(&cell, &client, &proxy, expected)).await;
                drop(turn);
                let seen = seen.unwrap_or("a timeout");
                (seen != expected)
                    .then(|| format!("{}: {seen}, documented as {expected}", cell.path))
            });
        }
        let wrong = Vec::from_iter(running.join_all().await.into_iter().flatten());
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

/// This test in a process of its own, playing `cell`.
fn this_test(cell: &Cell) -> Command {
    let mut command = inheriting(std::env::current_exe().unwrap());
    command.args(["--exact", TEST, "--nocapture"]);
    command.env(CELL_VARIABLE, serde_json::to_string(cell).unwrap());
    command
}

fn subprocess(cell: &Cell) -> Command {
    this_test(&Cell {
        work: Work::Subprocess,
        ..cell.clone()
    })
}

fn start_holder(cell: &Cell) -> Process {
    let mut command = this_test(cell);
    if cell.work == Work::Command {
        let (work, is_leader) = (subprocess(cell), cell.loss == Loss::StepDown);
        command = isolated(quorate_binary().unwrap());
        command
            .envs(work.get_envs().map(|(name, value)| (name, value.unwrap())))
            .env("QUORATE_SERVER", &cell.server)
            .args([if is_leader { "elect" } else { "lock" }, &cell.path])
            .args(["--session-timeout", &format!("{SESSION_TIMEOUT:?}")])
            .args(["--", "sh", "-c", "trap '' TERM; exec \"$@\"", "sh"])
            .arg(work.get_program())
            .args(work.get_args());
    }
    Process::start(&cell.path, command, &cell.directory.join("log")).unwrap()
}

async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    loop {
        match look() {
            Some(found) => return found,
            None => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Becomes the next holder, and returns true if the old work still has the detector.
async fn take_over(cell: &Cell, client: &Client) -> bool {
    let overlaps = |directory: &Path| {
        let detector = File::open(directory.join("detector")).unwrap();
        detector.try_lock().is_err()
    };
    // Still held when the detector is tried, and afterwards released.
    if cell.loss == Loss::StepDown {
        let _leadership = Election::new(client, &cell.path)
            .campaign("")
            .await
            .unwrap();
        overlaps(&cell.directory)
    } else {
        let _guard = Mutex::new(client, &cell.path).acquire().await.unwrap();
        overlaps(&cell.directory)
    }
}

/// Plays one cell and names its outcome. `expected` only decides how long to wait for the next holder.
async fn observe(cell: &Cell, client: &Client, proxy: &Proxy, expected: &str) -> &'static str {
    let mut holder = start_holder(cell);
    until(|| cell.directory.join("entered").exists().then_some(())).await;
    match cell.loss {
        Loss::Deadline => {}
        Loss::StepDown => drop(
            Election::new(client, &cell.path)
                .request_step_down("")
                .await
                .unwrap(),
        ),
        Loss::Revoke => drop(Mutex::new(client, &cell.path).revoke("").await.unwrap()),
        Loss::Partition => proxy.hold(),
        Loss::Pause => holder.signal(Signal::STOP).unwrap(),
        Loss::Kill => holder.kill(),
    }
    let mut next = std::pin::pin!(take_over(cell, client));
    let window = if expected == "waits" {
        OBSERVATION
    } else {
        LIMIT / 2
    };
    let overlapped = timeout(window, &mut next).await.ok();
    File::create(cell.directory.join("finish")).unwrap();
    let overlapped_later = overlapped.is_none() && next.await;
    if cell.loss == Loss::Pause {
        holder.signal(Signal::CONT).unwrap();
    }
    // `quorate elect` would campaign again.
    let status = match cell.work {
        Work::Command => ExitStatus::from_raw(holder::LOST << 8),
        _ => until(|| holder.exit_status()).await,
    };
    // The closure of untracked work returns on the stop signal, while the lock is still held.
    let has_outlived = !matches!(
        cell.work,
        Work::Untracked | Work::BriefUntracked | Work::AbortedTask | Work::DroppedStep
    );
    match overlapped {
        _ if status
            .code()
            .is_some_and(|code| ![0, holder::LOST, OVERRUN].contains(&code)) =>
        {
            "a failure"
        }
        Some(true) if status.success() && has_outlived => "success despite an overlap",
        Some(true) => "overlap",
        Some(false) if status.signal() == Some(SIGABRT) => {
            match holder.log_tail().contains(&cell.path) {
                true => "aborts",
                false => "an abort without a message",
            }
        }
        Some(false) if status.code() == Some(OVERRUN) => {
            match holder.log_tail().contains(&cell.path) {
                true => "exits",
                false => "an exit without a message",
            }
        }
        Some(false) => "stops",
        None if overlapped_later => "an overlap after waiting",
        None if status.code() == Some(OVERRUN) => "an exit after waiting",
        // A deadline drops the closure that awaits the thread, which `run` reports.
        None if !status.success() && cell.loss != Loss::Deadline => "a loss after waiting",
        None => "waits",
    }
}
