//! Periodic jobs.

use std::time::Duration;

use quorate_recipes::{Error, JobRun, JobState, PeriodicJob};
use quorate_tests::client_scene::{Scene, against_both};

use crate::recipes::{directory_of, soon};

const PATH: &str = "/jobs/report";

async fn script(scene: Scene) {
    let (ours, theirs) = (scene.client().await, scene.client().await);
    let ours = PeriodicJob::new(&ours, PATH).identity("ours");
    let theirs = PeriodicJob::new(&theirs, PATH).identity("theirs");
    assert!(ours.status().await.unwrap().is_none());
    // All at once: one does it, the others wait until it is done.
    let work = async |run: JobRun| {
        assert_eq!(run.progress::<u32>().unwrap(), None);
        run.save(&1).await
    };
    let (one, other) = tokio::join!(
        soon("our run", ours.run_period("2026-12-22", work)),
        soon("their run", theirs.run_period("2026-12-22", work)),
    );
    assert!(one.unwrap() ^ other.unwrap(), "once, by one of them");

    // One that fails leaves what it has done to the next attempt.
    let ours = ours.retry_after(Duration::from_millis(10));
    let work = async |run: JobRun| match run.progress::<u32>()? {
        None => {
            run.save(&18).await?;
            Err(Error::InvalidArgument("no paper".to_owned()))
        }
        Some(done) => {
            assert_eq!((done, run.attempt()), (18, 2));
            // Only the runner can write this.
            let path = run.lease().path().to_owned();
            run.lease().transaction().check(&path).await?;
            Ok(())
        }
    };
    assert!(
        soon("both attempts", ours.run_period("2026-12-23", work))
            .await
            .unwrap()
    );
    let last = theirs.status().await.unwrap().unwrap();
    assert_eq!((last.state, &*last.identity), (JobState::Done, "ours"));
    assert_eq!(last.last_done.unwrap().period, "2026-12-23");

    let client = scene.client().await;
    directory_of("lock", &client, "/jobs/lock").await;
    let taken = PeriodicJob::new(&client, "/jobs/lock");
    assert_refused!(taken.run_period("1", work).await, OtherRecipe);
}

#[test]
fn a_period_is_done_once_by_one_of_two() {
    against_both(script);
}
