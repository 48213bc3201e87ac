//! Locks and elections: our recipes, Curator's and kazoo's, side by side on the same servers.
//!
//! Each library runs in a process of its own and is commanded line by line; `tests/compatibility/recipes` has the
//! programs, and the list of the commands.
//!
//! - **Hand-overs.** So many contenders, each with a session of its own, enter and leave at once, again
//!   and again. The rate is how often the lock, or the leadership, changes hands; the latency is from
//!   the moment when the one inside begins to leave until the next is inside. Requests are counted by
//!   the server, with those of connecting and of closing.
//! - **Deaths.** A leader's process is killed while a candidate in another one waits; the figure is how
//!   long after that the candidate leads.

mod ours;
mod program;

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

pub(crate) use self::ours::contend;
use self::program::Program;
use crate::library::Failure;
use crate::median;

/// Of the leaders that are killed. Two ticks by default, and so the shortest that servers grant.
const SESSION: Duration = Duration::from_secs(4);
/// How long both have been there before one is killed. Longer than a client is silent.
const SETTLED: Duration = Duration::from_secs(2);

const LOCKS: [&str; 3] = ["quorate-lock", "curator-mutex", "kazoo-lock"];
const ELECTIONS: [&str; 4] = [
    "quorate-election",
    "curator-latch",
    "curator-selector",
    "kazoo-election",
];

/// Contenders, and among how many sessions they are spread.
const CROWDS: [(u32, u32); 4] = [(1, 1), (10, 10), (100, 100), (100, 1)];
const CANDIDATES: [(u32, u32); 2] = [(2, 2), (10, 10)];

/// By what, contenders, sessions, server and recipe: per second, p50 and p99 in microseconds, and
/// requests for each time that one entered; a run each.
type Runs<'a> = BTreeMap<(&'a str, u32, u32, &'a str, &'a str), Vec<[f64; 4]>>;

/// `servers` are `NAME=HOST:PORT`, or just `HOST:PORT`; `--short` before them is for a first look.
pub(crate) fn compare(arguments: &[&str]) -> Result<(), Failure> {
    // How often, and the milliseconds of each figure, each round: a JVM has compiled what is hot after
    // the first.
    let (rounds, times, servers) = match arguments {
        ["--short", servers @ ..] => (1, "500 1000", servers),
        servers => (3, "2000 5000", servers),
    };
    if servers.is_empty() {
        return Err("usage: quorate-bench-clients recipes [--short] [NAME=]HOST:PORT...".into());
    }
    let mut runs = Runs::new();
    let mut deaths: BTreeMap<(&str, &str), Vec<f64>> = BTreeMap::new();
    for round in 0..rounds {
        eprintln!("round {} of {rounds}", round + 1);
        for server in servers {
            let (name, address) = server.split_once('=').unwrap_or((server, server));
            for (what, recipes, crowds) in [
                ("lock", &LOCKS[..], &CROWDS[..]),
                ("election", &ELECTIONS[..], &CANDIDATES[..]),
            ] {
                for turn in 0..recipes.len() {
                    let recipe = recipes[(round + turn) % recipes.len()];
                    let mut program = Program::start(recipe, address)?;
                    for (contenders, sessions) in crowds {
                        let crowd = format!("{contenders} {sessions}");
                        let figures = hand_overs(&mut program, address, recipe, &crowd, times)?;
                        let row = (what, *contenders, *sessions, name, recipe);
                        eprintln!("{row:?}: {figures:?}");
                        runs.entry(row).or_default().push(figures);
                    }
                }
            }
            for recipe in ELECTIONS {
                let took = death(recipe, address)?.as_secs_f64();
                deaths.entry((name, recipe)).or_default().push(took);
            }
        }
    }
    println!(
        "| hand-overs | contenders | sessions | server | recipe | per second | p50 ms | p99 ms | requests each |\n\
         |---|---:|---:|---|---|---:|---:|---:|---:|"
    );
    for ((what, contenders, sessions, server, recipe), runs) in runs {
        let of = |index: usize| median(runs.iter().map(|run| run[index]));
        let (rate, p50, p99, requests) = (of(0), of(1) / 1e3, of(2) / 1e3, of(3));
        println!(
            "| {what} | {contenders} | {sessions} | {server} | {recipe} | {rate:.0} | {p50:.2} | {p99:.2} | {requests:.1} |"
        );
    }
    let session = SESSION.as_secs();
    println!(
        "\n| from a leader's death to the next one's first act, session of {session} s | recipe | median s | longest s |\n\
         |---|---|---:|---:|"
    );
    for ((server, recipe), seconds) in deaths {
        let longest = seconds.iter().copied().fold(0.0, f64::max);
        let median = median(seconds.into_iter());
        println!("| {server} | {recipe} | {median:.2} | {longest:.2} |");
    }
    Ok(())
}

fn hand_overs(
    program: &mut Program,
    address: &str,
    recipe: &str,
    crowd: &str,
    times: &str,
) -> Result<[f64; 4], Failure> {
    let path = format!("/bench-recipes/{recipe}-{}", crowd.replace(' ', "-"));
    let before = received(address)?;
    let answer = program.ask(&format!("all measure {recipe} {path} {crowd} {times}"))?;
    let figures: Result<Vec<f64>, _> = answer.split(' ').skip(1).map(str::parse).collect();
    let requests = received(address)? - before;
    match figures.as_deref() {
        Ok([per_second, p50, p99, entered]) => Ok([*per_second, *p50, *p99, requests / entered]),
        _ => Err(format!("{recipe} answers {answer:?}").into()),
    }
}

/// How many requests the server has had so far, by its own count.
fn received(address: &str) -> Result<f64, Failure> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"srvr")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let mut lines = answer.lines();
    let received = lines.find_map(|line| line.strip_prefix("Received: "));
    Ok(received.ok_or("the server does not answer srvr")?.parse()?)
}

/// How long a candidate waits after the leader's process was killed.
fn death(recipe: &str, address: &str) -> Result<Duration, Failure> {
    let mut leader = Program::start(recipe, address)?;
    let mut candidate = Program::start(recipe, address)?;
    for program in [&mut leader, &mut candidate] {
        // Their referees are not asked here: each has a folder to itself.
        let folder = program.folder.display();
        let session_ms = SESSION.as_millis();
        let open =
            format!("one open {recipe} /bench-recipes/death-{recipe} {folder} alone {session_ms}");
        expect(&program.ask(&open)?, "opened")?;
    }
    expect(&leader.ask("one acquire")?, "entered")?;
    candidate.tell("one acquire")?;
    std::thread::sleep(SETTLED);
    let killed = Instant::now();
    leader.kill();
    expect(&candidate.answer()?, "entered")?;
    let took = killed.elapsed();
    eprintln!("{recipe}: {took:?} after the leader's death");
    expect(&candidate.ask("one release")?, "left")?;
    Ok(took)
}

fn expect(answer: &str, expected: &str) -> Result<(), Failure> {
    match answer == expected {
        true => Ok(()),
        false => Err(format!("{answer:?} instead of {expected:?}").into()),
    }
}
