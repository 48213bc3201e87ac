//! The watchdog spares programs that obey the stop signal or are not working, and ends the others, in processes of their own.

use std::fs::File;
use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use quorate_client::{Client, OnExpiry};
use quorate_recipes::{Error, JobRun, Lease, MultiLock, Mutex, Overrun, PeriodicJob, Semaphore};
use quorate_testing::Ensemble;
use quorate_tests::environment::inheriting;
use quorate_tests::process::{Process, Signal};
use quorate_tests::proxy::Proxy;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};

use super::{LIMIT, OVERRUN, SIGABRT, until};

const TEST: &str = "holders::grace::only_work_that_outlasts_its_grace_ends_the_process";
const PROGRAM_VARIABLE: &str = "QUORATE_TEST_PROGRAM";

const TIMEOUT: Duration = Duration::from_secs(12);
/// Longer than half of the margin, and shorter than a quarter of the timeout.
const CLEAN_UP: Duration = Duration::from_millis(1_200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Work {
    /// A thread that returns `CLEAN_UP` after the stop signal.
    Obedient,
    /// The same, under `Overrun::Abort`.
    ObedientWithAbort,
    /// A thread that returns a whole session timeout after the stop signal.
    Slow,
    /// A thread that needs a third of the timeout after its runtime has shut down.
    OutlivesRuntime,
    /// Blocking work under two locks, of which the inner cannot be released.
    Nested,
    /// The manual's loop, which keeps a lost guard while it waits for the next.
    GuardLoop,
    IdleGuard,
    PinnedRun,
    /// Many locks, for which the process has one watchdog thread.
    ManyLocks,
    Stubborn,
    StubbornWithAbort,
    StubbornPermit,
    StubbornJob,
    StubbornUnderTwoLocks,
    /// Misses its progress deadline first, which leaves the lock taken.
    StubbornAndStalled,
    /// Has locked standard error, so that no message can be written.
    StubbornAndSilent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Fault {
    None,
    Revoke,
    Delete,
    Partition,
    Pause,
    /// The process is paused during its clean-up.
    RevokeThenPause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Returns,
    Exits,
    Aborts,
}

const CASES: [(Work, Fault, Outcome); 20] = [
    (Work::Obedient, Fault::Pause, Outcome::Returns),
    (Work::Obedient, Fault::RevokeThenPause, Outcome::Returns),
    (Work::Obedient, Fault::Delete, Outcome::Returns),
    (Work::Obedient, Fault::Partition, Outcome::Returns),
    (Work::ObedientWithAbort, Fault::Pause, Outcome::Returns),
    (Work::Slow, Fault::Revoke, Outcome::Returns),
    (Work::OutlivesRuntime, Fault::None, Outcome::Returns),
    (Work::Nested, Fault::Partition, Outcome::Returns),
    (Work::GuardLoop, Fault::Delete, Outcome::Returns),
    (Work::IdleGuard, Fault::Partition, Outcome::Returns),
    (Work::PinnedRun, Fault::Delete, Outcome::Returns),
    (Work::ManyLocks, Fault::None, Outcome::Returns),
    (Work::Stubborn, Fault::Pause, Outcome::Exits),
    (Work::Stubborn, Fault::Delete, Outcome::Exits),
    (Work::StubbornWithAbort, Fault::Pause, Outcome::Aborts),
    (Work::StubbornPermit, Fault::Partition, Outcome::Exits),
    (Work::StubbornJob, Fault::Partition, Outcome::Exits),
    (Work::StubbornUnderTwoLocks, Fault::Delete, Outcome::Exits),
    (Work::StubbornAndStalled, Fault::Partition, Outcome::Exits),
    (Work::StubbornAndSilent, Fault::Delete, Outcome::Exits),
];

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Program {
    work: Work,
    server: String,
    path: String,
    /// Has the files `entered`, `signalled` and `log`.
    directory: PathBuf,
}

impl Program {
    fn mark(&self, name: &str) {
        File::create(self.directory.join(name)).unwrap();
    }

    async fn marked(&self, name: &str) {
        until(|| self.directory.join(name).exists().then_some(())).await;
    }

    /// Waits for the stop signal, and then takes `clean_up` in steps that a pause does not shorten.
    fn obey(&self, lease: &Lease, clean_up: Duration) {
        self.mark("entered");
        lease.wait_for_stop(Duration::MAX);
        self.mark("signalled");
        (0..12).for_each(|_| std::thread::sleep(clean_up / 12));
    }

    fn ignore(&self) {
        self.mark("entered");
        std::thread::sleep(LIMIT);
    }

    async fn run(&'static self) {
        let client = Client::builder(&self.server).session_timeout(TIMEOUT);
        let client = client.on_expiry(OnExpiry::NewSession).connect();
        let (client, path) = (client.await.unwrap(), &self.path);
        let other = |name: &str| Mutex::new(&client, &format!("{path}-{name}"));
        let mut lock = Mutex::new(&client, path);
        if matches!(self.work, Work::ObedientWithAbort | Work::StubbornWithAbort) {
            lock = lock.overrun(Overrun::Abort);
        }
        let ignore = async |_| block_in_place(|| self.ignore());
        let obey = |clean_up| block_in_place(|| lock.run_blocking(|it| self.obey(&it, clean_up)));
        match self.work {
            Work::Obedient | Work::ObedientWithAbort => drop(obey(CLEAN_UP)),
            Work::Slow => obey(TIMEOUT).unwrap(),
            Work::OutlivesRuntime => {
                let work = async move |lease: Lease| {
                    let held = lease.clone();
                    lease.spawn_blocking(move || self.obey(&held, TIMEOUT / 3));
                    pending::<()>().await;
                };
                tokio::spawn(async move { lock.run(work).await });
                self.marked("entered").await;
            }
            Work::Nested => {
                let inner = |_| other("inner").run_blocking(|it| self.obey(&it, Duration::ZERO));
                drop(block_in_place(|| lock.run_blocking(inner)));
            }
            Work::GuardLoop | Work::IdleGuard => {
                let guard = lock.acquire().await.unwrap();
                self.mark("entered");
                if self.work == Work::GuardLoop {
                    guard.lost().await;
                    lock.acquire().await.unwrap().release().await.unwrap();
                }
                sleep(TIMEOUT * 3 / 2).await;
                assert!(!guard.is_held());
            }
            Work::PinnedRun => {
                let guard = lock.acquire().await.unwrap();
                let lease = guard.lease().clone();
                let mut run = pin!(guard.run(|_| pending::<()>()));
                timeout(Duration::ZERO, &mut run).await.unwrap_err();
                self.mark("entered");
                lease.lost().await;
                sleep(TIMEOUT / 2).await;
                run.await.unwrap_err();
            }
            Work::ManyLocks => {
                let locks = MultiLock::new((0..8).map(|it| other(&it.to_string())));
                let _guard = locks.acquire().await.unwrap();
                // A new thread names itself.
                let count = until(|| Some(watchdog_threads()).filter(|it| *it > 0)).await;
                assert_eq!(count, 1);
                self.mark("entered");
            }
            Work::Stubborn | Work::StubbornWithAbort => lock.run(ignore).await.unwrap(),
            Work::StubbornPermit => Semaphore::new(&client, path, 2).run(ignore).await.unwrap(),
            Work::StubbornJob => {
                let work = |run: JobRun| async move {
                    run.lease().spawn_blocking(|| self.ignore());
                    Ok::<_, Error>(())
                };
                let job = PeriodicJob::new(&client, path);
                job.run_period("1", work).await.unwrap();
            }
            Work::StubbornUnderTwoLocks => {
                let locks = MultiLock::new([lock, other("second")]);
                let work = async |_| block_in_place(|| self.ignore());
                locks.run(work).await.unwrap();
            }
            Work::StubbornAndStalled => {
                let work = async |lease: Lease| {
                    block_in_place(|| {
                        while lease.is_held() {
                            std::thread::sleep(CLEAN_UP);
                        }
                        self.ignore();
                    });
                };
                lock.progress_deadline(CLEAN_UP).run(work).await.unwrap();
            }
            Work::StubbornAndSilent => {
                let _stderr = std::io::stderr().lock();
                lock.run(ignore).await.unwrap();
            }
        }
    }
}

fn watchdog_threads() -> usize {
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = threads.flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
    names.filter(|name| name.trim() == "lease-watchdog").count()
}

fn play(program: Program) -> ! {
    let no_core = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Core, no_core).unwrap();
    let program: &Program = Box::leak(Box::new(program));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(program.run());
    // As at the end of `main`, this waits for the blocking pool.
    drop(runtime);
    std::process::exit(0)
}

/// Returns the outcome, or else what the process has written.
async fn observe(
    program: &Program,
    fault: Fault,
    client: &Client,
    proxy: &Proxy,
) -> Result<Outcome, String> {
    let mut command = inheriting(std::env::current_exe().unwrap());
    command.args(["--exact", TEST, "--nocapture"]);
    command.env(PROGRAM_VARIABLE, serde_json::to_string(program).unwrap());
    let (path, log) = (&program.path, program.directory.join("log"));
    let mut process = Process::start(path, command, &log).unwrap();
    program.marked("entered").await;
    let lock = Mutex::new(client, path);
    if matches!(fault, Fault::Revoke | Fault::RevokeThenPause) {
        assert!(lock.revoke("").await.unwrap());
        program.marked("signalled").await;
    }
    match fault {
        Fault::None | Fault::Revoke => {}
        Fault::Delete => {
            let (children, _) = client.children(path).await.unwrap();
            let mut delete = client.transaction();
            for child in children {
                delete = delete.delete(&format!("{path}/{child}"));
            }
            delete.await.unwrap();
        }
        Fault::Partition => proxy.hold(),
        Fault::Pause | Fault::RevokeThenPause => {
            if fault == Fault::RevokeThenPause {
                // The grace has begun before the pause.
                sleep(CLEAN_UP / 4).await;
            }
            process.signal(Signal::STOP).unwrap();
            drop(lock.acquire().await.unwrap());
            process.signal(Signal::CONT).unwrap();
        }
    }
    let status = until(|| process.exit_status()).await;
    let log = process.log_tail();
    let has_reason = log.contains(path) || program.work == Work::StubbornAndSilent;
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(Outcome::Returns),
        (Some(OVERRUN), _) if has_reason => Ok(Outcome::Exits),
        (_, Some(SIGABRT)) if has_reason => Ok(Outcome::Aborts),
        _ => Err(format!("{status}: {log}")),
    }
}

#[test]
fn only_work_that_outlasts_its_grace_ends_the_process() {
    if let Ok(program) = std::env::var(PROGRAM_VARIABLE) {
        play(serde_json::from_str(&program).unwrap());
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let server = Ensemble::builder().servers(1).max_session_timeout(LIMIT);
        let server = server.start().await.unwrap();
        let client = Client::builder(&server.connect_string()).session_timeout(LIMIT);
        let (client, mut checks) = (client.connect().await.unwrap(), JoinSet::new());
        for (work, fault, expected) in CASES {
            let (directory, client) = (tempfile::tempdir().unwrap(), client.clone());
            let proxy = Proxy::start(server.server(1).address()).unwrap();
            checks.spawn(async move {
                let program = Program {
                    work,
                    server: proxy.address().to_string(),
                    path: format!("/{work:?}-{fault:?}"),
                    directory: directory.path().to_owned(),
                };
                let seen = timeout(LIMIT / 2, observe(&program, fault, &client, &proxy)).await;
                let seen = seen.unwrap_or_else(|_| Err("a timeout".to_owned()));
                drop(directory);
                (seen != Ok(expected)).then(|| format!("{}: {seen:?}", program.path))
            });
        }
        let wrong = Vec::from_iter(checks.join_all().await.into_iter().flatten());
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}
