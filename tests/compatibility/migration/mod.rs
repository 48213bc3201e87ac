//! Apache ZooKeeper's servers are replaced by Quorate's under running clients, and come back.
//!
//! Both products use the same `zoo.cfg` and the same directories. kazoo, Curator and ZooKeeper's own client
//! hold locks, a leader latch, ephemeral znodes and watches, and write all the time; each says what it was
//! told. `QUORATE_SWITCHES=20` replaces the servers that often, and `just switch-gap` measures how long clients are
//! without an answer.

mod clients;
mod gap;
mod rollback;
mod running;
mod servers;
mod starts;

use quorate_tests::prerequisites::{Need, require};

const JARS: &[&str] = &[
    "zookeeper",
    "zookeeper-jute",
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "guava",
    "slf4j-simple",
];

/// Fails unless ZooKeeper and all clients are installed.
fn require_zookeeper_and_clients() {
    require(&[Need::Jars(JARS), Need::JavaCompiler, Need::Kazoo("2.11.")]);
}
