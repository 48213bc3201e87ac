//! The values of the past. A long value is compared by its digest, and is loaded only if the plan writes it.
//!
//! Where memory is scarce, the values are loaded in pieces, each with its own replay of the history.

use std::collections::{HashMap, HashSet};
use std::sync::mpsc;

use bytes::Bytes;
use quorate_server::internal::value_digest;
use quorate_server::repair::history::Moment;
use quorate_state::internal::{Digest, digest_in_stub};

use super::own_memory;
use crate::online::verb::*;
use crate::shared::admin_port::Login;
use crate::shared::history_source::HistorySource;

#[derive(Clone)]
pub(super) enum Value {
    Loaded(Bytes),
    Known { length: usize, digest: Digest },
}

/// Where the values of a moment are.
pub(super) struct Loader<'a> {
    pub(super) source: &'a HistorySource,
    /// The moment, and the absolute path or the prefix.
    pub(super) past: (Moment, &'a str),
    pub(super) login: &'a dyn Login,
}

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

    /// Frees a value that has been written.
    pub(super) fn release(&mut self) {
        let (length, digest) = (self.len(), Digest::default());
        *self = Self::Known { length, digest };
    }

    pub(super) fn bytes(&self) -> &Bytes {
        match self {
            Self::Loaded(bytes) => bytes,
            Self::Known { .. } => unreachable!("a value is loaded before it is written"),
        }
    }
}

impl Loader<'_> {
    /// Loads the values of the first `writes`, as far as memory allows. Returns the number of those writes, which is 0 only if
    /// there are none.
    pub(super) fn load_piece<T>(
        &self,
        writes: &mut [T],
        value_of: fn(&mut T) -> Option<&mut Value>,
    ) -> Result<usize, Failure> {
        let (mut piece, mut count, mut bytes) = (Vec::new(), 0, 0);
        let bytes_max = own_memory::piece_bytes_max();
        for value in writes.iter_mut().map(value_of) {
            if bytes > bytes_max {
                break;
            }
            count += 1;
            if let Some(value @ Value::Known { .. }) = value {
                bytes += value.len() as u64;
                piece.push(value);
            }
        }
        self.load(piece).map(|()| count)
    }

    fn load(&self, values: Vec<&mut Value>) -> Result<(), Failure> {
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
        self.source
            .visit_values(self.past, self.login, move |value| {
                let digest = lengths.contains(&value.len()).then(|| value_digest(value));
                if let Some(digest) = digest.filter(|it| wanted.remove(it)) {
                    sender.send((digest, Bytes::copy_from_slice(value))).ok();
                }
            })?;
        let found: HashMap<Digest, Bytes> = found.try_iter().collect();
        for value in values {
            if let Value::Known { digest, .. } = value {
                let Some(bytes) = found.get(digest) else {
                    bail!(DataDirectory: "the history has changed while it was read");
                };
                *value = Value::Loaded(bytes.clone());
            }
        }
        Ok(())
    }
}
