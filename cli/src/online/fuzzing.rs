//! The parts of [`crate::fuzzing`] that need the client commands' private parsers.

pub(crate) use super::browse::fuzzing as glob;
pub use super::cluster::fuzzing::server_output;
pub(crate) use super::znode::quota::fuzzing as stored_quota;
use super::{shell, znode};

/// Splits a line of the shell into words, and translates it from zkCli's syntax.
///
/// # Panics
///
/// If the words change when they are quoted and split again.
pub fn shell_line(line: &str) -> bool {
    let Ok(words) = shell::words::words(line) else {
        return false;
    };
    let quote = |word: &String| format!("'{}' ", word.replace('\'', r"'\''"));
    let quoted = String::from_iter(words.iter().map(quote));
    assert_eq!(shell::words::words(&quoted).as_ref(), Ok(&words));
    let has_arguments = words.len() > 1;
    !words.is_empty() && shell::fuzzing(words) && has_arguments
}

pub(crate) fn acl_entries(text: &str) -> bool {
    znode::acl::entries([&text.to_owned()]).is_ok()
}
