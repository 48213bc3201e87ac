//! The ways in which a program that holds a lock shuts down, by default and with `Overrun::Abort`, in processes of their own.
//!
//! Each program must exit with 0. Its session and its lock delay outlast the test, so a successor proves that the hand-over
//! waited for no timer. The exception is a runtime that ends without closing its client: that session has to expire. The lock
//! delay applies to it, and to a guard that outlives its client.

use std::fs::File;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{
    CancellationToken, Election, Error, Every, Mutex, Overrun, PeriodicJob, Timing,
};
use quorate_testing::Ensemble;
use quorate_tests::environment::inheriting;
use quorate_tests::process::{Process, Signal};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use super::{LIMIT, until};

const TEST: &str = "holders::shutdown::programs_exit_with_0_and_hand_over_without_a_timer";
const PROGRAM_VARIABLE: &str = "QUORATE_TEST_PROGRAM";

const LONG: Duration = Duration::from_secs(3600);
/// The watchdog acts half of this after the end of a lease.
const MARGIN: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Form {
    /// A leader's loop that waits with `until_stopping`.
    LeaderLoop,
    /// A leader's loop that waits with `idle`.
    IdleLeaderLoop,
    /// A leader that is stopped by closing its client.
    SpawnedLeader,
    Job,
    /// A signal handler closes the client, and `main` returns as soon as `run` does.
    BackgroundClose,
    /// The same with a guard.
    BackgroundCloseOfGuard,
    Select,
    Timeout,
    /// A request handler that is dropped because its caller has hung up.
    Handler,
    /// The runtime ends under the work, as that of a `#[tokio::test]` does.
    RuntimeEnds,
    PinnedStep,
    PinnedRun,
    /// The client is closed under work whose destructor takes longer than the watchdog's half margin.
    SlowDestructor,
    TrackedThread,
    Blocking,
}

impl Form {
    const ALL: [Self; 15] = [
        Self::LeaderLoop,
        Self::IdleLeaderLoop,
        Self::SpawnedLeader,
        Self::Job,
        Self::BackgroundClose,
        Self::BackgroundCloseOfGuard,
        Self::Select,
        Self::Timeout,
        Self::Handler,
        Self::RuntimeEnds,
        Self::PinnedStep,
        Self::PinnedRun,
        Self::SlowDestructor,
        Self::TrackedThread,
        Self::Blocking,
    ];
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Program {
    form: Form,
    aborts: bool,
    server: String,
    path: String,
    directory: PathBuf,
}

/// Holds the `flock` that detects an overlap, until its destructor has taken the given time.
struct Inside {
    _detector: File,
    flush: Duration,
}

impl Inside {
    fn enter(directory: &Path, flush: Duration) -> Self {
        let detector = File::create(directory.join("detector")).unwrap();
        detector.try_lock().unwrap();
        File::create(directory.join("entered")).unwrap();
        Self {
            _detector: detector,
            flush,
        }
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        std::thread::sleep(self.flush);
    }
}

async fn main_of(program: Program) -> Result<(), Box<dyn std::error::Error>> {
    let Program { form, path, .. } = &program;
    let session = match form {
        Form::RuntimeEnds => super::SESSION_TIMEOUT,
        _ => LONG,
    };
    let client = Client::builder(&program.server).session_timeout(session);
    let client = client.connect().await?;
    let (shutdown, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
    let on_signal = shutdown.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        on_signal.cancel();
    });
    let overrun = match program.aborts {
        true => Overrun::Abort,
        false => Overrun::default(),
    };
    let timing = Timing::default().margin(MARGIN);
    let lock = Mutex::new(&client, path).overrun(overrun).lock_delay(LONG);
    let lock = lock.timing(timing)?;
    let election = Election::new(&client, path).overrun(overrun);
    let election = election.lock_delay(LONG).rank(2).timing(timing)?;
    let directory: &'static Path = Box::leak(program.directory.clone().into_boxed_path());
    let enter = move || Inside::enter(directory, Duration::ZERO);
    let work = async move |_| {
        let _inside = enter();
        pending::<()>().await;
    };
    match form {
        Form::LeaderLoop => {
            let lead = async |term: quorate_recipes::Term| {
                let (_inside, mut ticks) = (enter(), interval(TICK));
                while term.until_stopping(ticks.tick()).await.is_some() {}
                Ok::<_, Error>(())
            };
            election.shutdown(shutdown).run(lead).await?;
        }
        Form::IdleLeaderLoop => {
            let lead = async |term: quorate_recipes::Term| {
                let (_inside, mut ticks) = (enter(), interval(TICK));
                while term.idle(ticks.tick()).await.is_some() {}
                Ok::<_, Error>(())
            };
            election.shutdown(shutdown).run(lead).await?;
        }
        Form::SpawnedLeader => {
            let lead = move |term: quorate_recipes::Term| async move {
                let _inside = enter();
                Ok::<_, Error>(term.stopping().await)
            };
            tokio::spawn(async move { election.run(lead).await });
            shutdown.cancelled().await;
        }
        Form::Job => {
            let job = PeriodicJob::new(&client, path).overrun(overrun);
            let job = job.lock_delay(LONG).timing(timing)?.shutdown(shutdown);
            let parts = async |run: quorate_recipes::JobRun| {
                let _inside = enter();
                for part in run.progress()?.unwrap_or(0)..40 {
                    run.step(sleep(LONG)).await?;
                    run.save(&(part + 1)).await?;
                }
                Ok::<_, Error>(())
            };
            job.run(Every::new(24 * LONG), parts).await?;
        }
        Form::BackgroundClose | Form::BackgroundCloseOfGuard => {
            tokio::spawn(async move {
                shutdown.cancelled().await;
                client.close().await;
            });
            if *form == Form::BackgroundClose {
                lock.run(work).await.unwrap_err();
            } else {
                let guard = lock.acquire().await?;
                drop(enter());
                guard.stopping().await;
                guard.release().await.unwrap_err();
            }
            return Ok(());
        }
        Form::Select => tokio::select! {
            done = lock.run(work) => done?,
            () = shutdown.cancelled() => {}
        },
        Form::Timeout => {
            let guard = lock.acquire().await?;
            timeout(TICK, guard.run(work)).await.unwrap_err();
            shutdown.cancelled().await;
        }
        Form::Handler => {
            let handler = tokio::spawn(async move { lock.run(work).await });
            shutdown.cancelled().await;
            handler.abort();
            handler.await.unwrap_err();
        }
        Form::RuntimeEnds => {
            tokio::spawn(async move { lock.run(work).await });
            shutdown.cancelled().await;
            return Ok(());
        }
        Form::PinnedStep => {
            let guard = lock.acquire().await?;
            let (lease, inside) = (guard.lease().clone(), enter());
            let mut step = pin!(lease.until_stopping(sleep(LONG)));
            tokio::select! {
                biased;
                _ = &mut step => {}
                () = shutdown.cancelled() => drop(inside),
            }
            guard.release().await?;
        }
        Form::PinnedRun => {
            let mut run = pin!(lock.run(async |_| {
                drop(enter());
                pending::<()>().await;
            }));
            tokio::select! {
                done = &mut run => done?,
                () = shutdown.cancelled() => {}
            }
            client.clone().close().await;
            sleep(MARGIN).await;
        }
        Form::SlowDestructor => {
            let work = async move |_| {
                let _inside = Inside::enter(directory, MARGIN);
                pending::<()>().await;
            };
            tokio::spawn(async move { lock.run(work).await });
            shutdown.cancelled().await;
        }
        Form::TrackedThread => {
            let work = async move |lease: quorate_recipes::Lease| {
                let held = lease.clone();
                let thread = lease.spawn_blocking(move || {
                    let _inside = Inside::enter(directory, MARGIN);
                    held.wait_for_stop(LONG);
                });
                thread.await
            };
            tokio::spawn(async move { lock.run(work).await });
            shutdown.cancelled().await;
        }
        Form::Blocking => {
            let lead = move |term: quorate_recipes::Term| {
                let _inside = enter();
                Ok::<_, Error>(term.wait_for_stop(LONG))
            };
            let election = election.shutdown(shutdown);
            tokio::task::spawn_blocking(move || election.run_blocking(lead)).await??;
        }
    }
    client.close().await;
    Ok(())
}

fn play(program: Program) -> ! {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.init();
    // The process lives on, so that a watchdog has the time to act.
    let rest = match program.form {
        Form::RuntimeEnds => super::SESSION_TIMEOUT,
        _ => MARGIN,
    };
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(3).enable_all().build().unwrap();
    runtime.block_on(main_of(program)).unwrap();
    drop(runtime);
    std::thread::sleep(rest);
    std::process::exit(0)
}

async fn check(program: Program, client: Client) {
    let Program { form, path, .. } = &program;
    let mut command = inheriting(std::env::current_exe().unwrap());
    command.args(["--exact", TEST, "--nocapture"]);
    command.env(PROGRAM_VARIABLE, serde_json::to_string(&program).unwrap());
    let file = |name| program.directory.join(name);
    let mut process = Process::start(path, command, &file("log")).unwrap();
    until(|| file("entered").exists().then_some(())).await;
    process.signal(Signal::TERM).unwrap();

    let releases = !matches!(form, Form::RuntimeEnds | Form::BackgroundCloseOfGuard);
    let delay = LONG * u32::from(releases);
    let overlaps = || File::open(file("detector")).unwrap().try_lock().is_err();
    let has_overlapped = match form {
        Form::LeaderLoop | Form::IdleLeaderLoop | Form::SpawnedLeader | Form::Blocking => {
            let election = Election::new(&client, path).lock_delay(delay).rank(1);
            let _leadership = election.campaign("").await.unwrap();
            let has_overlapped = overlaps();
            assert_eq!(election.clear_penalties(None).await.unwrap(), 0, "{path}");
            has_overlapped
        }
        _ => {
            let lock = match form {
                Form::Job => Mutex::new(&client, &format!("{path}/lock")),
                _ => Mutex::new(&client, path),
            };
            let run = lock.lock_delay(delay).acquire().run(async |_| overlaps());
            run.await.unwrap()
        }
    };
    assert!(!has_overlapped, "{path}");
    let status = until(|| process.exit_status()).await;
    let log = std::fs::read_to_string(file("log")).unwrap();
    assert!(status.success(), "{path}: {status}: {log}");
}

#[test]
fn programs_exit_with_0_and_hand_over_without_a_timer() {
    if let Ok(program) = std::env::var(PROGRAM_VARIABLE) {
        play(serde_json::from_str(&program).unwrap());
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let server = Ensemble::builder().servers(1).max_session_timeout(LONG);
        let server = server.start().await.unwrap();
        let client = Client::builder(&server.connect_string()).session_timeout(LIMIT);
        let (client, mut checks) = (client.connect().await.unwrap(), JoinSet::new());
        for (form, aborts) in Form::ALL
            .into_iter()
            .flat_map(|it| [(it, false), (it, true)])
        {
            let (directory, client) = (tempfile::tempdir().unwrap(), client.clone());
            let program = Program {
                form,
                aborts,
                server: server.connect_string(),
                path: format!("/{form:?}-{aborts}"),
                directory: directory.path().to_owned(),
            };
            checks.spawn(async move {
                let checked = timeout(LIMIT, check(program, client)).await;
                assert!(checked.is_ok(), "{form:?} hangs or waits for a timer");
                drop(directory);
            });
        }
        checks.join_all().await;
    });
}
