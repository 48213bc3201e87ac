//! Counts what a member's database holds, without loading it and while etcd may be running.

use std::collections::HashMap;
use std::fs::File;
use std::hash::BuildHasher as _;
use std::path::Path;

use prost::Message as _;

use crate::Error;
use crate::bolt::Reader;
use crate::database::{KEYS, LEASES};
use crate::member::database_path;
use crate::proto::KeyValue;

/// A running etcd can overwrite pages during a walk, which then fails.
const ATTEMPTS: usize = 3;

/// The contents of an etcd database, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Census {
    /// All versions of all keys, including deletions.
    pub versions: u64,
    /// The size of their keys and values.
    pub data_bytes: u64,
    /// The versions that have a lease.
    pub leased_versions: u64,
    /// The size of the keys whose newest version has a lease.
    pub leased_key_bytes: u64,
    pub leases: u64,
}

impl Census {
    /// Reads the database in a member's data directory. It takes no lock, so the result is approximate while etcd writes.
    ///
    /// # Errors
    ///
    /// The database cannot be read, is damaged, or changes too quickly.
    pub fn take(data_dir: &Path) -> Result<Self, Error> {
        let path = database_path(data_dir);
        (1..ATTEMPTS).fold(Self::walk(&path), |last, _| {
            last.or_else(|_| Self::walk(&path))
        })
    }

    fn walk(path: &Path) -> Result<Self, Error> {
        let bolt = Reader::open(path, File::open(path).map_err(Error::io(path))?)?;
        let mut census = Self::default();
        // Indexed by the hash of the key, so that no key is copied. Versions are visited from oldest to newest.
        let mut leased_lengths: HashMap<u64, u64> = HashMap::new();
        bolt.for_each(KEYS, |_, value| {
            let stored = KeyValue::decode(value).map_err(|error| bolt.damaged(error))?;
            census.versions += 1;
            census.data_bytes += (stored.key.len() + stored.value.len()) as u64;
            let hash = leased_lengths.hasher().hash_one(&stored.key);
            if stored.lease == 0 {
                leased_lengths.remove(&hash);
            } else {
                census.leased_versions += 1;
                leased_lengths.insert(hash, stored.key.len() as u64);
            }
            Ok(())
        })?;
        census.leased_key_bytes = leased_lengths.values().sum();
        bolt.for_each(LEASES, |_, _| {
            census.leases += 1;
            Ok(())
        })?;
        Ok(census)
    }
}
