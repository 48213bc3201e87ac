//! The values of the past. A long value is compared by its digest, and is loaded only if the plan writes it.
//!
//! All values are taken from the history before the first write, because the restore's own writes can make the servers purge it.
//! Where memory is scarce, they wait in a temporary file, and are loaded in pieces.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, OnceLock, mpsc};

use bytes::Bytes;
use quorate_server::repair::history::Moment;
use quorate_server::repair::history::sequel::value_digest;
use quorate_state::{Digest, digest_in_stub};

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
    pub(super) found: OnceLock<HashMap<Digest, Found>>,
}

/// A value that was taken from the history.
pub(super) enum Found {
    InMemory(Bytes),
    /// At this offset.
    InFile(Arc<File>, u64),
}

/// Creates a file without a name in the temporary directory.
fn temporary_file() -> Option<File> {
    tempfile::tempfile().inspect_err(warn_of_memory).ok()
}

fn warn_of_memory(error: &io::Error) {
    say!(err: "warning: cannot write a temporary file in {} ({error}), so the values stay in memory, which may run out: set \
        TMPDIR to a writable directory", std::env::temp_dir().display());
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
        let bytes_max = own_memory::piece_bytes_max();
        if self.found.get().is_none() {
            let found = self.find(writes.iter_mut().filter_map(value_of), bytes_max)?;
            self.found.set(found).ok();
        }
        let (mut count, mut bytes) = (0, 0);
        for value in writes.iter_mut().map(value_of) {
            if bytes > bytes_max {
                break;
            }
            count += 1;
            let Some(value) = value else {
                continue;
            };
            let Value::Known { length, digest } = *value else {
                continue;
            };
            *value = Value::Loaded(match self.found.get().and_then(|it| it.get(&digest)) {
                Some(Found::InMemory(data)) => data.clone(),
                Some(Found::InFile(file, offset)) => {
                    let mut data = vec![0; length];
                    file.read_exact_at(&mut data, *offset).map_err(
                        |error| failure!(Other: "cannot read a temporary file: {error}"),
                    )?;
                    bytes += length as u64;
                    data.into()
                }
                None => unreachable!("every value was found before the first write"),
            });
        }
        Ok(count)
    }

    /// Takes `values` from the history. Beyond `bytes_max` they go into a temporary file, as far as one can be written.
    fn find<'a>(
        &self,
        values: impl Iterator<Item = &'a mut Value>,
        bytes_max: u64,
    ) -> Result<HashMap<Digest, Found>, Failure> {
        let (mut lengths, mut wanted, mut bytes) = (HashSet::new(), HashSet::new(), 0);
        for value in values {
            if let Value::Known { length, digest } = value
                && wanted.insert(*digest)
            {
                lengths.insert(*length);
                bytes += *length as u64;
            }
        }
        let count = wanted.len();
        if count == 0 {
            return Ok(HashMap::new());
        }
        let mut file = (bytes > bytes_max)
            .then(temporary_file)
            .flatten()
            .map(Arc::new);
        let ((sender, found), mut end) = (mpsc::channel(), 0);
        self.source
            .visit_values(self.past, self.login, move |value| {
                let digest = lengths.contains(&value.len()).then(|| value_digest(value));
                let Some(digest) = digest.filter(|it| wanted.remove(it)) else {
                    return;
                };
                file.take_if(|file| {
                    (&**file)
                        .write_all(value)
                        .inspect_err(warn_of_memory)
                        .is_err()
                });
                let place = match &file {
                    Some(file) => Found::InFile(Arc::clone(file), end),
                    None => Found::InMemory(Bytes::copy_from_slice(value)),
                };
                end += value.len() as u64;
                sender.send((digest, place)).ok();
            })?;
        let found: HashMap<_, _> = found.try_iter().collect();
        if found.len() < count {
            bail!(DataDirectory: "the history has changed while it was read");
        }
        Ok(found)
    }
}
