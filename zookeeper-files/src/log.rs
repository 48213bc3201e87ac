//! Reading one transaction log.
//!
//! `FileHeader`, then for each transaction `checksum: i64 | length: i32 | bytes | 'B'`. The file is
//! longer than that: ZooKeeper fills it with zeros ahead of time. The transactions end where no whole
//! one follows. If there is one further on, the file is damaged; ZooKeeper would go on without what
//! comes after the damage, or not start, depending on what it reads there.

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

/// Checksum and length.
const FRAME_BYTES: usize = 12;
/// Stands behind every transaction.
const END: u8 = b'B';

/// A log that is being read.
pub(crate) struct Log<'a> {
    pub(crate) path: PathBuf,
    input: Input<Tracked<'a, File>>,
    /// Of the file.
    bytes: u64,
    /// The length of the record that was given away last.
    given: usize,
    /// The latest transaction so far, or the one before the first.
    newest: Zxid,
    /// Where the log ends in a torn record.
    pub(crate) torn_at: Option<u64>,
    /// Whether ZooKeeper has written to it meanwhile.
    pub(crate) is_growing: bool,
}

impl<'a> Log<'a> {
    /// `None`: the server died before it had written the header.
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

    /// Where the next transaction begins.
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

    /// Of the next record, without its last byte; `None` if no whole one follows.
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
            // It was not whole a moment ago.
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
