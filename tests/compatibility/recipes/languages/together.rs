//! Our lock and our election beside those of other languages, in the combinations that can hold.

use std::time::Instant;

use super::contender::{Contender, STEP_LIMIT};
use super::{POLL, Stage, on_stage};
use crate::recipes::has_children;

/// Each excludes each of its line.
const COMBINATIONS: [&[&str]; 28] = [
    &[
        "quorate-lock:default",
        "kazoo-lock",
        "kazoo-lock-extra",
        "quorate-lock:kazoo",
        "quorate-lock:default",
    ],
    &[
        "quorate-lock:default",
        "curator-mutex",
        "kazoo-lock-curator",
        "go-lock",
        "quorate-lock:curator",
    ],
    &["quorate-lock:default", "zookeeper-lock"],
    &["quorate-lock:default", "c-lock"],
    &[
        "quorate-election:default",
        "curator-latch",
        "curator-latch",
        "quorate-election:native",
        "quorate-election:default",
    ],
    &[
        "quorate-election:default",
        "curator-selector",
        "kazoo-lock-curator",
        "go-lock",
        "quorate-election:default",
    ],
    &[
        "quorate-election:default",
        "kazoo-election",
        "quorate-election:kazoo",
        "quorate-election:default",
    ],
    &[
        "quorate-write:default",
        "kazoo-read",
        "quorate-read:default",
        "kazoo-write",
    ],
    &["kazoo-write", "quorate-read:default"],
    &[
        "quorate-write:default",
        "curator-read",
        "quorate-read:default",
        "curator-write",
    ],
    &["curator-write", "quorate-read:default"],
    &[
        "quorate-lock:curator",
        "curator-mutex",
        "go-lock",
        "kazoo-lock-curator",
    ],
    &["quorate-lock:curator", "kazoo-lock-extra"],
    &["quorate-lock:curator", "zookeeper-lock"],
    &["quorate-lock:kazoo", "kazoo-lock", "kazoo-lock-extra"],
    &["quorate-lock:kazoo", "go-lock"],
    &["quorate-lock:curator", "c-lock"],
    &["quorate-lock:java", "zookeeper-lock", "c-lock"],
    &[
        "quorate-lock:curator",
        "quorate-lock:kazoo",
        "quorate-lock:java",
    ],
    &[
        "quorate-election:latch",
        "curator-latch",
        "curator-latch",
        "quorate-election:latch",
    ],
    &["quorate-election:native", "curator-latch"],
    &[
        "quorate-election:selector",
        "curator-selector",
        "kazoo-lock-curator",
        "quorate-election:selector",
    ],
    &["quorate-election:kazoo", "kazoo-election"],
    &["quorate-election:kazoo", "quorate-election:selector"],
    &[
        "quorate-write:curator",
        "curator-read",
        "quorate-read:curator",
        "curator-write",
    ],
    &["curator-write", "quorate-read:curator", "curator-read"],
    &[
        "quorate-write:kazoo",
        "kazoo-read",
        "quorate-read:kazoo",
        "kazoo-write",
    ],
    &["kazoo-write", "quorate-read:kazoo", "kazoo-read"],
];
/// These are inside together.
const READERS: [[&str; 2]; 4] = [
    ["quorate-read:default", "curator-read"],
    ["quorate-read:default", "kazoo-read"],
    ["quorate-read:curator", "curator-read"],
    ["quorate-read:kazoo", "kazoo-read"],
];
/// Two of them are.
const SEMAPHORES: [&str; 4] = [
    "quorate-semaphore:2",
    "curator-semaphore:2",
    "quorate-semaphore:2",
    "curator-semaphore:2",
];
/// One of them is.
const SINGLE: [&str; 4] = [
    "quorate-semaphore:1",
    "curator-semaphore-mutex",
    "quorate-semaphore:1",
    "curator-semaphore-mutex",
];
/// Libraries among themselves, which shows that the programs contend as they should. Those of one line
/// share a path.
const ALONE: [&[&str]; 8] = [
    &[
        "curator-read",
        "curator-write",
        "curator-read",
        "curator-write",
    ],
    &["curator-semaphore:2"; 3],
    &["curator-latch"; 2],
    &["curator-selector"; 2],
    &["kazoo-read", "kazoo-write", "kazoo-read", "kazoo-write"],
    &["kazoo-semaphore:2"; 3],
    &["kazoo-election"; 2],
    &["zookeeper-election"; 2],
];

#[test]
fn ours_and_those_of_other_languages_exclude_each_other() {
    on_stage(|mut stage| async move {
        let mut groups = Vec::new();
        for (number, recipes) in COMBINATIONS.iter().enumerate() {
            let path = format!("/together/{number}");
            stage.client.ensure_path(&path).await.unwrap();
            let group = recipes.iter().map(|recipe| stage.open(recipe, &path));
            groups.push((path.clone(), group.collect::<Vec<Contender>>()));
        }
        for (path, group) in &mut groups {
            let (ours, others) = group.split_first_mut().unwrap();
            ours.ready();
            for other in others {
                other.ready();
                take_turns(&stage, path, ours, other).await;
                take_turns(&stage, path, other, ours).await;
            }
        }
        let mut all: Vec<Contender> = groups.into_iter().flat_map(|(_, group)| group).collect();
        for (number, recipes) in READERS.iter().enumerate() {
            let mut readers = recipes.map(|recipe| stage.open(recipe, &format!("/read/{number}")));
            for (command, answer) in [("acquire", "entered"), ("release", "left")] {
                for reader in &mut readers {
                    reader.must(command, answer);
                }
            }
            all.extend(readers);
        }
        all.extend(SEMAPHORES.map(|recipe| stage.open(recipe, "/permits")));
        let mut single = SINGLE.map(|recipe| stage.open(recipe, "/single"));
        let [ours, theirs, ..] = &mut single;
        take_turns_for_the_lease(&stage, "/single", ours, theirs).await;
        take_turns_for_the_lease(&stage, "/single", theirs, ours).await;
        all.extend(single);
        all_go_rounds(&mut all, 20);

        let mut alone = Vec::new();
        for (number, recipes) in ALONE.iter().enumerate() {
            let path = format!("/alone/{number}");
            if recipes[0].starts_with("zookeeper-") {
                stage.client.ensure_path(&path).await.unwrap();
            }
            alone.extend(recipes.iter().map(|recipe| stage.open(recipe, &path)));
        }
        all_go_rounds(&mut alone, 5);
    });
}

/// Checks the responses as they arrive: a contender that fails can keep its lock, and then blocks the others.
fn all_go_rounds(contenders: &mut [Contender], count: usize) {
    for contender in contenders.iter() {
        contender.command(&format!("rounds {count}"));
    }
    contenders.iter_mut().for_each(Contender::ready);
    let (start, done) = (Instant::now(), format!("done {count}"));
    let mut running: Vec<&mut Contender> = contenders.iter_mut().collect();
    while !running.is_empty() {
        running.retain_mut(|contender| {
            let answer = contender.answer_so_far();
            if let Some(answer) = &answer {
                assert_eq!(*answer, done, "{}", contender.name);
            }
            let is_stuck = start.elapsed() > STEP_LIMIT && contender.lock_idle_time() > STEP_LIMIT;
            assert!(!is_stuck, "{}'s lock is stuck", contender.name);
            answer.is_none()
        });
        std::thread::sleep(POLL);
    }
}

/// The second waits for the first, and gets in when that one has left.
async fn take_turns(stage: &Stage, path: &str, first: &mut Contender, second: &mut Contender) {
    first.must("acquire", "entered");
    second.command("acquire");
    let outcome = stage.outcome(second, path).await;
    let pair = format!("{} inside, {} comes", first.name, second.name);
    assert_eq!(outcome, "waits", "{pair}");
    first.must("release", "left");
    second.expect("entered");
    second.must("release", "left");
}

/// The same where the second has a lease, but not yet the right to use it.
async fn take_turns_for_the_lease(
    stage: &Stage,
    path: &str,
    first: &mut Contender,
    second: &mut Contender,
) {
    first.must("acquire", "entered");
    second.ready();
    second.command("acquire");
    has_children(2, &stage.client, &format!("{path}/leases")).await;
    assert_eq!(second.answer_so_far(), None, "{} is inside", first.name);
    first.must("release", "left");
    second.expect("entered");
    second.must("release", "left");
}
