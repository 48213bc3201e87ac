//! Subtrees: looking through them, copying and comparing them, following them.

mod apart;
mod arguments;
mod contents;
pub(super) mod cp;
mod denied;
pub(super) mod diff;
pub(super) mod du;
pub(super) mod edit;
mod entry;
pub(super) mod find;
pub(super) mod grep;
mod lines;
mod pattern;
mod servers;
pub(super) mod tree;
mod walk;
pub(super) mod watch;
mod words;

pub(super) use self::arguments::path_of;
pub(super) use self::contents::Contents;
pub(super) use self::walk::{Walk, Znode, name};
pub(crate) use self::walk::{below, is_system, relative};
pub(super) use self::words::parse_size;

/// Returns true if `text` is a valid pattern for names.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzzing(text: &str) -> bool {
    pattern::glob(text).is_ok()
}
