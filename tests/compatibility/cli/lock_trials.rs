//! Tests mutual exclusion: commands compete for locks while one fault is injected.
//!
//! Half of the pairs use `quorate lock` and half `quorate elect`. In each pair one contender holds and one
//! waits, and then the holder's process, guard, server or network fails. The commands detect overlap
//! themselves: while any process of one is alive, it holds a file lock that the other tries to take when it
//! starts. Both also append their token to a shared record at every step.
//!
//! `QUORATE_TRIALS=200` sets the number of pairs per fault (`.ci/suite lock-trials`).
//! `QUORATE_TRIAL_SERVERS=apache` uses Apache ZooKeeper servers.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_tests::ensemble::Ensemble;
use quorate_tests::process::{Signal, send_signal};
use quorate_tests::proxy::Proxy;
use quorate_tests::server::Product;
use quorate_tests::this_test::{number, say, until};

use crate::cli::run::command_at;

/// The number of pairs that run concurrently. More would mostly wait for a CPU.
const TOGETHER: usize = 10;

/// The script that runs under the lock. Its worker runs in its own session and ignores SIGTERM, so it must
/// be killed.
const WORK: &str = r#"
exec 9>>"$RECORD.held"
flock -n 9 || echo "two $TOKEN" >>"$RECORD"
echo "begin $TOKEN" >>"$RECORD"
setsid sh -c 'trap "" TERM; while :; do echo "step $TOKEN" >>"$RECORD"; sleep 0.02; done' &
# Half of the holders of a lock have only background work left when the fault happens.
[ "$EXITS" = true ] && exit
wait
sleep 60
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// SIGSTOP, then SIGCONT once the waiter has the lock.
    HolderStopped,
    HolderKilled,
    GuardKilled,
    ServerStopped,
    ServerKilled,
    NetworkCut,
}

#[test]
fn lock_stays_exclusive_when_the_holder_its_guard_or_its_network_fails() {
    try_faults(
        1,
        &[
            ("a holder that is stopped", Fault::HolderStopped),
            ("a holder that is killed", Fault::HolderKilled),
            ("a guard that is killed", Fault::GuardKilled),
            ("a network that is cut", Fault::NetworkCut),
        ],
    );
}

/// The holder loses its server, while the waiter is connected to a healthy one.
#[test]
fn lock_stays_exclusive_when_the_server_of_the_holder_fails() {
    try_faults(
        3,
        &[
            ("a server that is stopped", Fault::ServerStopped),
            ("a server that is killed", Fault::ServerKilled),
        ],
    );
}

fn try_faults(servers: u64, faults: &[(&str, Fault)]) {
    let trials = number("QUORATE_TRIALS").unwrap_or(3);
    let product = match std::env::var("QUORATE_TRIAL_SERVERS").as_deref() {
        Ok("apache") => Product::ApacheZookeeper,
        _ => Product::Quorate,
    };
    let mut ensemble = Ensemble::new(product, servers, None).unwrap();
    ensemble.start().unwrap();
    let numbers: Vec<usize> = (0..trials).collect();
    for (sentence, fault) in faults {
        let rounds = numbers.chunks(TOGETHER);
        let longest = rounds
            .map(|numbers| round(&mut ensemble, *fault, numbers))
            .max();
        say(&format!(
            "{sentence}: {trials} trials, never two at once; the next began after {longest:?} at most"
        ));
    }
}

/// Runs one batch of pairs, and returns the time from the fault until every waiter had its lock.
fn round(ensemble: &mut Ensemble, fault: Fault, numbers: &[usize]) -> Duration {
    let proxy = Proxy::start(ensemble.address(1)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let contenders = |server: SocketAddr| -> Vec<Contender> {
        let started = numbers.iter().map(|number| {
            let record = folder.path().join(number.to_string());
            let verb = if number % 2 == 0 { "lock" } else { "elect" };
            Contender::start(
                record,
                &format!("{verb} /{fault:?}-{number}"),
                server,
                number % 4 == 2,
            )
        });
        started.collect()
    };
    let holders = contenders(match fault {
        Fault::NetworkCut => proxy.address(),
        _ => ensemble.address(1),
    });
    let wait_for = |commands| holders.iter().for_each(|holder| holder.wait_for(commands));
    wait_for(1);
    let well = ensemble.ids().len() as u64;
    let others = contenders(ensemble.address(well));
    // The waiters may queue before or after the fault. Exclusion must hold either way.
    sleep(Duration::from_millis(300));
    let began = Instant::now();
    for holder in &holders {
        match fault {
            Fault::HolderStopped => holder.signal(Signal::STOP),
            Fault::HolderKilled => holder.signal(Signal::KILL),
            Fault::GuardKilled => send_signal(holder.guard(), Signal::KILL).unwrap(),
            _ => {}
        }
    }
    match fault {
        Fault::ServerStopped => ensemble.freeze(1).unwrap(),
        Fault::ServerKilled => ensemble.kill(1),
        Fault::NetworkCut => proxy.hold(),
        _ => {}
    }
    wait_for(2);
    let took = began.elapsed();
    match fault {
        Fault::HolderStopped => holders
            .iter()
            .for_each(|holder| holder.signal(Signal::CONT)),
        Fault::ServerStopped => ensemble.thaw(1).unwrap(),
        Fault::ServerKilled => ensemble.spawn(1).unwrap(),
        Fault::NetworkCut => proxy.release(),
        _ => {}
    }
    // Give the former holders time to take any further step.
    sleep(Duration::from_millis(300));
    drop(others);
    for holder in holders {
        let record = holder.record.clone();
        drop(holder);
        judge(&record, fault);
    }
    ensemble.wait_until_all_serve().unwrap();
    took
}

/// A `quorate lock` or `quorate elect` process with its command.
struct Contender {
    child: Child,
    /// The file that both commands of a pair append to.
    record: PathBuf,
}

impl Contender {
    fn start(record: PathBuf, verb: &str, server: SocketAddr, exits: bool) -> Self {
        let verb = format!("{verb} --session-timeout 3s --grace 1s -- sh -c");
        let work = format!("export TOKEN=$QUORATE_LOCK_TOKEN; {WORK}");
        let mut command = command_at(&server.to_string(), (&*verb, &*work));
        let child = command
            .env("RECORD", &record)
            .env("EXITS", exits.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(record.with_extension("log")).unwrap())
            .process_group(0)
            .spawn();
        let child = child.unwrap();
        Self { child, record }
    }

    fn signal(&self, with: Signal) {
        send_signal(self.child.id(), with).unwrap();
    }

    /// The PID of the guard: the process's only child, which any of its threads may have started.
    fn guard(&self) -> u32 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        let children = threads
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        children.collect::<String>().trim().parse().unwrap()
    }

    /// Waits until `commands` commands have started.
    fn wait_for(&self, commands: usize) {
        until(|| {
            let steps = fs::read_to_string(&self.record).unwrap_or_default();
            let begun = steps.lines().filter(|line| line.starts_with("begin"));
            match begun.count() >= commands {
                true => Ok(()),
                false => Err(fs::read_to_string(self.record.with_extension("log")).unwrap()),
            }
        });
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Asserts that the commands never overlapped and that tokens never decreased.
fn judge(record: &Path, fault: Fault) {
    let steps = fs::read_to_string(record).unwrap();
    let mut last = 0;
    for line in steps.lines() {
        let (what, token) = line.split_once(' ').unwrap();
        let token: u64 = token.parse().unwrap();
        let is_alone = what != "two" && token >= last;
        assert!(is_alone, "{fault:?}: two at once: {line} after {last}");
        last = token;
    }
}
