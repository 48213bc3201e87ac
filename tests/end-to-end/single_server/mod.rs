//! The real binary as a child process: what must hold when it is killed, when its disk fails, when
//! its clients are hostile and when the clock jumps.
//!
//! Every test has its own server on its own loopback address.

mod admin_hosts;
mod clock;
mod containers;
mod disk;
mod durability;
mod extensions;
mod harness;
mod hostile;
mod overload;
mod pipelining;
mod sessions;
mod start;
mod stop;
