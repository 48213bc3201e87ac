//! The last file of a backup: what is in it, and when it was made. Without it a backup is incomplete.

use serde::{Deserialize, Serialize};

use crate::storage::Identity;

/// The newest format that this program reads, and the one it writes.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The manifest's name in the archive.
pub(super) const NAME: &str = "backup.json";
/// The longest one that is read: enough for more segments than any server keeps.
pub(super) const BYTES_MAX: u64 = 16 << 20;

/// The contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// `FORMAT_VERSION`.
    pub quorate_backup: u32,
    /// The ensemble's id in hexadecimal, as everywhere else where people read it.
    pub ensemble: String,
    /// The server whose files these are.
    pub server: u64,
    /// The last entry's zxid.
    pub zxid: i64,
    /// When it was made, in milliseconds since 1970, by the clock of that machine.
    pub time_ms: i64,
    /// All other files, in their order.
    pub files: Vec<StoredFile>,
    /// The CRC32C of the manifest itself, with 0 in this place.
    pub crc32c: u32,
}

/// One file of the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Its name in the data directory.
    pub name: String,
    /// Its length there.
    pub bytes: u64,
    /// How many of them are stored. The rest are zeros.
    pub stored: u64,
    /// The CRC32C of those that are stored.
    pub crc32c: u32,
}

impl Manifest {
    pub(super) fn new(identity: Identity, zxid: i64, time_ms: i64, files: Vec<StoredFile>) -> Self {
        let mut manifest = Self {
            quorate_backup: FORMAT_VERSION,
            ensemble: format!("{:016x}", identity.cluster),
            server: identity.server,
            zxid,
            time_ms,
            files,
            crc32c: 0,
        };
        manifest.crc32c = manifest.checksum();
        manifest
    }

    /// Whether it is a backup of that server.
    pub(super) fn is_of(&self, identity: Identity) -> bool {
        self.ensemble == format!("{:016x}", identity.cluster) && self.server == identity.server
    }

    pub(super) fn is_whole(&self) -> bool {
        let mut unsigned = self.clone();
        unsigned.crc32c = 0;
        unsigned.checksum() == self.crc32c
    }

    /// Lines, so that people can read it.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut text = serde_json::to_vec_pretty(self).expect("numbers and strings become JSON");
        text.push(b'\n');
        text
    }

    fn checksum(&self) -> u32 {
        let text = serde_json::to_vec(self).expect("numbers and strings become JSON");
        crc32c::crc32c(&text)
    }
}
