//! Whole ensembles in deterministic simulation: the production server, with simulated time, randomness,
//! network and disks, on one thread, from one seed.
//!
//! [`run::run`] is one run. A seed decides everything: the same one gives the same trace, byte for byte.

pub mod calm;
pub mod clock;
pub mod disk;
pub mod distance;
pub mod ensemble;
pub mod etcd;
pub mod gray;
pub mod link;
pub mod nemesis;
pub mod network;
pub mod operators;
pub mod plan;
pub mod program;
pub mod recipes;
pub mod run;
pub mod sweep;
pub mod trace;
pub mod verdict;
pub mod witness;
