//! How long clients are without an answer: while ZooKeeper is restarted, and while it is replaced.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_tests::client::{Connection, set_data};
use quorate_tests::process::Signal;
use quorate_tests::server::Product::{self, ApacheZookeeper, Quorate};
use quorate_tests::this_test::{number, say};

use crate::migration::require_zookeeper_and_clients;
use crate::migration::running::Stage;
use crate::migration::servers::{SESSION_MS, end_all, start_all};

/// What is measured, in turns.
const TURNS: [(&str, Product, Product); 3] = [
    ("ZooKeeper is restarted", ApacheZookeeper, ApacheZookeeper),
    ("Quorate takes over", ApacheZookeeper, Quorate),
    ("ZooKeeper comes back", Quorate, ApacheZookeeper),
];
/// Between two attempts to connect of the client that is never patient.
const RETRY: Duration = Duration::from_millis(5);
/// One attempt; a server that has just begun may take a connection and not answer.
const ATTEMPT: Duration = Duration::from_millis(500);

#[test]
#[ignore = "it measures: just switch-gap"]
fn gap() {
    require_zookeeper_and_clients();
    let rounds = number("QUORATE_ROUNDS").unwrap_or(1);
    let mut stage = Stage::new();
    let mut gaps = TURNS.map(|_| [const { Vec::new() }; 3]);
    for round in 1..=rounds {
        for ((name, before, product), gaps) in TURNS.iter().zip(&mut gaps) {
            let measured = measure(&mut stage, (*before, *product));
            say(&format!("round {round}: {name}: {measured:?}"));
            for (all, new) in gaps.iter_mut().zip(measured) {
                all.push(new);
            }
        }
    }
    let mut table = format!(
        "seconds without an answer, median (longest) of {rounds}\n\n\
         | | a client that tries again at once | Java | kazoo |\n|---|---:|---:|---:|\n"
    );
    for ((name, ..), gaps) in TURNS.iter().zip(&mut gaps) {
        let cells = gaps.each_mut().map(|gaps| {
            gaps.sort_unstable();
            let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
            let [median, longest] = [median, longest].map(|gap| gap.as_secs_f64());
            format!("{median:.2} ({longest:.2})")
        });
        let _ = writeln!(table, "| {name} | {} |", cells.join(" | "));
    }
    say(&table);
}

fn measure(stage: &mut Stage, (before, product): (Product, Product)) -> [Duration; 3] {
    let done = Arc::new(AtomicBool::new(false));
    let addresses = stage.ensemble.addresses().into_iter().map(|(_, it)| it);
    let addresses: Vec<SocketAddr> = addresses.collect();
    let impatient = {
        let done = Arc::clone(&done);
        thread::spawn(move || write_until(&addresses, &done))
    };
    stage.java.begin_writes();
    stage.kazoo.begin_writes();
    end_all(&mut stage.ensemble, Signal::TERM);
    start_all(&mut stage.ensemble, before, product);
    // Once they are connected.
    stage.java.state();
    stage.kazoo.state();
    let gaps = [stage.java.end_writes(), stage.kazoo.end_writes()];
    done.store(true, Ordering::Relaxed);
    [impatient.join().unwrap(), gaps[0], gaps[1]]
}

/// Writes with one session, at whichever server answers, and returns the longest time without an answer.
fn write_until(addresses: &[SocketAddr], done: &AtomicBool) -> Duration {
    let mut client = Connection::open(addresses[0], SESSION_MS).unwrap();
    let (session, mut last_zxid) = (client.session(), 0);
    let mut answered = Instant::now();
    let mut longest = Duration::ZERO;
    let mut next = addresses.iter().cycle();
    while !done.load(Ordering::Relaxed) {
        while let Ok(reply) = client.call(&set_data("/cached/znode", b"1", -1)) {
            assert_eq!(reply.code(), 0);
            last_zxid = client.last_zxid;
            longest = longest.max(answered.elapsed());
            answered = Instant::now();
            if done.load(Ordering::Relaxed) {
                return longest;
            }
        }
        loop {
            thread::sleep(RETRY);
            let address = *next.next().unwrap();
            let dialed = Connection::dial_within(address, ATTEMPT);
            if let Ok(resumed) = dialed.and_then(|it| it.resumed(&session, last_zxid)) {
                client = resumed.expect("the session lives");
                break;
            }
        }
    }
    longest
}
