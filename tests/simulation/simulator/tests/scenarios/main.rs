//! Short simulations with fixed seeds. `just sim` runs long ones.

mod books;
mod capacity;
mod distance;
mod extended_writes;
mod failover;
mod founding;
mod gray;
mod health;
mod latent;
mod leader_gone;
mod operators;
mod rejoin;
mod short;
mod silent_leader;
mod silent_server;
mod slow;
