//! Keeps the table in the data directory, so that confirmations outlast a restart of all servers.
//!
//! The file is never synced. If a power failure loses it, the members confirm again, or a peer's table restores it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::table::Records;
use crate::health::Health;
use crate::storage::file::Disk;
use crate::storage::small_file;
use crate::system::tasks;

const NAME: &str = "member-versions.json";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    /// A restore or a recovery begins another ensemble, whose members have confirmed nothing.
    ensemble: String,
    members: Records,
}

#[derive(Clone)]
struct File {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    ensemble: String,
}

impl File {
    fn new(disk: Arc<dyn Disk>, data_dir: &Path, ensemble: u64) -> Self {
        Self {
            disk,
            path: data_dir.join(NAME),
            ensemble: format!("{ensemble:016x}"),
        }
    }

    fn load(&self) -> io::Result<Records> {
        let Some(bytes) = small_file::read(&*self.disk, &self.path)? else {
            return Ok(Records::new());
        };
        let stored: Stored = serde_json::from_slice(&bytes)?;
        let is_usable = stored.format == FORMAT && stored.ensemble == self.ensemble;
        Ok(if is_usable {
            stored.members
        } else {
            Records::new()
        })
    }

    fn save(&self, members: Records) -> io::Result<()> {
        let stored = Stored {
            format: FORMAT,
            ensemble: self.ensemble.clone(),
            members,
        };
        small_file::write_unsynced(&*self.disk, &self.path, &serde_json::to_vec(&stored)?)
    }
}

/// Loads the table, and then saves each change. Runs until it is dropped.
pub(crate) async fn keep(
    health: Arc<Health>,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
) -> io::Result<()> {
    let file = File::new(disk, &data_dir, health.membership.id);
    let (reader, path) = (file.clone(), file.path.display());
    let mut saved = tasks::blocking(move || reader.load()).await?.unwrap_or_else(|error| {
        tracing::warn!(%path, %error, "cannot read which features the members support; they will confirm them again");
        Records::new()
    });
    health.features.table.lock().on_hearsay(saved.clone());
    super::publish(&health);
    let mut published = health.features.published.subscribe();
    loop {
        let records = published.wait_for(|it| it.records != saved).await;
        saved = records.map_err(io::Error::other)?.records.clone();
        let (writer, records) = (file.clone(), saved.clone());
        if let Err(error) = tasks::blocking(move || writer.save(records)).await? {
            tracing::warn!(%path, %error, "cannot save which features the members support; after a restart, they may have to confirm them again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{Record, Versions};
    use super::*;
    use crate::storage::file::RealDisk;

    #[test]
    fn format_1_is_read_and_written_and_belongs_to_one_ensemble() {
        let sample = include_str!("samples/member-versions-1.json");
        let directory = tempfile::tempdir().unwrap();
        let file = |ensemble| File::new(Arc::new(RealDisk), directory.path(), ensemble);
        assert_eq!(file(0xab).load().unwrap(), Records::new());
        std::fs::write(directory.path().join(NAME), sample).unwrap();
        let records = file(0xab).load().unwrap();
        let versions = [1, 2, 4]
            .into_iter()
            .fold(Versions::BASE, |all, it| all.with(it, true));
        assert_eq!(
            records[&3],
            Record {
                versions,
                answered_ms: 4
            }
        );
        assert!((1..=5).all(|version| records[&2].versions.contains(version)));
        assert_eq!(file(0xac).load().unwrap(), Records::new());

        file(0xab).save(records).unwrap();
        let written = std::fs::read_to_string(directory.path().join(NAME)).unwrap();
        assert_eq!(written, sample.trim());
    }
}
