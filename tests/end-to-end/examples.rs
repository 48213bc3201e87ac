//! The services in `examples`, which are a workspace of their own: here they are built with what is there anyway, and tried.
#![expect(dead_code, reason = "the tests do not call `main`")]

#[path = "../../examples/config/src/main.rs"]
mod config;
#[path = "../../examples/limiter/src/main.rs"]
mod limiter;
#[path = "../../examples/payout/src/main.rs"]
mod payout;
#[path = "../../examples/scheduler/src/main.rs"]
mod scheduler;
#[path = "../../examples/shards/src/main.rs"]
mod shards;
