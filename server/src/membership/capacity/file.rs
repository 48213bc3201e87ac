//! Keeps the members' capacities in the data directory, so that a silent voter still counts after its peers have restarted.
//!
//! The file is never synced. If a power failure loses it, a peer's report restores it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Capacity, Report};
use crate::storage::file::Disk;
use crate::storage::small_file;

pub(crate) const NAME: &str = "capacity.json";
const FORMAT: u32 = 1;

/// The contents of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    format: u32,
    /// A restore or a recovery begins another ensemble, to which the file does not apply.
    ensemble: String,
    is_enforced: bool,
    members: BTreeMap<u64, Capacity>,
    /// Roughly the size of the data, for `quorate check`.
    pub(crate) stored_bytes: u64,
}

impl Stored {
    pub(crate) fn new(ensemble: u64, report: &Report, stored_bytes: u64) -> Self {
        // Four significant bits, so that the file rarely changes.
        let shift = stored_bytes.checked_ilog2().unwrap_or(0).max(23) - 3;
        Self {
            format: FORMAT,
            ensemble: format!("{ensemble:016x}"),
            is_enforced: report.is_enforced,
            members: report.members.clone(),
            stored_bytes: stored_bytes >> shift << shift,
        }
    }

    /// Returns `None` if there is no file, or it has a later format.
    pub(crate) fn read(disk: &dyn Disk, data_dir: &Path) -> io::Result<Option<Self>> {
        let bytes = small_file::read(disk, &data_dir.join(NAME))?;
        let stored: Option<Self> = bytes.map(|it| serde_json::from_slice(&it)).transpose()?;
        Ok(stored.filter(|it| it.format == FORMAT))
    }

    pub(crate) fn write(&self, disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
        small_file::write_unsynced(disk, &data_dir.join(NAME), &serde_json::to_vec(self)?)
    }

    /// Returns `None` if the file belongs to another ensemble. `stored` is the size of the data that the server has loaded.
    pub(crate) fn report(&self, ensemble: u64, stored: u64) -> Option<Report> {
        // Only release 0.5, which leaves the file as it is, lets the data grow that far.
        let is_outgrown = |it: &Capacity| {
            stored
                > it.bytes
                    .max(self.stored_bytes / 8 * 9)
                    .saturating_add(it.reserve_bytes())
        };
        (self.ensemble == format!("{ensemble:016x}")).then(|| Report {
            members: self.members.clone(),
            is_enforced: self.is_enforced && !self.members.values().any(is_outgrown),
            is_crowded: false,
        })
    }
}
