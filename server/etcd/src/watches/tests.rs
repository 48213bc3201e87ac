use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_protocol::Zxid;
use quorate_state::kv::{self, Caller, Delete, Op, Put, Request, Secret};
use quorate_state::{Action, Command, Origin, Rules, State};

use super::table::SLICE_STEPS;
use super::*;

struct Scene {
    state: State,
    table: Table,
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self {
            state: State::new(),
            table: Table::default(),
        };
        scene.apply(Request::Open {
            secret: Secret(Bytes::new()),
        });
        scene
    }

    fn apply(&mut self, request: Request) {
        let action = Action::Kv(Box::new(kv::Command {
            caller: Caller::Nobody,
            quota_bytes: u64::MAX,
            request,
        }));
        let command = Command {
            time_ms: 0,
            origin: Origin::default(),
            rules: Rules::default(),
            action,
        };
        self.state
            .apply(Zxid(self.state.last_zxid().0 + 1), command);
    }

    fn put(&mut self, key: &str) {
        let put = Put {
            key: key.to_owned().into(),
            value: Some(Bytes::new()),
            lease: Some(0),
            wants_previous: false,
        };
        self.apply(Request::Op(Op::Put(put)));
    }

    fn compact(&mut self, revision: i64) {
        self.apply(Request::Compact { revision });
        self.apply(Request::Sweep);
    }

    fn delete(&mut self, keys: Keys) {
        let wants_previous = false;
        self.apply(Request::Op(Op::Delete(Delete {
            keys,
            wants_previous,
        })));
    }

    /// Puts the keys `a0`, `a1` and so on, at one revision each.
    fn fill(&mut self, count: usize) {
        (0..count).for_each(|key| self.put(&format!("a{key}")));
    }

    #[expect(
        clippy::needless_pass_by_value,
        reason = "callers build the keys in place"
    )]
    fn watch(&mut self, id: i64, keys: Keys, start: i64) {
        self.table
            .add(self.state.kv().unwrap(), (1, id), &keys, start)
            .unwrap();
    }

    /// Returns the number of slices.
    fn note(&mut self) -> usize {
        let mut slices = 1;
        while self.table.note_some(self.state.kv().unwrap()) {
            slices += 1;
        }
        slices
    }

    /// The next turn of a watch that has room for one revision, with the revisions of its events.
    fn turn(&mut self) -> Option<(i64, Turn, Vec<i64>)> {
        let mut taken = Vec::new();
        let (id, turn) = self
            .table
            .turn(self.state.kv().unwrap(), 1, usize::MAX, |_, event| {
                taken.push(event.revision());
                false
            })?;
        Some((id, turn, taken))
    }

    fn drain(&mut self) -> BTreeMap<i64, Vec<i64>> {
        let mut all = BTreeMap::<i64, Vec<i64>>::new();
        while let Some((id, _, taken)) = self.turn() {
            all.entry(id).or_default().extend(taken);
        }
        all
    }
}

fn one(key: &'static str) -> Keys {
    Keys::one(key.into())
}

#[test]
fn no_event_falls_between_history_and_news_wherever_the_reader_is() {
    for noted_after in 0..6 {
        let mut scene = Scene::new();
        scene.watch(9, one("other"), 0);
        for step in 0..6 {
            scene.put("a");
            if step == noted_after {
                scene.note();
            }
            if step == 2 {
                scene.watch(0, one("a"), 3);
                scene.watch(1, Keys::with_prefix("a".into()), 0);
                scene.watch(2, one("a"), 7);
            }
        }
        scene.note();
        let expected = [(0, vec![3, 4, 5, 6, 7]), (1, vec![5, 6, 7]), (2, vec![7])];
        assert_eq!(scene.drain(), expected.into());
    }
}

#[test]
fn a_large_revision_is_taken_in_slices_and_stays_together() {
    let mut scene = Scene::new();
    scene.fill(SLICE_STEPS + 1);
    scene.watch(0, Keys::with_prefix("a".into()), 0);
    scene.watch(1, one("a0"), 0);
    scene.delete(Keys::with_prefix("a".into()));
    scene.put("a");
    assert!(scene.note() > 1);
    let at = scene.table.revision - 1;
    assert_eq!(
        scene.turn(),
        Some((0, Turn::Unfinished, vec![at; SLICE_STEPS]))
    );
    assert_eq!(scene.turn(), Some((0, Turn::UpTo(at), vec![at])));
    assert_eq!(scene.drain(), [(0, vec![at + 1]), (1, vec![at])].into());
}

#[test]
fn a_revision_that_is_taken_while_it_is_being_noted_arrives_once() {
    let mut scene = Scene::new();
    scene.fill(SLICE_STEPS);
    scene.watch(0, Keys::with_prefix("a".into()), 0);
    scene.delete(Keys::with_prefix("a".into()));
    let at = scene.state.kv().unwrap().revision();
    assert!(scene.table.note_some(scene.state.kv().unwrap()));
    scene.watch(1, one("a999"), at);
    scene.watch(2, one("a999"), 0);
    assert_eq!(
        scene.drain(),
        [(0, vec![at; SLICE_STEPS]), (1, vec![at])].into()
    );
    scene.note();
    assert_eq!(scene.turn(), None);
}

#[test]
fn deleted_and_resumed_watches_take_one_slice_however_many_other_events_there_are() {
    let mut scene = Scene::new();
    scene.fill(SLICE_STEPS + 1);
    scene.watch(0, one("a999"), 0);
    scene.delete(Keys::with_prefix("a".into()));
    scene.note();
    let at = scene.table.revision;
    assert_eq!(scene.turn(), Some((0, Turn::UpTo(at), vec![at])));
    scene.watch(1, one("quiet"), 2);
    scene.watch(2, Keys::with_prefix("quiet/".into()), 2);
    for id in [1, 2] {
        assert_eq!(scene.turn(), Some((id, Turn::UpTo(at), vec![])));
    }
}

#[test]
fn many_watches_of_one_prefix_are_noted_and_removed_in_slices() {
    let mut scene = Scene::new();
    scene.fill(100);
    for id in (0..).take(SLICE_STEPS + 1) {
        scene.watch(id, Keys::with_prefix("a".into()), 0);
    }
    scene.delete(Keys::with_prefix("a".into()));
    // Two slices for the watches of the first event, and one for all other events.
    assert_eq!(scene.note(), 3);
    scene.table.close(1);
    assert!(scene.table.forget_some());
    while scene.table.forget_some() {}
    assert_eq!((scene.table.count, scene.table.index.height()), (0, 0));
}

#[test]
fn progress_waits_for_events_and_for_a_start_in_the_future() {
    let mut scene = Scene::new();
    scene.watch(0, one("a"), 0);
    scene.watch(1, one("b"), 4);
    scene.put("a");
    scene.note();
    assert!(!scene.table.has_reached((1, 0), 2));
    scene.drain();
    assert!(scene.table.has_reached((1, 0), 2) && !scene.table.have_all_reached(1, 2));
    scene.put("c");
    scene.note();
    assert!(scene.table.have_all_reached(1, 3));
}

#[test]
fn a_compaction_ends_a_watch_that_is_behind_and_spares_one_without_events() {
    let mut scene = Scene::new();
    scene.watch(0, one("a"), 0);
    scene.watch(1, one("b"), 0);
    for _ in 0..3 {
        scene.put("a");
    }
    scene.note();
    scene.compact(4);
    scene.watch(2, one("a"), 4);
    scene.put("b");
    scene.note();
    assert_eq!(scene.turn(), Some((0, Turn::Compacted(4), vec![])));
    assert_eq!(scene.drain(), [(1, vec![5]), (2, vec![4])].into());
}

#[test]
fn a_reader_that_is_behind_a_compaction_ends_all_watches_rather_than_skip_events() {
    let mut scene = Scene::new();
    scene.watch(0, one("a"), 0);
    for key in ["a", "a", "b"] {
        scene.put(key);
    }
    scene.compact(4);
    scene.note();
    assert_eq!(scene.turn(), Some((0, Turn::Compacted(4), vec![])));
}

#[test]
fn the_end_of_one_watch_leaves_those_of_the_same_keys_and_no_trace() {
    let mut scene = Scene::new();
    for (id, keys) in (0..).zip([
        one("a"),
        one("a"),
        Keys::with_prefix("a".into()),
        Keys::with_prefix("a".into()),
    ]) {
        scene.watch(id, keys, 0);
    }
    scene.put("a");
    scene.note();
    scene.table.remove((1, 0));
    scene.table.remove((1, 3));
    assert_eq!(scene.drain(), [(1, vec![2]), (2, vec![2])].into());
    scene.table.remove((1, 1));
    scene.table.remove((1, 2));
    assert_eq!(scene.table.index.height(), 0);
    assert_eq!(scene.table.count, 0);
}
