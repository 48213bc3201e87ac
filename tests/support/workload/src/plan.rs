//! Generates a workload from a seed. Each seed enables a subset of the kinds of operation and
//! misbehaviour and draws their weights, because runs that all did some of everything would be
//! alike.

use std::fmt;
use std::time::Duration;

use crate::deeds::Deed;
use crate::dice::Dice;
use crate::places::USERS;
use crate::raw::{Manners, Servers};
use crate::strangers::Misdeed;

/// Keeps the linearizability search for one subtree fast.
const OPERATIONS_PER_SUBTREE_MAX: u64 = 300;

/// Client numbers, by role.
pub(crate) const SETTER_UP: u32 = 0;
const FIRST_CLIENT: u32 = 1;
const FIRST_PROBER: u32 = 50;
const FIRST_STRANGER: u32 = 100;

quorate_checker::listed! {
    /// A session-level action, as opposed to a request within the session.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Whim {
        /// Moves to another server.
        Move,
        /// Moves to another server and immediately back.
        ThereAndBack,
        /// Disconnects and reconnects, immediately or when the session is about to expire.
        Resume,
        Duplicate,
        Lie,
        BreakOffHandshake,
        Close,
        Abandon,
        /// Neither reads nor sends for about a session timeout, like a paused process, and then
        /// continues as if nothing had happened.
        Doze,
    }
}

/// The generated parameters of one client.
#[derive(Clone, Debug)]
pub struct Habits {
    pub client: u32,
    /// The first server to connect to.
    pub home: u64,
    pub manners: Manners,
    /// Maximum number of requests in flight.
    pub window: usize,
    /// Mean time between turns.
    pub think: Duration,
    /// How many turns in a thousand fill the window.
    pub bursts: u64,
    /// How many turns in a thousand perform a `Whim`.
    pub whims: u64,
    /// How many reads in a thousand set a watch.
    pub watches: u64,
    /// Whether the client also sets persistent watches. ZooKeeper before 3.9 keeps only one kind of
    /// watch per path and connection.
    pub follows: bool,
}

/// The plan for a run.
#[derive(Clone, Debug)]
pub struct Workload {
    pub seed: u64,
    pub servers: Servers,
    /// How long the caller should let the workload run.
    pub duration: Duration,
    pub subtrees: u64,
    /// Maximum number of client requests per subtree.
    pub operations_per_subtree: u64,
    /// Weights, in the order of [`Deed::ALL`].
    pub deeds: Vec<u64>,
    /// How many turns in a thousand use extensions that ZooKeeper lacks. Must be 0 unless the
    /// history is checked against a log.
    pub extensions: u64,
    /// Weights, in the order of [`Whim::ALL`].
    pub whims: Vec<u64>,
    pub clients: Vec<Habits>,
    /// Client numbers of the pairs that write on one server and read on another.
    pub probers: Vec<[u32; 2]>,
    pub probe_every: Duration,
    pub strangers: Vec<(u32, Misdeed)>,
    pub(crate) dice: Dice,
}

impl Workload {
    /// Generates a workload deterministically from `seed`.
    #[must_use]
    pub fn draw(seed: u64, servers: &Servers) -> Self {
        let mut dice = Dice::new(seed ^ 0x776f_726b_6c6f_6164);
        let duration = dice.millis(60_000, 180_000);
        // One run in four is busy. The others have long pauses, which leave sessions idle.
        let operations = match dice.below(4) {
            0 => dice.between(3_000, 6_000),
            _ => dice.between(300, 800),
        };
        let subtrees = operations.div_ceil(250);
        let subtrees = dice.between(subtrees, subtrees.max(5));
        let count = dice.between(3, 10);
        // Because of bursts, a turn averages more than one request.
        let think = duration * u32::try_from(count * 2).unwrap_or(2)
            / u32::try_from(operations).unwrap_or(1);
        let mut deeds: Vec<u64> = Deed::ALL.iter().map(|_| weight(&mut dice, 8)).collect();
        // Always enable these, or there would be nothing to read.
        for always in &mut deeds[..3] {
            *always += 1;
        }
        let whims = Whim::ALL.iter().map(|_| weight(&mut dice, 6)).collect();
        let whims_per_mille = [0, 20, 60, 120][dice.index(4)];
        let watches = [0, 200, 200, 500, 500, 900][dice.index(6)];
        let clients = (FIRST_CLIENT..)
            .take(usize::try_from(count).unwrap_or(1))
            .map(|client| Habits {
                client,
                home: dice.pick(servers).map_or(0, |(server, _)| *server),
                manners: manners(&mut dice),
                window: dice.index(20) + 1,
                think: think * u32::try_from(dice.between(5, 15)).unwrap_or(10) / 10,
                bursts: [0, 50, 200][dice.index(3)],
                whims: whims_per_mille,
                watches,
                follows: true,
            })
            .collect();
        let probers = (0..u32::try_from(dice.below(3)).unwrap_or(0))
            .map(|index| [FIRST_PROBER + 2 * index, FIRST_PROBER + 2 * index + 1])
            .collect();
        let strangers: Vec<Misdeed> = Misdeed::ALL
            .into_iter()
            .filter(|_| dice.permille(300))
            .collect();
        Self {
            seed,
            servers: Servers::clone(servers),
            duration,
            subtrees,
            operations_per_subtree: (operations * 13 / 10 / subtrees)
                .min(OPERATIONS_PER_SUBTREE_MAX),
            deeds,
            extensions: 0,
            whims,
            clients,
            probers,
            probe_every: dice.millis(2_000, 10_000),
            strangers: (FIRST_STRANGER..).zip(strangers).collect(),
            dice,
        }
    }

    /// Spreads the same amount of work over a different duration.
    #[must_use]
    pub fn lasting(mut self, duration: Duration) -> Self {
        let factor = duration.as_secs_f64() / self.duration.as_secs_f64().max(1.0);
        self.duration = duration;
        self.probe_every = self.probe_every.mul_f64(factor);
        for client in &mut self.clients {
            client.think = client.think.mul_f64(factor);
        }
        self
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} clients and {} probers for {:?}, {} subtrees; ",
            self.seed,
            self.clients.len(),
            self.probers.len(),
            self.duration,
            self.subtrees
        )?;
        let deeds = Deed::ALL.map(|deed| format!("{deed:?}"));
        let whims = Whim::ALL.map(|whim| format!("{whim:?}"));
        let all = deeds.iter().zip(&self.deeds);
        for (what, weight) in all.chain(whims.iter().zip(&self.whims)) {
            if *weight > 0 {
                write!(f, "{what} {weight}, ")?;
            }
        }
        write!(f, "strangers: {:?}", self.strangers)
    }
}

/// Draws a weight, which is 0 a quarter of the time.
fn weight(dice: &mut Dice, max: u64) -> u64 {
    match dice.below(4) {
        0 => 0,
        _ => dice.between(1, max),
    }
}

fn manners(dice: &mut Dice) -> Manners {
    let credentials = match dice.below(4) {
        0 => USERS[..1].to_vec(),
        1 => USERS[1..].to_vec(),
        2 => USERS.to_vec(),
        _ => Vec::new(),
    };
    Manners {
        handshake_max: Manners::default().handshake_max,
        session_timeout: dice.millis(2_000, 10_000),
        credentials: credentials.into_iter().map(str::to_owned).collect(),
        always_pings: dice.permille(500),
        watches_at_once: [1, 2, 5, 64][dice.index(4)],
        is_old: dice.permille(300),
        disturbed: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers() -> Servers {
        let address = |port: u16| std::net::SocketAddr::from(([127, 0, 0, 1], port));
        [(1, address(1)), (2, address(2)), (3, address(3))].into()
    }

    #[test]
    fn the_seed_determines_the_workload() {
        let draw = |seed| format!("{:?}", Workload::draw(seed, &servers()));
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    #[test]
    fn workloads_fit_the_search_limit_and_include_writes() {
        for seed in 0..500 {
            let drawn = Workload::draw(seed, &servers());
            assert!((3..=10).contains(&drawn.clients.len()), "{drawn}");
            assert!((1..=24).contains(&drawn.subtrees), "{drawn}");
            assert!(
                drawn.operations_per_subtree <= OPERATIONS_PER_SUBTREE_MAX,
                "{drawn}"
            );
            assert!(drawn.deeds[0] > 0 && drawn.deeds[2] > 0, "{drawn}");
            assert!(
                drawn.clients.iter().all(|client| client.home > 0),
                "{drawn}"
            );
        }
    }

    #[test]
    fn every_kind_of_deed_whim_and_misdeed_is_off_in_some_runs_and_on_in_others() {
        let drawn: Vec<Workload> = (0..100)
            .map(|seed| Workload::draw(seed, &servers()))
            .collect();
        for index in 3..Deed::ALL.len() {
            let on = drawn.iter().filter(|run| run.deeds[index] > 0).count();
            assert!((1..100).contains(&on), "{:?}", Deed::ALL[index]);
        }
        for index in 0..Whim::ALL.len() {
            let on = drawn.iter().filter(|run| run.whims[index] > 0).count();
            assert!((1..100).contains(&on), "{:?}", Whim::ALL[index]);
        }
        for misdeed in Misdeed::ALL {
            let has = |run: &&Workload| run.strangers.iter().any(|(_, it)| *it == misdeed);
            let on = drawn.iter().filter(has).count();
            assert!((1..100).contains(&on), "{misdeed:?}");
        }
    }
}
