//! Extracts a readable identity from the data that systems store in their leader's znode or key.

use serde_json::Value;

/// JSON fields that name the owner, with a label: Kafka, Pulsar, Solr, Helix, and Kubernetes' leader records.
const FIELDS: [(&str, &str); 5] = [
    ("brokerid", "broker "),
    ("serviceUrl", ""),
    ("node_name", ""),
    ("id", ""),
    ("holderIdentity", ""),
];

/// HBase puts this between its own header and a protobuf message.
const HBASE_MAGIC: &[u8] = b"PBUF";

const NESTING_MAX: usize = 3;

/// Returns the owner's name in `data`, or an empty string.
pub(super) fn of(data: &[u8]) -> String {
    let text = str::from_utf8(data).ok().map(str::trim_end);
    let is_text = |text: &&str| text.starts_with('{') || !text.contains(char::is_control);
    let Some(text) = text.filter(is_text) else {
        let magic = data
            .windows(HBASE_MAGIC.len())
            .position(|it| it == HBASE_MAGIC);
        let message = magic.map_or(data, |at| &data[at + HBASE_MAGIC.len()..]);
        let mut found = Vec::new();
        collect_strings(message, NESTING_MAX, &mut found);
        return found.join(" ");
    };
    // BookKeeper writes protobuf's text format.
    if let Some(bookie) = text.strip_prefix("bookieId: ") {
        return bookie.trim_matches('"').to_owned();
    }
    of_json(text).unwrap_or_else(|| text.to_owned())
}

fn of_json(text: &str) -> Option<String> {
    let json: Value = serde_json::from_str(text).ok()?;
    FIELDS
        .iter()
        .find_map(|(field, label)| match json.get(field)? {
            Value::String(name) => Some(format!("{label}{name}")),
            Value::Number(name) => Some(format!("{label}{name}")),
            _ => None,
        })
}

fn collect_strings<'a>(message: &'a [u8], depth: usize, found: &mut Vec<&'a str>) {
    for (_, field) in fields(message) {
        let Field::Bytes(bytes) = field else { continue };
        match str::from_utf8(bytes) {
            Ok(text) if !text.is_empty() && !text.contains(char::is_control) => found.push(text),
            _ if depth > 0 => collect_strings(bytes, depth - 1, found),
            _ => {}
        }
    }
}

/// The value of a protobuf field.
pub(super) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Iterates over the numbered fields of a protobuf message of unknown schema, up to the first that is neither a varint nor
/// length-delimited.
pub(super) fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, Field<'_>)> {
    let next = move || {
        let (tag, value) = (varint(&mut message)?, varint(&mut message)?);
        let field = match tag & 7 {
            0 => Field::Number(value),
            2 => Field::Bytes(message.split_off(..usize::try_from(value).ok()?)?),
            _ => return None,
        };
        Some((tag >> 3, field))
    };
    std::iter::from_fn(next).fuse()
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}
