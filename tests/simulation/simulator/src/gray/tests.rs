//! Which runs count as only late, with real servers and a bound that they cannot meet.

use quorate_checker::history::Request;

use super::*;
use crate::verdict::Grade;

const TOO_SHORT: Duration = Duration::from_millis(1);

/// Grades a run in which `act` takes the place of the faults. It receives the leader.
fn grade(
    keys: &[(&'static str, &str)],
    act: impl AsyncFnOnce(&mut Run, u64) -> Result<(), String>,
) -> Grade {
    let none = Delay {
        ms: 0,
        server: None,
    };
    let plan = Plan {
        seed: 1,
        servers: 1,
        sync: none,
        round_trip: none,
        faults: Vec::new(),
    };
    let verdict = run_with(plan, async |run| {
        run.ensemble.keys = keys
            .iter()
            .map(|(key, value)| (*key, (*value).to_owned()))
            .collect();
        let leader = run.start().await.expect("the server starts");
        act(run, leader).await
    });
    println!("{:?}", verdict.violations);
    verdict.grade()
}

async fn write_late(run: &Run, server: u64) -> Result<(), String> {
    run.bounds
        .within(TOO_SHORT, "a write", run.writes.write_at(server, 100))
        .await
}

#[test]
fn a_run_that_meets_its_bounds_passes() {
    assert_eq!(grade(&[], async |_, _| Ok(())), Grade::Passed);
}

#[test]
fn a_late_write_is_open_although_abandoned_sessions_expire() {
    let grade = grade(&[], async |run, leader| {
        sleep(2 * bounds::OUTAGE).await;
        write_late(run, leader).await
    });
    assert_eq!(grade, Grade::Open);
}

#[test]
fn a_write_that_is_lost_after_many_missed_bounds_blocks() {
    let grade = grade(&[], async |run, leader| {
        for _ in 0..60 {
            write_late(run, leader).await.expect("only late");
        }
        let mut raw = run.session(leader).await.expect("a session");
        let delete = Request::Delete {
            path: "/w0".into(),
            version: -1,
        };
        raw.call(delete, bounds::OUTAGE).await;
        Ok(())
    });
    assert_eq!(grade, Grade::Blocking);
}

#[test]
fn a_wait_that_ends_only_because_the_client_gives_up_blocks() {
    let grade = grade(&[], async |run, leader| {
        let mut raw = run.session(leader).await.expect("a session");
        run.ensemble.freeze(leader);
        let moved = run.writes.burst(&mut raw, 1, 100);
        run.bounds
            .within(TOO_SHORT, "moving a client", moved)
            .await?;
        run.ensemble.thaw(leader);
        Ok(())
    });
    assert_eq!(grade, Grade::Blocking);
}

#[test]
fn a_late_write_blocks_if_a_session_in_use_has_expired() {
    let grade = grade(&[], async |run, leader| {
        let _silent = run.session(leader).await.expect("a session");
        sleep(2 * bounds::OUTAGE).await;
        write_late(run, leader).await
    });
    assert_eq!(grade, Grade::Blocking);
}

#[test]
fn a_late_write_blocks_if_a_session_expires_before_its_timeout() {
    let grade = grade(&[("maxSessionTimeout", "4000")], async |run, leader| {
        write_late(run, leader).await.expect("only late");
        sleep(Duration::from_secs(10)).await;
        Ok(())
    });
    assert_eq!(grade, Grade::Blocking);
}

#[test]
fn a_late_write_blocks_if_a_server_has_failed_and_was_restarted() {
    let grade = grade(&[], async |run, leader| {
        run.ensemble.kill(leader);
        let network = run.ensemble.network.of(node(leader));
        let occupied = network.listen(Ensemble::client_address(leader), 1);
        run.ensemble.start(leader);
        let exited = async {
            while run.ensemble.bury().is_empty() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(10 * bounds::OUTAGE, exited)
            .await
            .expect("the port is taken");
        drop(occupied);
        run.ensemble.start(leader);
        write_late(run, leader).await.expect("only late");
        Ok(())
    });
    assert_eq!(grade, Grade::Blocking);
}
