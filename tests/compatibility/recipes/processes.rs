//! Holders in processes of their own: stopped, killed, blocked, and with a wall clock that jumps. The
//! program is this one, asked for one ignored test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant, SystemTime};

use quorate_client::{Client, Reason};
use quorate_recipes::{HeldBy, Lease, Mutex, Overrun, StopReason};
use quorate_tests::client_scene::{Scene, against_both_alone};
use quorate_tests::environment::inheriting;
use quorate_tests::process::{Signal, send_signal};
use quorate_tests::shim;
use quorate_tests::subjects::Settings;

use crate::recipes::{in_line, soon};

const PATH: &str = "/locks/a";
const SERVER: &str = "QUORATE_TEST_HOLDER_SERVER";
const BLOCKS: &str = "QUORATE_TEST_HOLDER_BLOCKS";
const LASTS: &str = "QUORATE_TEST_HOLDER_LASTS";
const PAUSES: &str = "QUORATE_TEST_HOLDER_PAUSES";
const TIMEOUT: Duration = Duration::from_millis(2_400);
/// Of a session that is not to end: a busy machine may take a second for an answer.
const LONG_TIMEOUT: Duration = Duration::from_secs(4);
const SIGABRT: i32 = 6;

fn say(line: &str) {
    let mut stdout = std::io::stdout().lock();
    // Whoever listened may have gone.
    writeln!(stdout, "{line}").ok();
    stdout.flush().ok();
}

#[test]
#[ignore = "a process of the tests below"]
fn a_holder() {
    let Ok(server) = std::env::var(SERVER) else {
        return;
    };
    let blocks = std::env::var(BLOCKS).is_ok();
    // One thread: work that blocks holds up the heartbeats as well.
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build().unwrap();
    runtime.block_on(async {
        let timeout = match std::env::var(LASTS).is_ok() {
            true => LONG_TIMEOUT,
            false => TIMEOUT,
        };
        let builder = Client::builder(&server).session_timeout(timeout);
        let client = builder.connect().await.unwrap();
        let lock = Mutex::new(&client, PATH).identity("holder");
        let lock = match blocks {
            true => lock.overrun(Overrun::Abort),
            false => lock.overrun(Overrun::Tolerate),
        };
        let guard = lock.acquire().await.unwrap();
        let lease = guard.lease().clone();
        say(&format!("held {}", lease.token()));
        let pause = async {
            if std::env::var(PAUSES).is_ok() {
                in_line(2, || lock.contenders()).await;
                // Blocks the runtime between two steps, so that SIGSTOP cannot separate a step from its lease check.
                say("paused");
                std::io::stdin().read_line(&mut String::new()).unwrap();
            }
        };
        let (ended, ()) = tokio::join!(guard.run(|lease| work(lease, blocks)), pause);
        say(&format!("ended {ended:?}"));
        let other = Client::connect(&server).await.unwrap();
        let late = other.transaction().held_by(&lease).set("/store", b"late");
        let is_refused = late.await.is_err_and(|error| error.is(Reason::NoNode));
        say(&format!("late refused: {is_refused}"));
    });
}

/// Notes its steps until it is asked for the lock: other reasons to stop it does not mind.
async fn work(lease: Lease, blocks: bool) {
    let mut wall = SystemTime::now();
    while !matches!(lease.stop_reason(), Some(StopReason::Revoked { .. })) {
        say("step");
        let before = std::mem::replace(&mut wall, SystemTime::now());
        let apart = wall.duration_since(before);
        if apart.unwrap_or_else(|behind| behind.duration()) > Duration::from_secs(1800) {
            say("jumped");
        }
        if blocks {
            std::thread::sleep(Duration::from_millis(2));
        } else {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// The process, and what it says.
struct Holder {
    child: Child,
    lines: Receiver<(Instant, String)>,
    token: u64,
}

impl Holder {
    fn start(scene: &Scene, variables: &[(String, String)]) -> Self {
        let mut command = inheriting(std::env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "recipes::processes::a_holder",
                "--ignored",
                "--nocapture",
            ])
            .env(SERVER, scene.connect_string())
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (told, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                // Nobody may listen any more.
                told.send((Instant::now(), line)).ok();
            }
        });
        let mut holder = Self {
            child,
            lines,
            token: 0,
        };
        let (_, held) = holder.line("held ");
        holder.token = held.trim_start_matches("held ").parse().unwrap();
        holder.line("step");
        holder
    }

    /// The next line that begins so.
    fn line(&self, start: &str) -> (Instant, String) {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left);
            let (at, line) = line.unwrap_or_else(|_| panic!("it does not say {start:?}"));
            // The harness may have said something without an end of line.
            if let Some(from) = line.find(start) {
                return (at, line[from..].to_owned());
            }
        }
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal).unwrap();
    }

    fn wait(&mut self) -> ExitStatus {
        let limit = Instant::now() + Duration::from_secs(10);
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < limit, "it goes on");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // It has ended by itself where that was the point.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn last_step(lines: &[(Instant, String)]) -> Option<Instant> {
    let mut steps = lines.iter().rev().filter(|(_, line)| line == "step");
    steps.next().map(|(at, _)| *at)
}

/// Has another wait behind the holder.
async fn next_in_line(scene: &Scene) -> tokio::task::JoinHandle<(Instant, quorate_recipes::Guard)> {
    let lock = Mutex::new(&scene.client().await, PATH).identity("next");
    let acquire = lock.acquire();
    let waiting = tokio::spawn(async move {
        let guard = acquire.await.unwrap();
        (Instant::now(), guard)
    });
    soon("the line", in_line(2, || lock.contenders())).await;
    waiting
}

#[test]
fn no_step_is_done_by_a_process_whose_lock_may_be_anothers() {
    against_both_alone(&Settings::default(), |scene| async move {
        let client = scene.client().await;
        client.create("/store", b"").await.unwrap();
        stopped_and_continued(&scene).await;
        killed(&scene).await;
        blocked(&scene).await;
        assert!(client.get("/store").await.unwrap().0.is_empty());
    });
}

async fn stopped_and_continued(scene: &Scene) {
    let mut holder = Holder::start(scene, &[(PAUSES.to_owned(), "1".to_owned())]);
    let waiting = next_in_line(scene).await;
    let (paused, _) = holder.line("paused");
    holder.signal(Signal::STOP);
    let (let_in, guard) = soon("the next", waiting).await.unwrap();
    assert!(guard.token().get() > holder.token);
    assert!(paused < let_in);
    // Closing its standard input ends the pause.
    drop(holder.child.stdin.take());
    holder.signal(Signal::CONT);
    let mut rest: Vec<(Instant, String)> = Vec::new();
    while rest
        .last()
        .is_none_or(|(_, line)| !line.starts_with("late"))
    {
        rest.push(holder.lines.recv_timeout(Duration::from_secs(20)).unwrap());
    }
    assert_eq!(last_step(&rest), None, "a step after the end of the lease");
    assert!(rest[0].1.contains("SessionOver"), "{rest:?}");
    assert_eq!(rest.last().unwrap().1, "late refused: true");
    assert!(guard.is_held());
    guard.release().await.unwrap();
}

async fn killed(scene: &Scene) {
    let mut holder = Holder::start(scene, &[]);
    let waiting = next_in_line(scene).await;
    holder.signal(Signal::KILL);
    holder.wait();
    let (_, guard) = soon("the next", waiting).await.unwrap();
    assert!(guard.token().get() > holder.token);
    guard.release().await.unwrap();
}

async fn blocked(scene: &Scene) {
    let blocks = [(BLOCKS.to_owned(), "1".to_owned())];
    let mut holder = Holder::start(scene, &blocks);
    let waiting = next_in_line(scene).await;
    let (let_in, guard) = soon("the next", waiting).await.unwrap();
    assert_eq!(holder.wait().signal(), Some(SIGABRT));
    let rest: Vec<_> = holder.lines.iter().collect();
    let last = last_step(&rest);
    assert!(last.is_some_and(|at| at < let_in), "two at once");
    guard.release().await.unwrap();
}

#[test]
fn a_wall_clock_that_jumps_makes_no_difference_to_a_holder() {
    let folder = tempfile::tempdir().unwrap();
    let library = shim::build(folder.path()).unwrap();
    let (library, folder) = (&library, &folder);
    against_both_alone(&Settings::default(), |scene| async move {
        let name = format!("clock-{:?}", scene.server.product());
        let clock = shim::WallClock::new(&folder.path().join(name)).unwrap();
        let lasts = (LASTS.to_owned(), "1".to_owned());
        let variables = [&clock.variables(library)[..], &[lasts]].concat();
        let holder = Holder::start(&scene, &variables);
        let other = Mutex::new(&scene.client().await, PATH);
        for ahead_ms in [3_600_000, -3_600_000] {
            clock.set_ahead_ms(ahead_ms).unwrap();
            let (since, _) = holder.line("jumped");
            // Each step is an event; they go on for longer than a session without a proof.
            while holder.line("step").0 < since + LONG_TIMEOUT {}
            let tried = other.acquire().try_now().await;
            assert_refused!(tried, WouldBlock { holder, .. } if holder == "holder");
        }
        assert!(other.revoke("enough").await.unwrap());
        assert_eq!(holder.line("ended").1, "ended Ok(())");
    });
}
