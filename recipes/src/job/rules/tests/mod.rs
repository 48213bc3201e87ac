//! Tests the rules, and generates `sdk/jobs-v1.json` from what the tests did.

mod fleet;
mod scenarios;
mod tables;
mod world;

use serde_json::{Value, json};

use world::World;

const VECTORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/jobs-v1.json");

/// Returns a JSON array with one element on each line.
fn lines(values: impl IntoIterator<Item = String>) -> String {
    format!("[\n{}\n]", Vec::from_iter(values).join(",\n"))
}

#[test]
fn the_shared_vectors_are_current() {
    let named = scenarios::ALL
        .iter()
        .map(|(name, play)| ((*name).to_owned(), play()));
    let seeded = (0..4).map(|seed| (format!("fleet {seed}"), fleet::play(seed, 45)));
    let trace = |(name, world): (String, World)| {
        let steps = lines(world.into_steps().iter().map(Value::to_string));
        format!("{{\"name\":{},\"steps\":{steps}}}", json!(name))
    };
    let mut groups = vec![format!("\"tzdata\":{}", world::tzdata())];
    for (key, values) in tables::all() {
        groups.push(format!(
            "\"{key}\":{}",
            lines(values.iter().map(Value::to_string))
        ));
    }
    groups.push(format!(
        "\"traces\":{}",
        lines(named.chain(seeded).map(trace))
    ));
    let text = format!("{{\n{}\n}}\n", groups.join(",\n"));
    if std::env::var_os("QUORATE_WRITE_MANUAL").is_some() {
        std::fs::write(VECTORS, &text).unwrap();
    }
    let is_current = std::fs::read_to_string(VECTORS).unwrap() == text;
    assert!(
        is_current,
        "run this test with QUORATE_WRITE_MANUAL=1, and port the change to the other libraries"
    );
}
