//! Znodes that our recipes read and strangers may have written.

use quorate_recipes::fuzzing;

/// Any data or names: the first byte says which.
pub fn recipe_records(input: &[u8]) -> bool {
    let Some((first, data)) = input.split_first() else {
        return false;
    };
    match first % 6 {
        0 => fuzzing::record(data),
        1 => fuzzing::instance(data),
        2 => fuzzing::marks(data),
        3 => fuzzing::integer(data),
        4 => fuzzing::revocation(data),
        _ => fuzzing::names(&String::from_utf8_lossy(data)),
    }
    match first % 6 {
        0..=2 => crate::is_json_object(data),
        // These are single words, which may be rejected at their first byte.
        3 | 4 => false,
        // A name has a sequence number.
        _ => data.windows(10).any(|it| it.iter().all(u8::is_ascii_digit)),
    }
}
