//! Requests of etcd's clients.

use prost::Message as _;

/// See [`quorate_etcd::fuzzing::request`].
pub fn etcd_request(input: &[u8]) -> bool {
    const FRAME_HEADER_BYTES: usize = 9;
    quorate_etcd::fuzzing::request(input);
    let [first, rest @ ..] = input else {
        return false;
    };
    match first % 3 {
        // Any sequence of fields decodes as the empty message.
        0 => !rest.is_empty() && <()>::decode(rest).is_ok(),
        1 => crate::is_json_object(rest),
        _ => rest.len() > FRAME_HEADER_BYTES,
    }
}
