//! Reads `sdk/behaviour-v1.json`, which the libraries for other languages run too. `sdk/README.md` describes it.

use std::time::Duration;

use serde_json::Value;

/// Returns the entries under `key`.
pub(crate) fn load(key: &str) -> Vec<Value> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/behaviour-v1.json");
    let all: Value = serde_json::from_slice(&std::fs::read(path).expect(path)).expect("JSON");
    list(&all[key]).to_vec()
}

pub(crate) fn list(value: &Value) -> &[Value] {
    let list = value.as_array().filter(|it| !it.is_empty());
    list.expect("a list with entries")
}

pub(crate) fn millis(value: &Value) -> Duration {
    Duration::from_millis(value.as_u64().expect("milliseconds"))
}
