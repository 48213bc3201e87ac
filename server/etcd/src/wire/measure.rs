//! Estimates the memory that decoding a request would take, without allocating any.
//!
//! Two bytes on the wire can become a structure of several hundred, so the size of a request says little about it.

use super::shape::Shape;

/// prost's own limit on nesting.
const DEPTH_MAX: usize = 100;
/// A JSON object takes one node of a map and then a message. Each further item takes a value and a name.
const JSON_OBJECT_BYTES: usize = 1_024;
const JSON_ITEM_BYTES: usize = 64;
/// A list starts with capacity for four values.
const JSON_LIST_BYTES: usize = 128;

/// Returns `None` for a malformed message. prost must not see one: it decodes a field that overruns its parent before it
/// reports the error.
pub(super) fn protobuf<M: Shape>(mut bytes: &[u8], depth: usize) -> Option<usize> {
    if depth > DEPTH_MAX {
        return None;
    }
    let mut total = 0;
    while !bytes.is_empty() {
        let key = prost::decode_length_delimiter(&mut bytes).ok()?;
        // The wire types of <https://protobuf.dev/programming-guides/encoding/>.
        let length = match key & 7 {
            0 => 1 + bytes.iter().position(|byte| *byte < 0x80)?,
            1 => 8,
            2 => prost::decode_length_delimiter(&mut bytes).ok()?,
            // The start and end of a group. Decoding skips its fields, so counting them only overestimates.
            3 | 4 => 0,
            5 => 4,
            _ => return None,
        };
        let payload = bytes.split_off(..length)?;
        if key & 7 == 2 {
            total += M::decoded_field_bytes(key >> 3, payload, depth)?;
        }
    }
    Some(total)
}

/// The punctuation of JSON text outside strings, with its offsets.
fn punctuation(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    text.iter().copied().enumerate().filter(move |(_, byte)| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            b'{' | b'}' | b'[' | b']' | b',' => return !is_in_string,
            _ => {}
        }
        false
    })
}

pub(super) fn json(text: &[u8]) -> usize {
    let weights = punctuation(text).map(|(_, byte)| match byte {
        b'{' => JSON_OBJECT_BYTES,
        b'[' => JSON_LIST_BYTES,
        b',' => JSON_ITEM_BYTES,
        _ => 0,
    });
    text.len() + weights.sum::<usize>()
}

/// The length of the first object in a sequence of JSON objects, or of the whole text if it has no complete object.
pub(crate) fn first_json_object(text: &[u8]) -> usize {
    let mut depth = 0_isize;
    let end = punctuation(text).find(|(_, byte)| {
        depth += isize::from(*byte == b'{') - isize::from(*byte == b'}');
        *byte == b'}' && depth == 0
    });
    end.map_or(text.len(), |(offset, _)| offset + 1)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::wire::{PutRequest, RequestOp, TxnRequest};

    #[test]
    fn nested_operations_are_counted_and_values_are_not() {
        let put = RequestOp {
            request_put: Some(PutRequest {
                value: b"\x12\0".repeat(1_000).into(),
                lease: -1,
                ..PutRequest::default()
            }),
            ..RequestOp::default()
        };
        let txn = |op: RequestOp, count| TxnRequest {
            failure: vec![op; count],
            ..TxnRequest::default()
        };
        let nested = RequestOp {
            request_txn: Some(txn(put, 5)),
            ..RequestOp::default()
        };
        let measured = protobuf::<TxnRequest>(&txn(nested, 3).encode_to_vec(), 0);
        assert_eq!(measured, Some(18 * size_of::<RequestOp>()));
    }

    #[test]
    fn a_field_that_overruns_its_parent_is_malformed() {
        let overrun = b"\x12\x02\x22\x04\x12\0\x12\0";
        assert_eq!(protobuf::<TxnRequest>(overrun, 0), None);
    }

    #[test]
    fn punctuation_in_json_strings_is_ignored() {
        let first = br#" {"a":"}\"{\\","b":{}}"#;
        assert_eq!(
            first_json_object(&[first, &b"{}"[..]].concat()),
            first.len()
        );
        assert_eq!(
            json(first),
            first.len() + 2 * JSON_OBJECT_BYTES + JSON_ITEM_BYTES
        );
    }
}
