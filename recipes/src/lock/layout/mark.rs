//! The mark at the start of a contender's name, which is unique and shows which library created the znode.

/// Splits one of this crate's names after `_c_MARK-`.
pub(crate) fn split_mark(name: &str) -> Option<(&str, &str)> {
    let (digits, rest) = name.strip_prefix("_c_")?.split_once('-')?;
    is_hexadecimal(digits, 32).then(|| name.split_at(name.len() - rest.len()))
}

/// Whether a contender's name was given by us.
pub(crate) fn is_ours(name: &str) -> bool {
    split_mark(name).is_some()
}

/// Whether a contender's name was given by Curator: its mark is a UUID with hyphens, ours has none.
pub(crate) fn is_curators(name: &str) -> bool {
    let mark = name.strip_prefix("_c_").and_then(|rest| rest.get(..36));
    mark.is_some_and(|mark| mark.bytes().filter(|byte| *byte == b'-').count() == 4)
}

pub(crate) fn is_hexadecimal(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
