//! Reads one transaction log.
//!
//! A log is a `FileHeader` followed by `checksum: i64 | length: i32 | bytes | 'B'` for each
//! transaction, and then by zeros that ZooKeeper preallocates. The log ends at the first position
//! without a complete record. If a complete record occurs later, the file is damaged. Depending on
//! the damage, ZooKeeper would either drop everything after it or fail to start.

use std::fs::File;
use std::path::PathBuf;

use quorate_protocol::Zxid;

use crate::error::LoadError;
use crate::folders::DataFile;
use crate::input::{Input, InputError};
use crate::progress::{Progress, Tracked};
use crate::records::{Change, FileHeader, TxnError, TxnHeader, VERSION, transaction};

mod tail;

use tail::Tail;

/// Size of the checksum and length fields.
const FRAME_BYTES: usize = 12;
/// The byte that terminates every record.
const END: u8 = b'B';

/// A log that is being read.
pub(crate) struct Log<'a> {
    pub(crate) path: PathBuf,
    input: Input<Tracked<'a, File>>,
    /// The size of the file when it was listed.
    bytes: u64,
    /// The length of the record returned last, which is not consumed yet.
    given: usize,
    /// The highest zxid read so far; initially the one before the log's first.
    newest: Zxid,
    /// The offset of the torn record at the end of the log, if any.
    pub(crate) torn_at: Option<u64>,
    /// Whether ZooKeeper appended to the log while it was being read.
    pub(crate) is_growing: bool,
}

impl<'a> Log<'a> {
    /// Opens a log. Returns `None` if the server crashed before writing the whole header.
    pub(crate) fn open(
        file: &DataFile,
        progress: &'a Progress<'a>,
    ) -> Result<Option<Self>, LoadError> {
        let path = file.path.clone();
        let inner = File::open(&path).map_err(LoadError::io(&path))?;
        let mut input = Input::new(Tracked { inner, progress });
        let header: FileHeader = match input.decode() {
            Ok(header) => header,
            Err(InputError::Short) => return Ok(None),
            Err(error) => return Err(LoadError::input(&path, 0, error)),
        };
        if header.magic != FileHeader::LOG {
            return Err(LoadError::Damaged {
                file: path,
                offset: 0,
                what: "invalid transaction log header".to_owned(),
            });
        }
        if header.version != VERSION {
            return Err(LoadError::Unknown {
                file: path,
                offset: 4,
                what: format!("format version {}", header.version),
            });
        }
        Ok(Some(Self {
            path,
            input,
            bytes: file.bytes,
            given: 0,
            newest: Zxid(file.zxid.0 - 1),
            torn_at: None,
            is_growing: false,
        }))
    }

    /// Returns the offset of the next transaction.
    pub(crate) fn position(&self) -> u64 {
        self.input.position() + self.given as u64
    }

    /// The next transaction; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<(TxnHeader, Change<'_>)>, LoadError> {
        self.input.take(std::mem::take(&mut self.given));
        let offset = self.input.position();
        let Some(length) = self
            .length()
            .map_err(|error| LoadError::input(&self.path, offset, error))?
        else {
            self.end(offset)?;
            return Ok(None);
        };
        self.given = length + 1;
        let record = self
            .input
            .exactly(length)
            .map_err(|error| LoadError::input(&self.path, offset, error))?;
        match transaction(&record[FRAME_BYTES..]) {
            Ok((header, change)) => {
                self.newest = self.newest.max(header.zxid);
                Ok(Some((header, change)))
            }
            Err(error) => Err(wrong(self.path.clone(), offset, &error)),
        }
    }

    /// Returns the length of the next record without its terminator, or `None` if no complete,
    /// valid record follows.
    fn length(&mut self) -> Result<Option<usize>, InputError> {
        let Some((checksum, length)) = tail::frame(self.input.peek(FRAME_BYTES)?) else {
            return Ok(None);
        };
        let bytes = FRAME_BYTES + length;
        if self.input.position() + bytes as u64 >= self.bytes {
            return Ok(None);
        }
        let record = self.input.peek(bytes + 1)?;
        let is_whole = record.len() > bytes
            && record[bytes] == END
            && simd_adler32::adler32(&&record[FRAME_BYTES..bytes]) == checksum;
        Ok(is_whole.then_some(bytes))
    }

    fn end(&mut self, offset: u64) -> Result<(), LoadError> {
        let tail = tail::examine(&self.path, offset, self.newest);
        match tail.map_err(LoadError::io(&self.path))? {
            Tail::Zeros => Ok(()),
            Tail::Torn => {
                self.torn_at = Some(offset);
                Ok(())
            }
            // The record was incomplete a moment ago, so ZooKeeper is still writing.
            Tail::Transaction { at } if at == offset => {
                self.is_growing = true;
                Ok(())
            }
            Tail::Transaction { at } => Err(LoadError::DamagedWithin {
                file: self.path.clone(),
                offset,
                next: at,
            }),
        }
    }
}

fn wrong(file: PathBuf, offset: u64, error: &TxnError) -> LoadError {
    let what = error.to_string();
    if error.is_unknown() {
        LoadError::Unknown { file, offset, what }
    } else {
        LoadError::Damaged { file, offset, what }
    }
}
