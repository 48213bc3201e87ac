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
pub(super) mod undo;
mod walk;
pub(super) mod watch;
mod words;

pub(super) use self::walk::{Walk, name};
pub(crate) use self::walk::{below, is_system, relative};
pub(super) use self::words::parse_size;
