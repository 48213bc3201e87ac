//! Leadership that is sent to one of ours, past another library's candidate that has waited for longer.

use quorate_recipes::election::Compat;
use quorate_recipes::{Election, StopReason};

use super::referee::Referee;
use super::{Stage, on_stage};
use crate::recipes::{in_line, soon};

#[test]
fn a_plain_candidate_waits_for_the_one_that_leadership_was_sent_to() {
    on_stage(|mut stage| async move {
        let default = Compat::default();
        let cases = [
            ("curator-latch", Compat::Latch, Compat::Latch),
            ("curator-latch", default, default),
            ("curator-selector", default, default),
            ("kazoo-election", default, default),
            ("kazoo-election", Compat::Kazoo, default),
            ("go-lock", default, default),
        ];
        for (number, case) in cases.into_iter().enumerate() {
            hand_over(&mut stage, &format!("/handed-over{number}"), case).await;
        }
    });
}

async fn hand_over(
    stage: &mut Stage,
    path: &str,
    (recipe, leaders, successors): (&str, Compat, Compat),
) {
    let candidate = async |name: &str, compat| {
        let client = stage.scene.client().await;
        let referee = Referee::new(&stage.referees(path), "alone", name);
        let election = Election::new(&client, path).compat(compat);
        (election.identity(name), referee)
    };
    let (first, its_referee) = candidate("first", leaders).await;
    let (second, seconds_referee) = candidate("second", successors).await;

    let leadership = soon("the first", first.campaign("")).await.unwrap();
    assert!(its_referee.enter().unwrap().is_empty());
    let mut plain = stage.open(recipe, path);
    plain.command("acquire");
    plain.ready();
    assert_eq!(stage.outcome(&mut plain, path).await, "waits");
    let (waiting, observer) = (second.clone(), first.clone());
    let waiting = tokio::spawn(async move { waiting.campaign("").await });
    soon("the line", in_line(3, || observer.candidates())).await;

    let asked = soon("the asking", leadership.transfer_to("second")).await;
    asked.unwrap();
    let why = soon("the end", leadership.stopping()).await;
    let to = "second".to_owned();
    assert_eq!(why, StopReason::Transferred { to });
    its_referee.leave();
    soon("the first's end", leadership.resign()).await.unwrap();
    let leadership = soon("the second", waiting).await.unwrap().unwrap();
    assert!(seconds_referee.enter().unwrap().is_empty());
    let outcome = stage.outcome(&mut plain, path).await;
    assert_eq!(outcome, "waits", "{recipe}, for the second");

    seconds_referee.leave();
    soon("the second's end", leadership.resign()).await.unwrap();
    plain.expect("entered");
    let leader = first.leader().await.unwrap().unwrap();
    assert_eq!(leader.token, None);
    assert!(
        recipe == "go-lock" || leader.identity == plain.name,
        "{leader:?}"
    );
    plain.must("release", "left");
}
