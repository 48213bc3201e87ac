//! Ranges of keys, as every request of etcd's API names them.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An empty `end` means the one key, a zero byte all keys from it on; any other is the first key that is not meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Keys {
    pub key: Bytes,
    pub end: Bytes,
}

impl Keys {
    pub fn one(key: Bytes) -> Self {
        let end = Bytes::new();
        Self { key, end }
    }

    /// All keys that begin so.
    pub fn with_prefix(prefix: Bytes) -> Self {
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => vec![0],
        };
        let key = match prefix.is_empty() {
            true => Bytes::from_static(&[0]),
            false => prefix,
        };
        let end = end.into();
        Self { key, end }
    }

    /// Whether no key can be among them.
    pub fn is_empty(&self) -> bool {
        matches!(self.upper(), Bound::Excluded(end) if *end <= *self.key)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        *key >= *self.key && !self.ends_before(key)
    }

    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        match self.upper() {
            Bound::Included(last) => last < key,
            Bound::Excluded(end) => end <= key,
            Bound::Unbounded => false,
        }
    }

    /// For the range of a map, which takes none that ends before it begins.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let upper = match self.is_empty() {
            true => Bound::Excluded(&*self.key),
            false => self.upper(),
        };
        (Bound::Included(&self.key), upper)
    }

    /// The first key behind them, if there is one.
    pub(super) fn after(&self) -> Option<Vec<u8>> {
        match self.upper() {
            Bound::Included(last) => Some([last, &[0]].concat()),
            Bound::Excluded(end) => Some(end.to_vec()),
            Bound::Unbounded => None,
        }
    }

    fn upper(&self) -> Bound<&[u8]> {
        match &*self.end {
            [] => Bound::Included(&self.key),
            [0] => Bound::Unbounded,
            end => Bound::Excluded(end),
        }
    }
}
