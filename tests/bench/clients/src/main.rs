//! Compares the client crate with `zookeeper-client`, `tokio-zookeeper` and kazoo on one server.
//!
//! `quorate-bench-clients 127.0.0.1:2181` drives the server with each library in turn and prints
//! Markdown tables: throughput and latency with 1, 30 and 1,000 requests in flight on one session,
//! the delay from a write to its watch notification, and the memory used per session.
//!
//! `quorate-bench-clients recipes 127.0.0.1:2181` compares locks and elections: see [`recipes`].
//!
//! Each library runs in its own process, which prints one line per measurement. The process has one
//! thread, so the results are per thread. The order of the libraries rotates between rounds, and
//! each result is the median over the rounds.

mod library;
mod measure;
mod recipes;

use std::collections::BTreeMap;
use std::process::Command;

use crate::library::{Failure, Library, OurClient, PATH, TokioZookeeper, ZookeeperClient};
use crate::measure::SPAN;

const ROUNDS: usize = 3;
const KAZOO: &str = "kazoo 2.11";
const LIBRARIES: [&str; 4] = [
    OurClient::NAME,
    ZookeeperClient::NAME,
    TokioZookeeper::NAME,
    KAZOO,
];

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["recipes", ref servers @ ..] => recipes::compare(servers),
        // Entry points of the child processes that the two comparisons start.
        ["contend", server] => recipes::contend(server),
        [server, library] => measure::drive(server, library),
        [server] => compare(server),
        _ => Err("usage: quorate-bench-clients HOST:PORT, or recipes HOST:PORT...".into()),
    }
}

fn compare(server: &str) -> Result<(), Failure> {
    // Keyed by measurement and library. Each round adds the numbers from one output line.
    let mut runs: BTreeMap<(String, &str), Vec<Vec<f64>>> = BTreeMap::new();
    for round in 0..ROUNDS {
        eprintln!("round {} of {ROUNDS}", round + 1);
        for turn in 0..LIBRARIES.len() {
            let library = LIBRARIES[(round + turn) % LIBRARIES.len()];
            let output = match library {
                KAZOO => Command::new(python())
                    .args(["-c", include_str!("kazoo.py"), server, PATH])
                    .arg(SPAN.as_secs_f64().to_string())
                    .output()?,
                _ => Command::new(std::env::current_exe()?)
                    .args([server, library])
                    .output()?,
            };
            if !output.status.success() {
                let error = String::from_utf8_lossy(&output.stderr);
                if library != KAZOO {
                    return Err(format!("{library}: {error}").into());
                }
                eprintln!("kazoo is left out: {error}");
            }
            for line in String::from_utf8(output.stdout)?.lines() {
                let (what, figures) = line.split_once('\t').ok_or("a line without figures")?;
                let figures: Result<_, _> = figures.split(' ').map(str::parse).collect();
                let runs = runs.entry((what.to_owned(), library)).or_default();
                runs.push(figures?);
            }
        }
    }
    println!("| one session | client | requests/s | p50 us | p99 us |\n|---|---|---:|---:|---:|");
    let mut memory = String::new();
    for ((what, library), runs) in &runs {
        let of = |index| median(runs.iter().map(|figures| figures[index]));
        if what == "memory" {
            memory += &format!("| {library} | {:.0} |\n", of(0));
        } else {
            let (rate, p50, p99) = (of(0), of(1), of(2));
            println!("| {what} | {library} | {rate:.0} | {p50:.0} | {p99:.0} |");
        }
    }
    println!("\n| memory of a session | bytes |\n|---|---:|\n{memory}");
    Ok(())
}

/// Returns the Python interpreter that runs the kazoo benchmark.
fn python() -> String {
    std::env::var("PYTHON").unwrap_or_else(|_| "python3".to_owned())
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
