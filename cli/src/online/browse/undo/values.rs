//! The values of the past. A long value is compared by its digest, and is loaded only if the plan writes it.

use std::collections::{HashMap, HashSet};
use std::sync::mpsc;

use bytes::Bytes;
use quorate_server::internal::value_digest;
use quorate_state::internal::{Digest, digest_in_stub};

use crate::online::verb::*;

#[derive(Clone)]
pub(super) enum Value {
    Loaded(Bytes),
    Known { length: usize, digest: Digest },
}

/// Takes each value of a history.
pub(super) type Visit = Box<dyn FnMut(&[u8]) + Send>;

impl Value {
    /// `stored` is from a past state, in which long values are stubs if it `has_digests`.
    pub(super) fn of(stored: &[u8], has_digests: bool) -> Self {
        match digest_in_stub(stored).filter(|_| has_digests) {
            Some((length, digest)) => Self::Known { length, digest },
            None => Self::Loaded(Bytes::copy_from_slice(stored)),
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Loaded(bytes) => bytes.len(),
            Self::Known { length, .. } => *length,
        }
    }

    pub(super) fn equals(&self, other: &[u8]) -> bool {
        match self {
            Self::Loaded(bytes) => bytes == other,
            Self::Known { length, digest } => {
                *length == other.len() && *digest == value_digest(other)
            }
        }
    }

    pub(super) fn bytes(&self) -> &Bytes {
        match self {
            Self::Loaded(bytes) => bytes,
            Self::Known { .. } => unreachable!("a plan's values are loaded before its first write"),
        }
    }
}

/// Loads `values` from the history that `replay` shows to its argument.
pub(super) fn load(
    values: Vec<&mut Value>,
    replay: impl FnOnce(Visit) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut lengths, mut wanted) = (HashSet::new(), HashSet::new());
    for value in &values {
        if let Value::Known { length, digest } = value {
            lengths.insert(*length);
            wanted.insert(*digest);
        }
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let (sender, found) = mpsc::channel();
    replay(Box::new(move |value| {
        let digest = lengths.contains(&value.len()).then(|| value_digest(value));
        if let Some(digest) = digest.filter(|it| wanted.remove(it)) {
            sender.send((digest, Bytes::copy_from_slice(value))).ok();
        }
    }))?;
    let found: HashMap<Digest, Bytes> = found.try_iter().collect();
    for value in values {
        if let Value::Known { digest, .. } = value {
            let Some(bytes) = found.get(digest) else {
                bail!(DataDirectory: "the history has changed while it was read; nothing was written: run the command again");
            };
            *value = Value::Loaded(bytes.clone());
        }
    }
    Ok(())
}
