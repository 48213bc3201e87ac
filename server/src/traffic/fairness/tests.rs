use std::time::Duration;

use futures_util::FutureExt as _;

use super::*;

const WINDOW: usize = 8;
const SMALL: Load = Load {
    bytes: 100,
    operations: 1,
    has_backlog: false,
};
/// More than any test expects to pass while the window applies.
const FLOOD: usize = 10_000;

struct Scene {
    fairness: Arc<Fairness>,
    writers: [Arc<Writer>; 3],
}

impl Scene {
    fn new() -> Self {
        Self {
            fairness: Arc::new(Fairness::new(WINDOW.try_into().unwrap())),
            writers: [0, 1, 2].map(|id| Arc::new(Writer::new(id))),
        }
    }

    fn write(&self, writer: usize, load: Load, now_us: u64) -> Turn {
        self.fairness.enter(&self.writers[writer], load, now_us)
    }

    /// Returns the writes that pass before the first one has to wait.
    fn flood(&self, writer: usize, now_us: u64) -> Vec<Turn> {
        let turns = std::iter::repeat_with(|| self.write(writer, SMALL, now_us));
        let passed = turns.take_while(|turn| matches!(turn, Turn::Now(_)));
        passed.take(FLOOD).collect()
    }
}

fn is_ready(turn: &mut Turn) -> bool {
    turn.wait().now_or_never().is_some()
}

#[test]
fn bulk_writers_are_not_restricted_among_themselves() {
    let scene = Scene::new();
    let floods = [scene.flood(0, 1), scene.flood(1, 1)];
    assert_eq!(floods.each_ref().map(Vec::len), [FLOOD; 2]);
}

#[test]
fn an_interactive_writer_confines_bulk_writers_to_the_window_and_never_waits() {
    let scene = Scene::new();
    drop(scene.flood(0, 1));
    drop(scene.write(1, SMALL, 2));
    let in_flight = scene.flood(0, 3);
    assert_eq!(in_flight.len(), WINDOW);
    assert!(is_ready(&mut scene.write(1, SMALL, 4)));
}

#[test]
fn the_window_ends_when_the_interactive_writer_is_idle_or_gone() {
    let scene = Scene::new();
    drop(scene.write(1, SMALL, 1));
    assert!(scene.flood(0, INTERACTIVE_US).len() < FLOOD);
    assert_eq!(scene.flood(0, INTERACTIVE_US + 1).len(), FLOOD);
    drop(scene.write(1, SMALL, INTERACTIVE_US + 2));
    scene.fairness.forget(&scene.writers[1]);
    assert_eq!(scene.flood(0, INTERACTIVE_US + 3).len(), FLOOD);
}

#[test]
fn an_interactive_writer_on_a_peer_counts_for_a_limited_time() {
    let scene = Scene::new();
    drop(scene.flood(0, 1));
    scene.fairness.on_interactive_peer(1);
    assert_eq!(scene.flood(0, 2).len(), WINDOW);
    assert_eq!(scene.flood(0, PEER_REPORT_US + 1).len(), FLOOD);
}

#[test]
fn bulk_writers_take_turns_however_many_writes_each_has_queued() {
    let scene = Scene::new();
    drop((scene.flood(0, 1), scene.flood(1, 1)));
    drop(scene.write(2, SMALL, 1));
    let mut in_flight = scene.flood(0, 2);
    let mut queued = [0, 0, 0, 1].map(|writer| scene.write(writer, SMALL, 2));
    assert_eq!(queued.each_mut().map(is_ready), [false; 4]);
    in_flight.truncate(WINDOW - 2);
    assert_eq!(queued.each_mut().map(is_ready), [true, false, false, true]);
}

#[test]
fn a_write_larger_than_the_window_passes_alone() {
    let scene = Scene::new();
    drop(scene.write(2, SMALL, 1));
    let large = Load {
        bytes: 1 << 20,
        ..SMALL
    };
    let (mut first, mut second) = (scene.write(0, large, 1), scene.write(1, large, 1));
    assert!(is_ready(&mut first) && !is_ready(&mut second));
    drop(first);
    assert!(is_ready(&mut second));
}

#[test]
fn a_backlog_keeps_a_writer_bulk_although_little_is_in_flight() {
    let scene = Scene::new();
    drop(scene.flood(0, 1));
    let queued = Load {
        has_backlog: true,
        ..SMALL
    };
    for step in 1..10 {
        drop(scene.write(0, queued, step * BULK_US / 2));
        assert!(!scene.fairness.has_interactive(step * BULK_US / 2));
    }
    drop(scene.write(0, SMALL, 10 * BULK_US));
    assert!(scene.fairness.has_interactive(10 * BULK_US));
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_the_lowest_latency_and_load_cannot_raise_it() {
    let scene = Scene::new();
    let large = Load {
        bytes: 1 << 20,
        ..SMALL
    };
    let ticket = scene.write(1, large, 1).ticket().await;
    tokio::time::advance(Duration::from_secs(1)).await;
    ticket.on_applied();
    assert_eq!(
        scene.fairness.window_units(),
        WINDOW as u64,
        "a large write tells nothing"
    );
    for (latency_ms, window) in [(50, 2_000), (10, 400), (900, 400), (0, WINDOW as u64)] {
        let ticket = scene.write(0, SMALL, 1).ticket().await;
        tokio::time::advance(Duration::from_millis(latency_ms)).await;
        ticket.on_applied();
        assert_eq!(scene.fairness.window_units(), window);
    }
}

#[test]
fn committed_writes_do_not_make_a_bulk_writer() {
    let scene = Scene::new();
    let mut answered = Vec::new();
    for _ in 0..10 * INTERACTIVE_UNITS_MAX {
        let mut ticket = scene.write(0, SMALL, 1).ticket().now_or_never().unwrap();
        ticket.on_committed();
        answered.push(ticket);
    }
    assert!(scene.fairness.has_interactive(1));
    drop(answered);
    assert_eq!(scene.writers[0].units.load(Relaxed), 0);
}
