//! Who excludes whom, as it stands in the documentation. This also shows that the referee sees a lock
//! that does not exclude.

use super::{Contender, Stage, on_stage};

const RECIPES: [&str; 11] = [
    "curator-mutex",
    "go-lock",
    "kazoo-lock",
    "kazoo-lock-extra",
    "kazoo-lock-curator",
    "zookeeper-lock",
    "quorate-lock:curator",
    "quorate-lock:kazoo",
    "quorate-lock:java",
    "c-lock",
    "quorate-lock:default",
];

/// What becomes of the second, in the order of [`RECIPES`], while the one of the row is inside: it
/// `w`aits, it comes in so that `b`oth are inside, or it `f`ails. `-` is not tried: the C recipe looks for
/// a hyphen in every name, kazoo's have none, and the whole process crashes.
const TABLE: [&str; 11] = [
    "wwbwwwwwwww",
    "wwbwwwwwwww",
    "bwwwbbwww-w",
    "bwwwbbwww-w",
    "wwbwwwwwwww",
    "bfbbbwwwwww",
    "wwbwwwwwwww",
    "bwwwbbwwwbw",
    "bfbbbwwwwww",
    "bfbbbwwwwww",
    "wwwwwwwwwww",
];

/// The same of recipes that do not go together: the one inside, the one who comes.
const APART: [(&str, &str, char); 9] = [
    ("curator-semaphore-mutex", "quorate-lock:curator", 'f'),
    ("curator-semaphore-mutex", "quorate-lock:kazoo", 'f'),
    ("curator-semaphore-mutex", "curator-mutex", 'b'),
    ("quorate-lock:curator", "curator-semaphore-mutex", 'b'),
    ("curator-mutex", "curator-semaphore-mutex", 'b'),
    ("kazoo-semaphore:1", "quorate-lock:curator", 'f'),
    ("kazoo-semaphore:1", "quorate-semaphore:1", 'f'),
    ("zookeeper-election", "quorate-election:native", 'w'),
    ("quorate-election:native", "zookeeper-election", 'f'),
];

struct Pair {
    path: String,
    first: Contender,
    second: Contender,
    outcome: char,
}

impl Pair {
    async fn open(stage: &mut Stage, path: String, first: &str, second: &str) -> Self {
        stage.client.ensure_path(&path).await.unwrap();
        Self {
            first: stage.open(first, &path),
            second: stage.open(second, &path),
            path,
            outcome: ' ',
        }
    }
}

#[test]
fn locks_of_different_libraries_exclude_each_other_where_the_documentation_says_so() {
    on_stage(|mut stage| async move {
        let mut pairs = Vec::new();
        for (row, holder) in RECIPES.iter().enumerate() {
            for (column, second) in RECIPES.iter().enumerate() {
                if TABLE[row].as_bytes()[column] != b'-' {
                    let path = format!("/table/{row}-{column}");
                    pairs.push(Pair::open(&mut stage, path, holder, second).await);
                }
            }
        }
        for (number, (holder, second, _)) in APART.iter().enumerate() {
            let path = format!("/apart/{number}");
            pairs.push(Pair::open(&mut stage, path, holder, second).await);
        }
        for pair in &pairs {
            pair.first.command("acquire");
        }
        for pair in &mut pairs {
            pair.first.expect("entered");
            pair.second.ready();
            pair.second.command("acquire");
        }
        for pair in &mut pairs {
            let outcome = stage.outcome(&mut pair.second, &pair.path).await;
            pair.outcome = match outcome.split(' ').next().unwrap() {
                "waits" => 'w',
                "violation" if outcome.ends_with(&pair.first.name) => 'b',
                "failed" => 'f',
                _ => panic!("{}: {outcome}", pair.path),
            };
        }
        let mut found = pairs.iter().map(|pair| pair.outcome);
        let table = TABLE.map(|row| {
            let tried = |outcome| match outcome {
                '-' => '-',
                _ => found.next().unwrap(),
            };
            row.chars().map(tried).collect::<String>()
        });
        // Rows are those inside, columns those who come.
        assert_eq!(table, TABLE, "{RECIPES:?}");
        let apart = APART.map(|(holder, second, _)| (holder, second, found.next().unwrap()));
        assert_eq!(apart, APART);

        // Those who wait get in, once the others have left.
        for pair in pairs.iter_mut() {
            pair.first.must("release", "left");
        }
        for pair in pairs.iter_mut().filter(|pair| pair.outcome == 'w') {
            pair.second.expect("entered");
            pair.second.must("release", "left");
        }

        half_of_the_advice_for_kazoo_is_worse_than_none(&mut stage);
    });
}

/// With Curator's name for its nodes, but without that name among those that exclude it, kazoo's lock
/// finds nobody to wait for.
fn half_of_the_advice_for_kazoo_is_worse_than_none(stage: &mut Stage) {
    let path = "/renamed";
    let mut first = stage.open("kazoo-lock-renamed", path);
    let mut second = stage.open("kazoo-lock-renamed", path);
    first.must("acquire", "entered");
    second.must("acquire", &format!("violation alone.{}", first.name));
}
