//! `quorate export --format jsonl --path etcd:PREFIX`: the keys of the etcd API as lines.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_state::State;
use quorate_state::kv::Keys;
use serde_json::{Value, json};

use crate::shared::lines::{Hex, readable};

/// Writes a header, and one line for each key with the prefix. Writes nothing if there is no such key. Returns their number.
pub(super) fn write(state: &State, prefix: &str, out: &mut dyn Write) -> io::Result<u64> {
    let keys = Keys::with_prefix(prefix.to_owned().into());
    let count = state
        .kv()
        .map_or(0, |store| store.pairs(&keys).count() as u64);
    let Some(store) = state.kv().filter(|_| count > 0) else {
        return Ok(0);
    };
    let zxid = Hex(state.last_zxid().0);
    let header = json!({ "quorate_keys": 1, "prefix": prefix, "zxid": zxid, "revision": store.revision(), "keys": count });
    writeln!(out, "{header}")?;
    for pair in store.pairs(&keys) {
        let mut line = json!({
            "create_revision": pair.create_revision,
            "mod_revision": pair.mod_revision,
            "version": pair.version,
        });
        for (bytes, text, base64) in [
            (&pair.key, "key", "key_base64"),
            (&pair.value, "text", "base64"),
        ] {
            match readable(bytes) {
                Some(readable) => line[text] = readable.into(),
                None => line[base64] = STANDARD.encode(bytes).into(),
            }
        }
        if pair.lease != 0 {
            line["lease"] = Value::from(format!("{:x}", pair.lease));
        }
        writeln!(out, "{line}")?;
    }
    Ok(count)
}
