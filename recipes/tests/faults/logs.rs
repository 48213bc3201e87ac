//! The log at INFO tells the whole story of each lease, and whose it was.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex as Cell;
use quorate_client::Client;
use quorate_recipes::{Election, Lease, Mutex};
use quorate_testing::TestServer;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

const SOON: Duration = Duration::from_secs(20);

/// The lines of the recipes on this thread, by their fields.
#[derive(Clone, Default)]
struct Log(Arc<Cell<Vec<Line>>>);

#[derive(Clone, Default)]
struct Line(BTreeMap<&'static str, String>);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO && metadata.target().starts_with("quorate_recipes")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        line.0.insert("level", event.metadata().level().to_string());
        event.record(&mut line);
        self.0.lock().push(line);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Log {
    /// The lines about a lease, up to the one about its end.
    async fn story(&self, lease: &Lease, end: &str) -> Vec<String> {
        let token = lease.token().to_string();
        let told = || {
            let lines = self.0.lock().clone();
            let lines = lines.into_iter().map(|Line(fields)| fields);
            let its_own = lines.filter(|fields| fields.get("token") == Some(&token));
            its_own.collect::<Vec<_>>()
        };
        let is_told = async {
            while told().last().is_none_or(|line| line["message"] != end) {
                tokio::task::yield_now().await;
            }
        };
        let is_told = tokio::time::timeout(SOON, is_told).await;
        assert!(is_told.is_ok(), "{end:?} is not the last of {:?}", told());
        let told = told().into_iter().map(|line| {
            assert_eq!(line["path"], lease.path());
            assert_eq!(line["identity"], lease.identity());
            assert_eq!(
                line["session"],
                lease.client().session().unwrap().to_string()
            );
            line["message"].clone()
        });
        told.collect()
    }
}

// On one thread, which is the one that the log is of.
#[tokio::test]
async fn what_is_held_has_its_story_in_the_log() {
    // tracing caches for all threads whether a line is wanted, and concurrent tests can make it cache a no. So the test
    // runs again in a process of its own.
    const IS_ISOLATED: &str = "QUORATE_TEST_IS_ISOLATED";
    if std::env::var_os(IS_ISOLATED).is_none() {
        let output = Command::new(std::env::current_exe().unwrap())
            .arg("logs::what_is_held_has_its_story_in_the_log")
            .env(IS_ISOLATED, "1")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let has_passed = output.status.success() && text.contains(" 1 passed");
        return assert!(has_passed, "{output:?}");
    }
    let log = Log::default();
    let _log = tracing::subscriber::set_default(log.clone());
    let server = TestServer::start().await.unwrap();
    let client = Client::connect(&server.connect_string()).await.unwrap();

    let lock = Mutex::new(&client, "/lock").identity("a");
    let guard = lock.acquire().await.unwrap();
    let lease = guard.lease().clone();
    guard.release().await.unwrap();
    assert_eq!(log.story(&lease, "released").await, ["granted", "released"]);

    let guard = lock.acquire().await.unwrap();
    client.delete(guard.lease().node()).await.unwrap();
    assert_eq!(
        log.story(guard.lease(), "lost").await,
        ["granted", "signalled to stop", "lost"]
    );

    let election = Election::new(&client, "/election").identity("b");
    let leadership = election.campaign("").await.unwrap();
    let lease = leadership.term().lease().clone();
    assert!(election.request_step_down("maintenance").await.unwrap());
    leadership.stopping().await;
    leadership.resign().await.unwrap();
    assert_eq!(
        log.story(&lease, "released").await,
        ["elected", "signalled to stop", "released"]
    );

    // Whoever waits for itself is warned.
    let _guard = lock.acquire().await.unwrap();
    let is_warned = async {
        let is_warning = |line: &Line| line.0["level"] == "WARN" && line.0["path"] == "/lock";
        let before = log.0.lock().len();
        while !log.0.lock()[before..].iter().any(is_warning) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = lock.acquire().into_future() => panic!("it is held"),
        warned = tokio::time::timeout(SOON, is_warned) => warned.unwrap(),
    }
}
