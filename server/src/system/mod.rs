//! What a server has from the machine: the time, chance, sockets, tasks; and small things that all need.
//!
//! Nothing else reads a clock, draws a number, opens a socket or starts a thread, so that a simulation can give a
//! server others.

pub mod build;
pub mod cgroup;
pub mod clock;
pub mod excess;
pub mod log_limit;
pub mod memory;
pub mod network;
pub mod ownership;
pub(crate) mod pause;
pub(crate) mod platform;
pub mod random;
pub mod rotating_file;
pub(crate) mod summary;
pub mod tasks;
pub mod text;
pub mod threads;
pub(crate) mod ticks;
pub(crate) mod times;
