//! The holder's side of a cell: a program that works under a lock in one way.

use std::fs::File;
use std::future::pending;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::election::RunError;
use quorate_recipes::{Election, Error, Lease, Mutex, Timing};
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::runtime::Builder;

use super::{Cell, Loss, SESSION_TIMEOUT, Work, subprocess};

/// The exit code of a holder whose `run` has reported the loss of the lock.
pub(super) const LOST: i32 = 3;
const PROGRESS_DEADLINE: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(100);

pub(super) fn play(cell: &Cell) -> ! {
    // A process keeps its files open while it dumps core.
    let nothing = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Core, nothing).unwrap();
    if cell.work == Work::Subprocess {
        block(cell);
        std::process::exit(0);
    }
    let mut builder = match cell.work {
        Work::BlockedRuntime => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(4).enable_all().build().unwrap();
    let code = match runtime.block_on(runtime.spawn(hold(cell.clone()))).unwrap() {
        Ok(()) => 0,
        Err(Error::Lost { .. }) => LOST,
        Err(error) => panic!("{error}"),
    };
    // As at the end of `main`, this waits for the blocking pool.
    drop(runtime);
    std::process::exit(code)
}

async fn hold(cell: Cell) -> Result<(), Error> {
    let builder = Client::builder(&cell.server).session_timeout(SESSION_TIMEOUT);
    let client = builder.connect().await.unwrap();
    // A wide margin, for a busy machine.
    let timing = Timing::default()
        .renew_deadline(SESSION_TIMEOUT / 2)
        .margin(SESSION_TIMEOUT / 4);
    let mut election = Election::new(&client, &cell.path).timing(timing)?;
    let mut lock = Mutex::new(&client, &cell.path).timing(timing)?;
    if let Some(overrun) = cell.policy.explicit() {
        (election, lock) = (election.overrun(overrun), lock.overrun(overrun));
    }
    if cell.protects_cancelled_work {
        election = election.protect_cancelled_work(SESSION_TIMEOUT / 2);
        lock = lock.protect_cancelled_work(SESSION_TIMEOUT / 2);
    }
    if cell.loss == Loss::Deadline {
        lock = lock.progress_deadline(PROGRESS_DEADLINE);
    }
    let block_elsewhere = || {
        let cell = cell.clone();
        tokio::task::spawn_blocking(move || block(&cell))
    };
    let held = match (cell.work, cell.loss) {
        (Work::Guard, Loss::StepDown) => {
            let leadership = election.campaign("").await?;
            block_elsewhere().await.unwrap();
            leadership.resign().await
        }
        (Work::Guard, _) => {
            let guard = lock.acquire().await?;
            block_elsewhere().await.unwrap();
            guard.release().await
        }
        (_, Loss::StepDown) => {
            let led = election.run_once(async |term| {
                work(cell.clone(), term.lease().clone()).await;
                Ok::<_, Error>(())
            });
            match led.await {
                Err(RunError::Election(error)) => Err(error),
                Err(error) => panic!("{error}"),
                Ok(_) => Ok(()),
            }
        }
        _ => lock.run(|lease| work(cell.clone(), lease)).await,
    };
    // Like a service, it keeps running until the test is over.
    while !is_finished(&cell) {
        tokio::time::sleep(POLL).await;
    }
    held
}

async fn work(cell: Cell, lease: Lease) {
    match cell.work {
        Work::Idle => {
            let _detector = enter(&cell);
            lease.idle(pending::<()>()).await;
        }
        Work::Cancelled => {
            let _detector = enter(&cell);
            lease.until_stopping(pending::<()>()).await;
        }
        Work::Tracked => drop(lease.spawn_blocking(move || block(&cell)).await),
        Work::BriefUntracked => {
            let held = lease.clone();
            let thread = tokio::task::spawn_blocking(move || {
                let _detector = enter(&cell);
                held.wait_for_stop(Duration::MAX);
                std::thread::sleep(Duration::from_secs(1));
            });
            lease.until_stopping(thread).await;
        }
        Work::Untracked => {
            let thread = tokio::task::spawn_blocking(move || block(&cell));
            lease.until_stopping(thread).await;
        }
        Work::AbortedTask => {
            let thread = tokio::task::spawn_blocking(move || block(&cell));
            lease.spawn(thread).abort();
            lease.stopping().await;
        }
        Work::DroppedStep => {
            let thread = tokio::task::spawn_blocking(move || block(&cell));
            drop(tokio::time::timeout(POLL, lease.until_stopping(thread)).await);
            lease.stopping().await;
        }
        Work::BlockedWorker | Work::BlockedRuntime => {
            // The worker that this timer wakes was the one that polled for I/O and timers.
            tokio::time::sleep(POLL).await;
            // The request wakes the session's task, which then waits for this worker.
            let _request = lease.client().exists("/").send();
            block(&cell);
        }
        Work::Child => drop(
            lease
                .spawn_blocking(move || subprocess(&cell).status())
                .await,
        ),
        Work::Guard | Work::Command | Work::Subprocess => unreachable!("it has no closure"),
    }
}

fn enter(cell: &Cell) -> File {
    let detector = File::create(cell.directory.join("detector")).unwrap();
    detector.try_lock().unwrap();
    File::create(cell.directory.join("entered")).unwrap();
    detector
}

/// Holds the detector until the test ends the work, and ignores the stop signal.
fn block(cell: &Cell) {
    let _detector = enter(cell);
    while !is_finished(cell) {
        std::thread::sleep(POLL);
    }
}

fn is_finished(cell: &Cell) -> bool {
    cell.directory.join("finish").exists() || !cell.directory.exists()
}
