//! Holders that die, or are cut off, and those of another language who wait for them.

use std::time::Duration;

use quorate_client::Client;
use quorate_tests::proxy::Proxy;

use super::{Contender, Stage, on_stage};

/// Of those who die or are cut off: short, but a machine may well stand still for a second.
const SHORT_MS: u32 = 4_000;

const PAIRS: [(&str, &str); 9] = [
    ("quorate-lock:curator", "curator-mutex"),
    ("quorate-lock:curator", "kazoo-lock-curator"),
    ("quorate-lock:kazoo", "kazoo-lock"),
    ("quorate-lock:java", "zookeeper-lock"),
    ("quorate-write:curator", "curator-read"),
    ("quorate-read:kazoo", "kazoo-write"),
    ("quorate-election:latch", "curator-latch"),
    ("quorate-election:selector", "curator-selector"),
    ("quorate-election:kazoo", "kazoo-election"),
];

/// Of each pair one with a short session, who is inside, and one who waits. Inside are ours, by way of a
/// proxy, or theirs.
async fn open(stage: &mut Stage, ours_by: Option<&Proxy>) -> Vec<(Contender, Contender)> {
    let mut pairs = Vec::new();
    for (number, (ours, theirs)) in PAIRS.iter().enumerate() {
        let path = format!(
            "/{}/{number}",
            if ours_by.is_some() { "cut" } else { "killed" }
        );
        stage.client.ensure_path(&path).await.unwrap();
        let (mut inside, mut waits) = match ours_by {
            Some(proxy) => {
                let builder = Client::builder(&proxy.address().to_string())
                    .session_timeout(Duration::from_millis(SHORT_MS.into()));
                let ours = stage.open_by(builder, ours, &path, SHORT_MS);
                (ours, stage.open(theirs, &path))
            }
            None => {
                let theirs = stage.open_with(theirs, &path, SHORT_MS);
                (theirs, stage.open(ours, &path))
            }
        };
        waits.ready();
        inside.must("acquire", "entered");
        waits.command("acquire");
        assert_eq!(stage.outcome(&mut waits, &path).await, "waits");
        pairs.push((inside, waits));
    }
    pairs
}

#[test]
fn a_holder_that_dies_or_is_cut_off_keeps_nobody_out_for_longer_than_its_session_lasts() {
    on_stage(|mut stage| async move {
        // Ours are cut off: they have to leave by themselves, and the others come in after that.
        let proxy = Proxy::start(stage.scene.server.address()).unwrap();
        let mut pairs = open(&mut stage, Some(&proxy)).await;
        proxy.hold();
        for (ours, theirs) in &mut pairs {
            let answer = ours.answer();
            assert!(answer.starts_with("stopped "), "{answer}");
            theirs.expect("entered");
        }

        // Theirs are killed.
        let mut pairs = open(&mut stage, None).await;
        stage.java.kill();
        stage.python.kill();
        for (theirs, _) in &pairs {
            theirs.has_died();
        }
        for (_, ours) in &mut pairs {
            ours.expect("entered");
        }
    });
}
