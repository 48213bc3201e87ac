//! Rate limits.

use std::time::{Duration, Instant};

use quorate_recipes::RateLimiter;
use quorate_tests::client_scene::{Scene, against_both};

use crate::recipes::{directory_of, soon};

const SECOND: Duration = Duration::from_secs(1);

async fn script(scene: Scene) {
    let limits = [scene.client().await, scene.client().await]
        .map(|client| RateLimiter::new(&client, "/limits/mails", 100, SECOND).burst(10));
    let began = Instant::now();
    for _ in 0..40 {
        for limit in &limits {
            soon("a permit", limit.acquire()).await.unwrap();
        }
    }
    // The first ten are there at once. A millisecond, as the servers' clock shows no parts of it.
    let took = began.elapsed() + Duration::from_millis(1);
    assert!(took >= SECOND * 70 / 100, "{took:?}");

    let client = scene.client().await;
    let rare = RateLimiter::new(&client, "/limits/rare", 2, SECOND * 3600);
    assert!(rare.try_acquire_many(2).await.unwrap());
    assert!(!rare.try_acquire().await.unwrap());
    directory_of("lock", &client, "/limits/lock").await;
    let taken = RateLimiter::new(&client, "/limits/lock", 1, SECOND);
    assert_refused!(taken.acquire().await, OtherRecipe);
}

#[test]
fn two_together_get_no_more_than_the_rate() {
    against_both(script);
}
