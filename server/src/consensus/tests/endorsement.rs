//! What a follower states when it requests a read index in one round trip.

use tokio::sync::oneshot;

use super::*;
use crate::storage::log::SavedVote;

/// Returns a follower that endorses its leader.
async fn an_endorsing_follower(servers: &[Server]) -> &Consensus {
    agree(servers, 1).await;
    let follower = servers[(leader_of(servers) + 1) % servers.len()].consensus();
    until(follower, |it| it.reads.endorsement()).await;
    follower
}

#[tokio::test]
async fn endorsement_has_the_stored_term_before_the_library_shows_it() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let follower = an_endorsing_follower(&servers).await;
    let stored = follower.log.state().vote.unwrap();
    let term = stored.term + 100;
    let (done, durable) = oneshot::channel();
    let completion = Box::new(move |result| drop(done.send(result)));
    let vote = SavedVote { term, ..stored };
    follower.log.save_vote(vote, completion).unwrap();
    durable.await.unwrap().unwrap();
    assert!(follower.raft.view().term() < term);
    assert_eq!(
        until(follower, |it| it.reads.endorsement()).await.term,
        term
    );
}

/// On one thread, so that the server cannot resolve a doubt before the assertion.
#[tokio::test]
async fn joining_or_rolled_back_follower_does_not_endorse() {
    let ensemble = Ensemble::of_three();
    let servers = ensemble.start_all().await;
    let follower = an_endorsing_follower(&servers).await;
    for (is_joining, lost_up_to) in [(true, 0), (false, 9), (false, 0)] {
        let roster = &follower.membership.roster;
        roster.set_doubts(is_joining, lost_up_to);
        let is_intact = !is_joining && lost_up_to == 0;
        assert_eq!(follower.reads.endorsement().is_some(), is_intact);
    }
    stop_all(servers).await;
}
