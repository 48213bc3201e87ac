//! How soon servers notice that a member's support for extended writes has changed. The simulator cannot run an earlier
//! release, so the member restarts with `quorate.extendedWrites=false`, which the same poll detects.

use std::time::Duration;

use quorate_checker::history::{Outcome, Reply, Request};
use quorate_sim::calm;
use quorate_sim::ensemble::Ensemble;
use quorate_sim::gray::session_at;
use tokio::time::sleep;

/// Three poll intervals.
const NOTICE_MAX: Duration = Duration::from_millis(1_500);

/// Returns true if the server offers the write that raises versions and counters.
async fn offers_advances(ensemble: &Ensemble, id: u64) -> bool {
    let mut client = session_at(&ensemble.network, id).await;
    let read = Request::GetData {
        path: "/zookeeper/ensemble".into(),
        watch: false,
    };
    let outcome = client.call(read, Duration::from_secs(1)).await;
    let Some(Outcome::Done {
        reply: Reply::Data { data, .. },
        ..
    }) = outcome
    else {
        panic!("server {id} responded with {outcome:?}");
    };
    String::from_utf8_lossy(&data.0.unwrap_or_default()).contains(r#""advances":true"#)
}

#[test]
fn peers_promptly_notice_a_member_that_withdraws_or_restores_its_support() {
    calm::with_ensemble(
        1,
        (0, 1),
        calm::settings(3),
        async |mut ensemble, leader| {
            let member = leader % 3 + 1;
            // Consecutive changes, so that a slow poll cannot pass by a lucky phase.
            for is_enabled in [false, true, false, true] {
                ensemble.keys = vec![("quorate.extendedWrites", is_enabled.to_string())];
                ensemble.kill(member);
                ensemble.start(member);
                drop(session_at(&ensemble.network, member).await);
                sleep(NOTICE_MAX).await;
                for id in ensemble.ids().into_iter().filter(|id| *id != member) {
                    let is_offered = offers_advances(&ensemble, id).await;
                    assert_eq!(is_offered, is_enabled, "server {id}");
                }
            }
        },
    );
}
