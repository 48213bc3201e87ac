//! `quorate-sim distance`: how long writes wait where servers are far from each other.

use std::process::ExitCode;

use quorate_sim::distance::measure;

pub(crate) fn run() -> ExitCode {
    println!(
        "| servers | round trip ms | at the leader ms: p50, p90 | at a follower ms: p50, p90 |"
    );
    println!("|---:|---:|---:|---:|");
    for servers in [3, 5, 7] {
        for round_trip in [2, 10, 30, 100] {
            let waits = measure(servers, round_trip);
            let [leader, follower] = waits
                .map(|waits| format!("{}, {}", waits.median.as_millis(), waits.p90.as_millis()));
            println!("| {servers} | {round_trip} | {leader} | {follower} |");
        }
    }
    ExitCode::SUCCESS
}
