//! Items for the sibling crates. They have no stable API.

use std::fmt::Display;

/// Quotes `text` for a POSIX shell, if it needs that. Every message that prints a command uses this for its arguments.
pub fn shell_word(text: impl Display) -> String {
    let text = text.to_string();
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "/:._-".contains(it);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
