//! Reads a ZooKeeper snapshot.
//!
//! The layout is `FileHeader | sessions | ACLs | znodes | "/" | seal`. Version 3.6 appends the tree
//! digest and 3.9 the last zxid, each with its own seal. A seal is the Adler-32 checksum of
//! everything before it.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use flate2::read::MultiGzDecoder;
use quorate_protocol::{Acl, AclEntry, Id, Password, Perms, SessionId, jute};
use quorate_state::{AclId, StateBuilder, StoredZnode};

use crate::error::LoadError;
use crate::folders::{Compression, DataFile};
use crate::input::{Input, InputError};
use crate::owner::Owners;
use crate::progress::{Progress, Tracked};
use crate::records::{ENDS_FIRST, FileHeader, VERSION, ZnodeEntry, accepted, created};

mod snappy;

/// A seal is a checksum in eight bytes and the path `/`.
const SEAL_BYTES: usize = 8 + 5;

/// The number of the open ACL, which the snapshot's ACL list omits.
const OPEN_ACL: i64 = -1;

/// The contents of a snapshot. The default is the initial state, for use without a snapshot.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) builder: StateBuilder,
    /// ACLs that znodes refer to but the snapshot lacks. Those znodes were created, or given the
    /// ACL, while the snapshot was being written, and replaying the log repairs them.
    pub(crate) missing_acls: HashMap<i64, AclId>,
}

struct Reader<R> {
    input: Input<R>,
    builder: StateBuilder,
    owners: Owners,
    acls: HashMap<i64, AclId>,
    missing_acls: HashMap<i64, AclId>,
}

/// An error in a snapshot's contents.
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{0}")]
    Wrong(String),
    #[error("{0}")]
    Unknown(String),
}

/// Reads a snapshot and checks its seals.
pub(crate) fn read(file: &DataFile, progress: &Progress<'_>) -> Result<Loaded, LoadError> {
    let tracked = Tracked {
        inner: File::open(&file.path).map_err(LoadError::io(&file.path))?,
        progress,
    };
    let stream: Box<dyn Read + '_> = match file.compression {
        Compression::None => Box::new(tracked),
        Compression::Gzip => Box::new(MultiGzDecoder::new(tracked)),
        Compression::Snappy => Box::new(snappy::Decoder::new(tracked)),
    };
    let mut reader = Reader {
        input: Input::new(stream),
        builder: StateBuilder::new(),
        owners: Owners::default(),
        acls: HashMap::new(),
        missing_acls: HashMap::new(),
    };
    match reader.read() {
        Ok(()) => Ok(Loaded {
            builder: reader.builder,
            missing_acls: reader.missing_acls,
        }),
        Err(problem) => {
            let offset = reader.input.position();
            let path = file.path.clone();
            Err(match problem {
                Problem::Input(error) => LoadError::input(&file.path, offset, error),
                Problem::Wrong(what) => LoadError::Damaged {
                    file: path,
                    offset,
                    what,
                },
                Problem::Unknown(what) => LoadError::Unknown {
                    file: path,
                    offset,
                    what,
                },
            })
        }
    }
}

/// Returns true if the file ends like a snapshot, or begins like a compressed one. ZooKeeper makes
/// the same quick check.
pub(crate) fn seems_whole(file: &DataFile) -> Result<bool, LoadError> {
    let look = || -> io::Result<bool> {
        let mut contents = File::open(&file.path)?;
        let (from, expected): (_, &[u8]) = match file.compression {
            Compression::None => (SeekFrom::End(-5), b"\0\0\0\x01/"),
            Compression::Gzip => (SeekFrom::Start(0), &[0x1f, 0x8b]),
            Compression::Snappy => (SeekFrom::Start(0), &snappy::MAGIC),
        };
        if file.bytes < FileHeader::BYTES as u64 {
            return Ok(false);
        }
        contents.seek(from)?;
        let mut found = Vec::new();
        contents
            .take(expected.len() as u64)
            .read_to_end(&mut found)?;
        Ok(found == expected)
    };
    look().map_err(LoadError::io(&file.path))
}

impl<R: Read> Reader<R> {
    fn read(&mut self) -> Result<(), Problem> {
        let header: FileHeader = self.input.decode()?;
        if header.magic != FileHeader::SNAPSHOT {
            return Err(Problem::Wrong("invalid snapshot header".to_owned()));
        }
        if header.version != VERSION {
            let what = format!("format version {}", header.version);
            return Err(Problem::Unknown(what));
        }
        self.sessions()?;
        self.acls()?;
        while self.znode()? {}
        self.seal()?;
        self.trailer()
    }

    fn sessions(&mut self) -> Result<(), Problem> {
        let count: i32 = self.input.decode()?;
        for _ in 0..count {
            let (id, timeout_ms): (i64, i32) = self.input.decode()?;
            if id == ENDS_FIRST {
                continue;
            }
            let Some(id) = SessionId::new(id) else {
                return Err(Problem::Wrong("a session has the id 0".to_owned()));
            };
            self.owners.add(id);
            self.builder
                .open_session(id, Password::of_zookeeper(id), timeout_ms);
        }
        Ok(())
    }

    fn acls(&mut self) -> Result<(), Problem> {
        let open = self.builder.number_acl(vec![Acl::world(Perms::ALL)]);
        self.acls.insert(OPEN_ACL, open);
        let count: i32 = self.input.decode()?;
        for _ in 0..count {
            let (number, entries): (i64, Vec<AclEntry>) = self.input.decode()?;
            let id = self.builder.number_acl(accepted(entries));
            self.acls.insert(number, id);
        }
        Ok(())
    }

    /// Adds the next znode. Returns false at the end of the list.
    fn znode(&mut self) -> Result<bool, Problem> {
        let bytes = self.length_of_znode()?;
        let record = self.input.exactly(bytes)?;
        if record == b"\0\0\0\x01/" {
            self.input.take(bytes);
            return Ok(false);
        }
        let entry: ZnodeEntry<'_> = jute::decode(record).map_err(InputError::Jute)?;
        let acl = match self.acls.get(&entry.acl) {
            Some(acl) => *acl,
            None => *self
                .missing_acls
                .entry(entry.acl)
                .or_insert_with(|| self.builder.number_acl(placeholder(entry.acl))),
        };
        let stat = entry.stat;
        let stored = StoredZnode {
            data: entry.data,
            acl,
            kind: self.owners.kind(stat.owner),
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            aversion: stat.aversion,
            children_created: created(stat.cversion),
            pzxid: stat.pzxid,
        };
        self.builder
            .add(&entry.path, &stored)
            .map_err(|error| Problem::Wrong(format!("znode {:?}: {error}", entry.path)))?;
        self.input.take(bytes);
        Ok(true)
    }

    /// Returns the size of the next record, from the length prefixes of its path and data. The
    /// terminator is the path `/` alone.
    fn length_of_znode(&mut self) -> Result<usize, Problem> {
        let length = |four: &[u8]| -> Result<usize, Problem> {
            match jute::decode::<i32>(four).map_err(InputError::Jute)? {
                -1 => Ok(0),
                length => usize::try_from(length)
                    .map_err(|_| Problem::Wrong(format!("length {length} is negative"))),
            }
        };
        let path = 4 + length(self.input.exactly(4)?)?;
        if self.input.exactly(path)? == b"\0\0\0\x01/" {
            return Ok(path);
        }
        let data = length(&self.input.exactly(path + 4)?[path..])?;
        Ok(path + 4 + data + ZnodeEntry::TAIL_BYTES)
    }

    fn seal(&mut self) -> Result<(), Problem> {
        let computed = self.input.checksum();
        let (written, path): (i64, String) = self.input.decode()?;
        if written != i64::from(computed) || path != "/" {
            return Err(Problem::Wrong("checksum mismatch".to_owned()));
        }
        Ok(())
    }

    /// Reads the sections that later versions append. Only their seals matter.
    fn trailer(&mut self) -> Result<(), Problem> {
        /// An upper bound on the trailer's size.
        const MAX: usize = 4096;
        const LAST_ZXID: usize = 8 + SEAL_BYTES;
        let left = self.input.peek(MAX).map_err(InputError::Io)?.len();
        if !matches!(left, 0 | LAST_ZXID) {
            let (_zxid, version): (i64, i32) = self.input.decode()?;
            // The first version wrote the digest as text.
            if version < 2 {
                let _digest: Option<String> = self.input.decode()?;
            } else {
                let _digest: i64 = self.input.decode()?;
            }
            self.seal()?;
        }
        if self.input.peek(MAX).map_err(InputError::Io)?.len() == LAST_ZXID {
            let _last_zxid: i64 = self.input.decode()?;
            self.seal()?;
        }
        match self.input.peek(1).map_err(InputError::Io)? {
            [] => Ok(()),
            _ => Err(Problem::Unknown(
                "data after the end of the snapshot".to_owned(),
            )),
        }
    }
}

/// Returns a stand-in for a missing ACL. It grants no access, and must be unused by the end of the
/// log.
fn placeholder(number: i64) -> Vec<Acl> {
    let id = Id::new("missing", number.to_string());
    vec![Acl::accepted_elsewhere(Perms(0), id)]
}
