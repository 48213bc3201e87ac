//! Orders the names of periods, and reads the numbers in them.

use std::cmp::Ordering;

/// Orders two period names as text, comparing embedded numbers by value: `2026-W9` sorts before
/// `2026-W10` and equals `2026-W09`.
pub(crate) fn compare(one: &str, other: &str) -> Ordering {
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
    loop {
        let order = match (number(one), number(other)) {
            (Some((digits, rest)), Some((other_digits, other_rest))) => {
                (one, other) = (rest, other_rest);
                let longer = digits.len().cmp(&other_digits.len());
                longer.then_with(|| digits.cmp(other_digits))
            }
            _ => match (one.split_first(), other.split_first()) {
                (Some((first, rest)), Some((other_first, other_rest))) => {
                    (one, other) = (rest, other_rest);
                    first.cmp(other_first)
                }
                (first, other_first) => return first.is_some().cmp(&other_first.is_some()),
            },
        };
        if order.is_ne() {
            return order;
        }
    }
}

/// Splits `text` into its leading digits, without leading zeros, and the remainder.
fn number(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = text.split_at(count);
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    (count > 0).then_some((&digits[zeros..], rest))
}

/// Returns the numbers in `name`, or `None` if one has more than four significant digits.
pub(crate) fn numbers(name: &str) -> Option<Vec<i64>> {
    let digits = name.split(|it: char| !it.is_ascii_digit());
    let value = |digits: &str| digits.parse().ok().filter(|it| *it <= 9999);
    digits.filter(|it| !it.is_empty()).map(value).collect()
}
