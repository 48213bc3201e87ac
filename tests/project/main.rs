//! Checks of the repository itself. They read files or run its scripts, and start no server.

mod apt_guard;
mod cli_layers;
mod layers;
mod lock_layers;
mod manual;
mod release;
