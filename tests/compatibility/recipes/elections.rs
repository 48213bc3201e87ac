//! Elections: one leads, the others follow, and leadership goes where it is sent.

use std::time::Duration;

use quorate_client::Reason;
use quorate_recipes::election::{Compat, HealthState, LeaderEvent, LeaderEvents, RunError};
use quorate_recipes::{Election, Error, StopReason};
use quorate_tests::client_scene::{Scene, against_both};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::recipes::{in_line, soon};

async fn candidate(scene: &Scene, identity: &str) -> Election {
    Election::new(&scene.client().await, "/election/billing").identity(identity)
}

async fn event(events: &mut LeaderEvents) -> String {
    match soon("an event", events.next()).await.unwrap().unwrap() {
        LeaderEvent::Elected(leader) => {
            assert!(leader.token.is_some() && leader.since.is_some());
            format!("{} leads with {:?}", leader.identity, leader.value)
        }
        LeaderEvent::Proclaimed(leader) => {
            format!("{} proclaims {:?}", leader.identity, leader.value)
        }
        LeaderEvent::Vacant => "nobody".to_owned(),
        other => format!("{other:?}"),
    }
}

#[test]
fn what_a_leader_proclaims_is_seen_and_its_end_too() {
    against_both(|scene| async move {
        let watcher = candidate(&scene, "watcher").await;
        let mut events = watcher.observe();
        assert_eq!(event(&mut events).await, "nobody");
        assert_eq!(watcher.leader().await.unwrap(), None);

        let first = candidate(&scene, "a").await;
        let leadership = soon("the first", first.campaign("one")).await.unwrap();
        assert_eq!(event(&mut events).await, r#"a leads with Some("one")"#);
        let health = first.health().state();
        assert!(matches!(health, HealthState::Leading { .. }), "{health:?}");
        leadership.proclaim("two").await.unwrap();
        assert_eq!(event(&mut events).await, r#"a proclaims Some("two")"#);
        let seen = watcher.leader().await.unwrap().unwrap();
        // A proclamation is no new term.
        assert_eq!(seen.token, Some(leadership.token()));
        assert_eq!(seen.transitions, 0);

        let second = candidate(&scene, "b").await;
        assert_refused!(second.try_campaign("b").await, WouldBlock);
        let waiting = tokio::spawn(async move { second.campaign("three").await });
        in_line(2, || watcher.candidates()).await;
        let (term, token) = (leadership.term().clone(), leadership.token());
        leadership.resign().await.unwrap();
        let next = soon("the second", waiting).await.unwrap().unwrap();
        assert!(next.token() > token);
        // Whether it is seen that nobody led for a moment is a matter of chance.
        let mut seen = event(&mut events).await;
        if seen == "nobody" {
            seen = event(&mut events).await;
        }
        assert_eq!(seen, r#"b leads with Some("three")"#);
        assert_eq!(watcher.leader().await.unwrap().unwrap().transitions, 1);

        assert_refused!(term.proclaim("late").await, Displaced);
        let late = term.transaction().create("/late", b"").await.unwrap_err();
        assert!(late.is(Reason::NoNode), "{late}");
        drop(next);
        assert_eq!(event(&mut events).await, "nobody");
        assert_eq!(first.health().state(), HealthState::Idle);
    });
}

/// A candidate that leads until it is told to stop, and says when and why.
fn runs(
    election: Election,
    tell: mpsc::UnboundedSender<(String, String)>,
) -> tokio::task::JoinHandle<Result<Option<u64>, RunError<Error>>> {
    tokio::spawn(async move {
        let run = election.run(|term| {
            let tell = tell.clone();
            async move {
                let who = term.identity().to_owned();
                tell.send((who.clone(), "leads".to_owned())).unwrap();
                let reason = term.stopping().await;
                assert!(term.is_held(), "there is time to end in order");
                tell.send((who, reason.to_string())).unwrap();
                Ok(term.token().get())
            }
        });
        run.await
    })
}

#[test]
fn leadership_goes_where_it_is_sent_and_candidates_stand_again_by_themselves() {
    against_both(|scene| async move {
        let (tell, mut told) = mpsc::unbounded_channel();
        let shutdown = CancellationToken::new();
        let observer = candidate(&scene, "observer").await;
        let mut running = Vec::new();
        for (count, who) in ["a", "b", "c", "d"].into_iter().enumerate() {
            let election = candidate(&scene, who).await.shutdown(shutdown.clone());
            let election = election.prefer_after(Duration::from_millis(1));
            running.push(runs(election, tell.clone()));
            in_line(count + 1, || observer.candidates()).await;
        }
        let mut next = async || soon("the next", told.recv()).await.unwrap();
        let said = |who: &str, what: &str| (who.to_owned(), what.to_owned());
        assert_eq!(next().await, said("a", "leads"));

        // Past b and c, who came before.
        assert!(observer.request_transfer("d").await.unwrap());
        assert_eq!(
            next().await,
            said("a", "leadership is being transferred to d")
        );
        assert_eq!(next().await, said("d", "leads"));
        // Nobody of that name, and the leader itself: nothing happens.
        for nobody in ["nobody", "d"] {
            observer.request_transfer(nobody).await.unwrap();
        }
        assert!(observer.request_step_down("maintenance").await.unwrap());
        assert_eq!(next().await, said("d", "revoked: maintenance"));
        assert_eq!(next().await, said("b", "leads"));
        in_line(4, || observer.candidates()).await;

        observer.prefer(Some("a")).await.unwrap();
        assert_eq!(
            next().await,
            said("b", "leadership is being transferred to a")
        );
        assert_eq!(next().await, said("a", "leads"));
        observer.prefer(None).await.unwrap();
        assert_eq!(observer.leader().await.unwrap().unwrap().identity, "a");

        shutdown.cancel();
        assert_eq!(next().await, said("a", "the process is shutting down"));
        let mut tokens = Vec::new();
        for run in running {
            tokens.extend(soon("the end", run).await.unwrap().unwrap());
        }
        assert_eq!(tokens.len(), 1, "one was told to end while it led");
        let remaining = observer.candidates().await.unwrap();
        assert!(remaining.iter().all(|it| it.identity != "a"));
        // Candidates that were not leading delete their znodes in the background.
        soon("the withdrawals", in_line(0, || observer.candidates())).await;
    });
}

#[test]
fn the_work_of_a_term_ends_the_run_only_if_it_ends_by_itself() {
    against_both(|scene| async move {
        let election = candidate(&scene, "a").await;
        let done = election.run(async |_| Ok::<_, Error>(7)).await.unwrap();
        assert_eq!(done, Some(7));
        let failed = election.run(async |_| Err::<(), _>("no database")).await;
        assert!(matches!(failed, Err(RunError::Work("no database"))));

        // One that fails because it was told to stop leads again.
        let mut terms = 0;
        let tokens = mpsc::unbounded_channel();
        let done = election
            .run(|term| {
                terms += 1;
                let (first, tell) = (terms == 1, tokens.0.clone());
                async move {
                    tell.send(term.token()).unwrap();
                    if !first {
                        return Ok(());
                    }
                    term.step_down(Duration::ZERO);
                    assert_eq!(term.stopping().await, StopReason::Released);
                    Err("interrupted")
                }
            })
            .await;
        assert!(matches!(done, Ok(Some(()))));
        let mut tokens = tokens.1;
        assert!(tokens.recv().await.unwrap() < tokens.recv().await.unwrap());

        // Its node is deleted: the work is dropped where it stands, and it leads again.
        let client = scene.client().await;
        let mut terms = 0;
        let done = election
            .run(|term| {
                terms += 1;
                let (first, client) = (terms == 1, client.clone());
                async move {
                    if first {
                        client.delete(term.lease().node()).await?;
                        std::future::pending::<()>().await;
                    }
                    Ok::<_, quorate_client::Error>(())
                }
            })
            .await;
        assert!(matches!(done, Ok(Some(()))));
        assert!(election.candidates().await.unwrap().is_empty());

        // What cannot pass is no reason to go on for ever.
        client.create("/config", b"data").await.unwrap();
        let elsewhere = Election::new(&client, "/config").compat(Compat::Kazoo);
        let refused = elsewhere.run(async |_| Ok::<_, Error>(())).await;
        let is_foreign = matches!(refused, Err(RunError::Election(Error::Foreign { .. })));
        assert!(is_foreign);
    });
}
