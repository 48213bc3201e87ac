//! The commands of `quorate` that are clients of servers, as scripts and people use them: against Quorate and
//! against Apache ZooKeeper.

mod browse;
mod cluster;
mod contexts;
mod lock;
mod lock_terminal;
mod lock_trials;
mod login;
mod login_link;
mod run;
mod shell;
mod terminal;
mod znode;
