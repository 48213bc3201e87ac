//! Ensembles of the real binary: what must hold when servers are killed, frozen, stopped and cut off
//! from each other while clients work.
//!
//! Every test records what its clients were told, and has it judged (`quorate-checker`). It
//! makes a few faults, chosen by a seed it prints; `QUORATE_FAULTS=50` makes that many in each test.
//! `QUORATE_ENSEMBLE=zookeeper` has Apache ZooKeeper stand the same tests, as far as it promises the
//! same.

mod clocks;
mod console;
mod disks;
mod draining;
mod full_disks;
mod handing_over;
mod health;
mod joining;
mod kills;
mod latent;
pub(crate) mod load;
mod locks;
pub(crate) mod members;
mod old_peers;
pub(crate) mod operators;
mod partitions;
mod pauses;
mod placement;
mod quotas;
mod read_only;
mod rejoining;
mod rolling;
mod rounds;
pub(crate) mod scene;
mod session_timeouts;
mod seven;
mod snapshots;
mod tls;
mod words;
