//! The registry while connections break at every request, and while instances fail.

use quorate_recipes::{DownPolicy, Instance, Registry, Strategy};

use crate::every_request::{Playing, at_every_request};
use crate::setup::{SOON, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_registered_once_wherever_the_connection_breaks() {
    at_every_request(async |playing: &Playing<'_>| {
        let client = playing.client().await;
        let registry = Registry::new(&client, "/s");
        let one = registry.register(Instance::new("web", "1").port(1));
        one.ready().await.unwrap();
        let moved = one.update(|instance| instance.port = Some(2));
        moved.await.unwrap();
        let found = registry.instances("web").await.unwrap();
        assert_eq!(found, [one.instance()]);
        one.deregister().await.unwrap();
        assert_eq!(registry.instances("web").await.unwrap(), []);
    })
    .await;
}

#[tokio::test]
async fn a_selector_skips_an_instance_after_as_many_failures_as_its_policy_sets() {
    let (_server, client) = start().await;
    let registry = Registry::new(&client, "/s");
    let both = ["1", "2"].map(|id| registry.register(Instance::new("web", id).ssl_port(443)));
    for registration in &both {
        registration.ready().await.unwrap();
    }
    let policy = DownPolicy {
        failures: 3,
        within: SOON,
    };
    let service = registry.follow("web").await.unwrap();
    let selector = service.selector_with(Strategy::RoundRobin, policy);
    assert_eq!(selector.select().unwrap().ssl_port, Some(443));
    for failures in 1..=3 {
        selector.note_failure("1");
        let is_selected = (0..2).any(|_| selector.select().unwrap().id == "1");
        assert_eq!(is_selected, failures < 3, "after {failures} failures");
    }
}
