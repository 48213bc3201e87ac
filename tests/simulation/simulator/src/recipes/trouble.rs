//! The trouble that services have by themselves: one is cut off from all servers, or its process stands
//! still, for longer than its session lives or shorter. No other fault takes a lock from one that lives.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_client::environment::Process;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio_util::sync::CancellationToken;

use super::ledger::Ledger;
use crate::network::{Node, SimNetwork, ways_between};

/// Between two of them.
const PAUSE_MS: RangeInclusive<u64> = 500..=8_000;
const SPAN_MIN_MS: u64 = 200;

pub(super) struct Trouble {
    pub(super) network: SimNetwork,
    pub(super) servers: Vec<Node>,
    /// By their numbers, with their places on the network.
    pub(super) services: Vec<(Node, Process)>,
    pub(super) span_max_ms: u64,
    pub(super) random: SmallRng,
    pub(super) ledger: Ledger,
    pub(super) stop: CancellationToken,
}

impl Trouble {
    /// Until it is told to stop. Then all is well.
    pub(super) async fn run(mut self) {
        while !self.stop.is_cancelled() {
            pause(&mut self.random, &self.stop, PAUSE_MS).await;
            let number = self.random.random_range(0..self.services.len());
            let (node, process) = self.services[number].clone();
            let ways = ways_between(node, self.servers.iter().copied());
            let is_cut_off = self.random.random_bool(0.5);
            if is_cut_off {
                self.ledger.mark("service cut off");
                self.network.block(&ways);
            } else {
                process.freeze();
                self.ledger.froze(number);
            }
            pause(&mut self.random, &self.stop, SPAN_MIN_MS..=self.span_max_ms).await;
            match is_cut_off {
                true => self.network.unblock(|way| ways.contains(way)),
                false => process.thaw(),
            }
        }
    }
}

/// Waits so many milliseconds, but not when all is to end.
pub(super) async fn pause(
    random: &mut SmallRng,
    stop: &CancellationToken,
    ms: RangeInclusive<u64>,
) {
    let span = Duration::from_millis(random.random_range(ms));
    tokio::time::timeout(span, stop.cancelled()).await.ok();
}
