//! How many connections there are, of each address and together.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;

use super::memory::{CONNECTIONS_ALWAYS_ADMITTED, in_memory};
use crate::config::Config;
use crate::system::excess::{Excess, Limit};

/// Of the file descriptors a process may have, these are left to the log, snapshots and the rest: a
/// quarter, within these bounds. Without a descriptor for its next segment the log takes no writes.
const DESCRIPTORS_KEPT_MIN: u64 = 48;
const DESCRIPTORS_KEPT_MAX: u64 = 1024;
/// And these more for the lanes to and from each peer.
const DESCRIPTORS_PER_PEER: u64 = 6;

const TOO_MANY: &str = "too many connections";
static PER_ADDRESS: Limit = Limit::new(TOO_MANY, "from this address", "maxClientCnxns");
static TOTAL: Limit = Limit::new(TOO_MANY, "in total", "maxCnxns");
static OPEN_FILES: Limit = Limit::new(TOO_MANY, "in total", "derived from ulimit -n");
static LOW_MEMORY: Limit = Limit::new(
    TOO_MANY,
    "in total",
    "until this server has free memory again",
);

/// Counts them.
#[derive(Debug)]
pub struct ConnectionSlots {
    per_address_max: u32,
    max: u64,
    /// The most that the open-file limit allows.
    possible: u64,
    is_out_of_memory: AtomicBool,
    addresses: Mutex<HashMap<IpAddr, u32>>,
}

/// How many the operating system has file descriptors for.
fn connections_possible(peers: u64) -> u64 {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.map_or(u64::MAX, |limit| {
        let kept = (limit / 4).clamp(DESCRIPTORS_KEPT_MIN, DESCRIPTORS_KEPT_MAX);
        limit
            .saturating_sub(kept + peers * DESCRIPTORS_PER_PEER)
            .max(1)
    })
}

impl ConnectionSlots {
    pub(crate) fn new(config: &Config) -> Self {
        let max = config
            .connections_max
            .map_or(u64::MAX, |max| max.get().into());
        Self {
            per_address_max: config
                .connections_per_address_max
                .map_or(u32::MAX, Into::into),
            max,
            possible: connections_possible(config.members.len().saturating_sub(1) as u64),
            is_out_of_memory: AtomicBool::new(false),
            addresses: Mutex::new(HashMap::new()),
        }
    }

    /// A client may need a connection to keep its session or lease, so connections are the last thing that is refused.
    pub(crate) fn set_out_of_memory(&self, is_out: bool) {
        self.is_out_of_memory.store(is_out, Relaxed);
    }

    /// Returns true if there are so few connections that low memory refuses none.
    pub(crate) fn are_few(&self) -> bool {
        let addresses = self.addresses.lock();
        let counts = addresses.values().take(CONNECTIONS_ALWAYS_ADMITTED + 1);
        counts.sum::<u32>() as usize <= CONNECTIONS_ALWAYS_ADMITTED
    }

    /// Returns the limit that one more connection would exceed, beside `taken` from its address and `all` in total.
    fn excess(&self, taken: u32, all: u64) -> Option<Excess> {
        let affordable = match self.is_out_of_memory.load(Relaxed) {
            true => CONNECTIONS_ALWAYS_ADMITTED as u64,
            false => u64::MAX,
        };
        let limits = [
            (
                &PER_ADDRESS,
                u64::from(taken),
                u64::from(self.per_address_max),
            ),
            (&TOTAL, all, self.max),
            (&OPEN_FILES, all, self.possible),
            (&LOW_MEMORY, all, affordable),
        ];
        let (limit, open, max) = limits.into_iter().find(|(_, open, max)| open >= max)?;
        Some(limit.exceeded(in_memory(open + 1), in_memory(max)))
    }

    /// `None`, and a line in the log, if there are as many as there may be.
    pub fn take(self: &Arc<Self>, peer: SocketAddr) -> Option<ConnectionSlot> {
        let address = peer.ip();
        let mut addresses = self.addresses.lock();
        let taken = addresses.get(&address).copied().unwrap_or(0);
        let all: u64 = addresses.values().map(|count| u64::from(*count)).sum();
        if let Some(excess) = self.excess(taken, all) {
            drop(addresses);
            excess.log(address);
            return None;
        }
        addresses.insert(address, taken + 1);
        Some(ConnectionSlot {
            slots: Arc::clone(self),
            address,
        })
    }
}

/// One connection of those its address, and all together, may have.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    address: IpAddr,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut addresses = self.slots.addresses.lock();
        if let Some(count) = addresses.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                addresses.remove(&self.address);
            }
        }
    }
}
