//! Checks of the repository itself. They read files or run its scripts, and start no server.

mod cli_layers;
mod full_tier;
mod manual;
mod release;
mod tiers;
