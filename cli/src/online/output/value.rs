//! Znodes as programs get them: the names of their fields are the same in every command.

use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_client::Stat;
use serde::Serialize;

use crate::shared::lines::{Hex, LAST_MS, readable, time};

/// The fields of a stat, for a record that has it flattened.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StatValue {
    pub(crate) version: i32,
    pub(crate) cversion: i32,
    pub(crate) aversion: i32,
    pub(crate) data_length: i32,
    pub(crate) num_children: i32,
    pub(crate) ctime: String,
    pub(crate) mtime: String,
    pub(crate) czxid: Hex,
    pub(crate) mzxid: Hex,
    pub(crate) pzxid: Hex,
    /// The session that an ephemeral znode ends with.
    pub(crate) ephemeral_owner: Option<Hex>,
}

impl StatValue {
    /// As far as clients can see: containers and znodes with a time to live look persistent.
    pub(crate) fn kind(&self) -> &'static str {
        match self.ephemeral_owner {
            Some(_) => "ephemeral",
            None => "persistent",
        }
    }
}

impl From<&Stat> for StatValue {
    fn from(stat: &Stat) -> Self {
        Self {
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            data_length: stat.data_length,
            num_children: stat.num_children,
            ctime: time_text(stat.ctime),
            mtime: time_text(stat.mtime),
            czxid: Hex(stat.czxid.0),
            mzxid: Hex(stat.mzxid.0),
            pzxid: Hex(stat.pzxid.0),
            ephemeral_owner: Some(Hex(stat.ephemeral_owner)).filter(|owner| owner.0 != 0),
        }
    }
}

/// Data: `text` if people can read them, else `base64`. Neither: the znode has none (null).
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct DataValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) base64: Option<String>,
}

impl DataValue {
    pub(crate) fn new(data: Option<&[u8]>) -> Self {
        let text = data.and_then(readable).map(str::to_owned);
        let base64 = data.filter(|_| text.is_none());
        Self {
            text,
            base64: base64.map(|data| STANDARD.encode(data)),
        }
    }
}

/// Milliseconds since 1970 as RFC 3339 has them. A server may send any number.
pub(crate) fn time_text(ms: i64) -> String {
    let time = time(ms.clamp(0, LAST_MS)).unwrap_or(UNIX_EPOCH);
    humantime::format_rfc3339_millis(time).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_is_some_time() {
        for (ms, expected) in [
            (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
            (-5, "1970-01-01T00:00:00.000Z"),
            (i64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(time_text(ms), expected);
        }
    }
}
