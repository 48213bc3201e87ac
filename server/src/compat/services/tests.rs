//! `Services` shares the parts of its node, and keeps nothing alive after a shutdown.

use std::net::Ipv4Addr;

use tempfile::TempDir;

use super::*;
use crate::admin::four_letter::{Word, answer};
use crate::config::FullConfig;
use crate::peers::Links;
use crate::server::Server;
use crate::server::environment::Environment;

/// Starts a standalone server that admits one new session an hour.
async fn start(directory: &TempDir) -> Server {
    let file = directory.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort=2181\n4lw.commands.whitelist=*\nconnection_throttle_tokens=1\n\
         connection_throttle_fill_time=3600000\n",
        directory.path().join("data").display()
    );
    std::fs::write(&file, text).unwrap();
    let (mut full, _) = FullConfig::load(Some(&file), &[]).unwrap();
    full.config.client_address = (Ipv4Addr::LOCALHOST, 0).into();
    let started = Server::start_with(Environment::system(), full, Links::default());
    let server = started.await.unwrap();
    server.ready().await;
    server
}

#[tokio::test]
async fn the_view_shares_the_parts_of_the_node() {
    let directory = TempDir::new().unwrap();
    let server = start(&directory).await;
    let (node, services) = (&server.node, server.services());
    assert!(Arc::ptr_eq(node, &services.node()));

    services.drain.set(true);
    assert!(node.drain.is_draining());

    let now_ms = node.clock.monotonic_ms();
    assert!(services.session_throttle.admits(true, now_ms, || 0));
    assert!(!node.session_throttle.admits(true, now_ms, || 0));

    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_trace_mask_is_shared_and_a_rebuilt_view_uses_its_own_fields() {
    let directory = TempDir::new().unwrap();
    let server = start(&directory).await;
    let node = Arc::clone(&server.node);
    let view = Arc::clone(server.services());
    // A starting client port sets the mask, so the test waits until the port has stopped.
    server.shutdown().await.unwrap();
    view.trace_mask.store(7, Relaxed);
    assert_eq!(node.trace_mask.get(), 7);
    node.trace_mask.set(8);
    assert_eq!(view.trace_mask.load(Relaxed), 8);

    let mut rebuilt = Services {
        trace_mask: AtomicI64::new(9),
        drain: Drain::default(),
        ..Arc::into_inner(view).unwrap()
    };
    rebuilt.config.tick_ms = 77;
    rebuilt.drain.set(true);
    assert_eq!(rebuilt.node().config.tick_ms, 77);
    assert!(rebuilt.node().drain.is_draining() && !node.drain.is_draining());
    assert_eq!(answer(&rebuilt, Word::Gtmk, None).unwrap(), "9");
    answer(&rebuilt, Word::Stmk, Some(10)).unwrap();
    assert_eq!(rebuilt.trace_mask.load(Relaxed), 10);
}

#[tokio::test]
async fn a_shutdown_drops_the_node_and_releases_the_data_directory() {
    let directory = TempDir::new().unwrap();
    let server = start(&directory).await;
    let node = Arc::downgrade(&server.node);
    let view = Arc::downgrade(server.services());
    server.shutdown().await.unwrap();
    assert_eq!((node.strong_count(), view.strong_count()), (0, 0));
    start(&directory).await.shutdown().await.unwrap();
}
