//! Resuming a session never shortens its timeout.

use std::time::{Duration, Instant};

use quorate_tests::client::{
    Connection, EPHEMERAL, Session, connect_frame, create, exists, hello_again, sync,
};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::this_test::until;

use crate::ensemble::scene::ours;

/// Three servers, of which server 3 has `maxSessionTimeout=500`.
fn with_a_lower_limit_on_server_3() -> Option<Ensemble> {
    let mut ensemble = ours(3)?;
    ensemble.spawn(1).unwrap();
    ensemble.spawn(2).unwrap();
    ensemble.set("maxSessionTimeout", "500");
    ensemble.spawn(3).unwrap();
    ensemble.wait_until_all_serve().unwrap();
    let fresh = until(|| Connection::open(ensemble.address(3), 20_000));
    assert_eq!(fresh.session().timeout_ms, 500);
    Some(ensemble)
}

#[test]
fn a_resume_may_raise_the_timeout_but_never_lowers_it() {
    let Some(ensemble) = with_a_lower_limit_on_server_3() else {
        return;
    };
    let session = until(|| Connection::open(ensemble.address(1), 20_000)).session();
    for (server, requested_ms, granted_ms) in [
        (3, 20_000, 20_000),
        (2, 1000, 20_000),
        (2, 30_000, 30_000),
        (2, 20_000, 30_000),
    ] {
        let request = Session {
            timeout_ms: requested_ms,
            ..session
        };
        let resumed = until(|| Connection::resume(ensemble.address(server), &request, 0));
        let granted = resumed.expect("the session is alive").session().timeout_ms;
        assert_eq!(granted, granted_ms, "{requested_ms} ms at server {server}");
    }
}

#[test]
fn an_ephemeral_outlives_a_resume_whose_response_is_never_read() {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let Some(ensemble) = with_a_lower_limit_on_server_3() else {
        return;
    };
    let mut witness = until(|| Connection::open(ensemble.address(2), 60_000));
    let mut holder = until(|| Connection::open(ensemble.address(1), 5000));
    let last_request = Instant::now();
    assert_eq!(holder.ask(&create("/lock", b"", EPHEMERAL)).code(), 0);
    witness.ask(&sync("/"));
    assert_eq!(witness.ask(&exists("/lock", true)).code(), 0);

    let mut silent = Connection::dial(ensemble.address(3)).unwrap();
    let resume = connect_frame(&hello_again(&holder.session(), 0));
    silent.send_raw(&resume).unwrap();

    assert_eq!(witness.next_event().unwrap().path, "/lock");
    let lived = last_request.elapsed();
    assert!(lived >= TIMEOUT, "the lock was released after {lived:?}");
}
