use quorate_protocol::Zxid;
use quorate_state::kv::{self, Caller, Delete, Op, Put, Request, Secret};
use quorate_state::{Action, Command, Origin, Rules, State};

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

    fn watch(&mut self, id: i64, keys: Keys, start: i64) {
        self.table
            .add(self.state.kv().unwrap(), (1, id), keys, start)
            .unwrap();
    }

    fn note(&mut self) {
        while self.table.note_some(self.state.kv().unwrap()) {}
    }

    /// The next turn of a watch that has room for one revision, with the revisions of its events.
    fn turn(&mut self) -> Option<(i64, Turn, Vec<i64>)> {
        let mut taken = Vec::new();
        let (id, turn) = self.table.turn(self.state.kv().unwrap(), 1, |_, event| {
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
fn the_events_of_one_revision_stay_together_however_many_they_are() {
    let mut scene = Scene::new();
    for key in 0..=EVENTS_AT_ONCE {
        scene.put(&format!("a{key}"));
    }
    let keys = Keys::with_prefix("a".into());
    scene.watch(0, keys.clone(), 0);
    scene.apply(Request::Op(Op::Delete(Delete {
        keys,
        wants_previous: false,
    })));
    scene.put("a");
    scene.note();
    let deleted_at = scene.table.revision - 1;
    let all = vec![deleted_at; EVENTS_AT_ONCE + 1];
    assert_eq!(scene.turn(), Some((0, Turn::UpTo(deleted_at), all)));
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
    assert!(scene.table.of_key.is_empty() && scene.table.of_range.is_empty());
    assert_eq!(scene.table.count, 0);
}
