//! The candidate with the highest rank leads, and candidates without one still exclude all others.

use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{Election, Error, Leadership, StopReason};
use tokio::task::JoinHandle;

use crate::setup::{names, soon, start, until};

const PATH: &str = "/election";

fn candidate(client: &Client, identity: &str) -> Election {
    Election::new(client, PATH)
        .identity(identity)
        .prefer_after(Duration::ZERO)
}

/// Campaigns in the background, and returns once the candidate is queued.
async fn queued(client: &Client, election: Election) -> JoinHandle<Leadership> {
    let before = names(client, PATH).await.len();
    let campaign = tokio::spawn(async move { election.campaign("").await.unwrap() });
    until("the candidate", async || {
        names(client, PATH).await.len() > before
    })
    .await;
    campaign
}

#[tokio::test]
async fn a_leader_hands_over_to_the_higher_rank_past_equal_unranked_and_foreign_candidates() {
    let (_server, client) = start().await;
    let leadership = candidate(&client, "pod")
        .rank(1)
        .campaign("")
        .await
        .unwrap();
    let foreign = format!("{PATH}/_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-latch-");
    client
        .create(&foreign, "curator")
        .ephemeral()
        .sequential()
        .await
        .unwrap();
    let equal = queued(&client, candidate(&client, "pod").rank(1)).await;
    let unranked = queued(&client, candidate(&client, "old")).await;
    // The identity does not tell it from the leader, or from the candidate of equal rank.
    let best = queued(&client, candidate(&client, "pod").rank(2)).await;

    let reason = soon("the hand-over", leadership.stopping()).await;
    assert!(matches!(reason, StopReason::Transferred { .. }), "{reason}");
    assert!(!best.is_finished());
    let token = leadership.token();
    leadership.resign().await.unwrap();
    let best = soon("the best candidate", best).await.unwrap();
    assert!(best.token() > token && !equal.is_finished() && !unranked.is_finished());
}

#[tokio::test]
async fn a_preferred_candidate_takes_precedence_over_ranks() {
    let (_server, client) = start().await;
    let election = candidate(&client, "a").rank(2);
    let leadership = election.campaign("").await.unwrap();
    let _preferred = queued(&client, candidate(&client, "b").rank(1)).await;
    election.prefer(Some("b")).await.unwrap();
    let _best = queued(&client, candidate(&client, "c").rank(3)).await;
    let to = "b".to_owned();
    assert_eq!(
        soon("the hand-over", leadership.stopping()).await,
        StopReason::Transferred { to }
    );
}

#[tokio::test]
async fn a_candidate_that_failed_as_leader_does_not_take_leadership_back() {
    let (_server, client) = start().await;
    let failing = candidate(&client, "failing").rank(9);
    let leadership = failing.campaign("").await.unwrap();
    let other = queued(&client, candidate(&client, "other").rank(1)).await;
    leadership.term().lease().relinquish("the database is down");
    leadership.resign().await.unwrap();
    let leadership = soon("the other", other).await.unwrap();

    let _again = queued(&client, failing).await;
    let _better = queued(&client, candidate(&client, "better").rank(2)).await;
    let to = "better".to_owned();
    assert_eq!(
        soon("the hand-over", leadership.stopping()).await,
        StopReason::Transferred { to }
    );
}

#[tokio::test]
async fn no_request_is_written_to_a_leader_that_cannot_read_it() {
    let (_server, client) = start().await;
    client.ensure_path(PATH).await.unwrap();
    for name in [
        "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-latch-",
        "_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-lock-",
        "74105804f8e74bd6bca99cbc7a1aa720__lock__",
    ] {
        let leader = client.create(&format!("{PATH}/{name}"), "10.0.0.7:8080");
        let leader = leader.ephemeral().sequential().await.unwrap().path;
        let election = Election::new(&client, PATH);
        for refused in [
            election.request_step_down("").await,
            election.request_transfer("b").await,
        ] {
            assert!(
                matches!(refused, Err(Error::NotRevocable { .. })),
                "{name}: {refused:?}"
            );
        }
        assert_eq!(client.get(&leader).await.unwrap().1.version, 0);
        client.delete(&leader).await.unwrap();
    }
}
