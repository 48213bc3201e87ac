//! Checks of the repository itself. They read files and start no server.

mod manual;
mod release;
mod tiers;
