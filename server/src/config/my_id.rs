//! The file `myid` in the data directory, which has this server's id.
//!
//! It contains one number. ZooKeeper reads the first line; here blank lines before
//! it are skipped. A number with other text beside it is refused, as it is ambiguous.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::encoding;
use super::error::{ConfigError, quotable};
use super::value::{SERVER_ID_MAX, bare};

/// More than a number and a newline is no `myid`.
const BYTES_MAX: u64 = 1024;

/// `None` if there is no such file.
pub(super) fn read_my_id(path: &Path) -> Result<Option<u8>, ConfigError> {
    let fail = |reason: String| ConfigError::MyId {
        path: path.to_owned(),
        reason,
    };
    let absent = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    match read {
        Ok(_) => {}
        Err(error) if absent(error.kind()) => return Ok(None),
        Err(error) => return Err(fail(format!("cannot be read ({error}): check permissions"))),
    }
    let text = encoding::decode(&bytes).map_err(|garbled| fail(garbled.reason.to_owned()))?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    let Some(line) = line else {
        return Err(fail(
            "is empty: write this server's id (the N of its server.N line, 0 to 254) to the file"
                .to_owned(),
        ));
    };
    match bare(line).parse::<u8>() {
        Ok(id) if id <= SERVER_ID_MAX => Ok(Some(id)),
        _ => Err(fail(format!(
            "contains \"{}\", which is not a server id: the file must contain only a number from 0 to 254",
            quotable(line)
        ))),
    }
}
