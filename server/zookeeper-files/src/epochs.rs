//! The epochs that a server of an ensemble notes beside its snapshots.

use std::fs;
use std::io;
use std::path::Path;

use quorate_protocol::Zxid;

use crate::error::LoadError;

pub(crate) const CURRENT: &str = "currentEpoch";
pub(crate) const ACCEPTED: &str = "acceptedEpoch";

/// The epoch of a zxid: its high half.
pub(crate) fn epoch_of(zxid: Zxid) -> i64 {
    zxid.0 >> 32
}

/// The current and the accepted epoch. A server alone needs no files for them; a server that died when
/// it joined a new leader may have noted less than its last transaction shows.
pub(crate) fn read(folder: &Path, last_zxid: Zxid) -> Result<(i64, i64), LoadError> {
    let least = epoch_of(last_zxid);
    let current = read_one(&folder.join(CURRENT))?.map_or(least, |epoch| epoch.max(least));
    let accepted = read_one(&folder.join(ACCEPTED))?.map_or(current, |epoch| epoch.max(current));
    Ok((current, accepted))
}

fn read_one(file: &Path) -> Result<Option<i64>, LoadError> {
    let text = match fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LoadError::io(file)(error)),
    };
    let epoch = std::str::from_utf8(&text)
        .ok()
        .and_then(|text| text.trim().parse().ok());
    match epoch {
        Some(epoch) => Ok(Some(epoch)),
        None => Err(LoadError::Damaged {
            file: file.to_owned(),
            offset: 0,
            what: "the file does not contain a number".to_owned(),
        }),
    }
}
