//! Never two at once: commands compete for locks while one thing goes wrong.
//!
//! Of each pair, half of them `quorate lock` and half `quorate elect`, one holds and one waits; the holder's process,
//! its guard, its server or its network fails. The commands themselves are the witnesses: as long as anything of one
//! lives, it has the file lock that the other takes when it begins, and each writes its token into one record, step by
//! step.
//!
//! `QUORATE_TRIALS=200` is for so many pairs with each fault (`just lock-trials 200`), `QUORATE_TRIAL_SERVERS=apache`
//! for Apache ZooKeeper's servers.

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

/// Pairs that are tried at the same time: more would mostly wait for a processor.
const TOGETHER: usize = 10;

/// What the command does. What does the work is in a session of its own, and deaf, so that only being killed ends it.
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
    /// SIGSTOP, and SIGCONT when the other has it.
    HolderStopped,
    HolderKilled,
    GuardKilled,
    ServerStopped,
    ServerKilled,
    NetworkCut,
}

#[test]
fn a_holder_or_its_guard_or_its_network_fails() {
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

/// The holder loses its server, and the other has one that is well.
#[test]
fn the_server_of_a_holder_fails() {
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

/// Returns how long it took at most until the second had its lock.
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
    // They are in the line by the time that it matters, or come in later: either must hold.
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
    // Whatever the first would still do, it does now.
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

/// `quorate lock`, with its command.
struct Contender {
    child: Child,
    /// What the commands write down, the other's as well.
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

    /// Its only child, whichever of its threads has started it.
    fn guard(&self) -> u32 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        let children = threads
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        children.collect::<String>().trim().parse().unwrap()
    }

    /// Waits until so many commands have begun.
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

/// Nobody has found another at work, and no token comes after a greater one.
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
