//! The files of `etcdctl snapshot save`: a database, followed by its SHA-256.

mod records;

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use prost::Message;
use quorate_state::State;
use quorate_state::kv::{Access, Auth, View};
use sha2::{Digest, Sha256};

use self::records::{Records, revision_key};
use crate::Error;
use crate::bolt::{self, Writer};
use crate::database::{
    ALARMS, AUTH, AUTH_ENABLED, AUTH_REVISION, CLUSTER, Database, FINISHED_COMPACTION, KEYS,
    LEASES, MEMBERS, META, REMOVED_MEMBERS, ROLES, SCHEDULED_COMPACTION, STORAGE_VERSION, USERS,
    open_locked,
};
use crate::proto::{AlarmMember, Permission, Role, User, UserAddOptions};

/// The oldest storage version. Later ones have the same schema, and etcd 3.6 refuses to start on them.
const WRITTEN_VERSION: &str = "3.6.0";
const HASH_BYTES: u64 = 32;
/// A database is a multiple of this, so the length of a file shows whether it has a hash.
const SECTOR_BYTES: u64 = 512;

/// Returns true if the file starts like an etcd snapshot or database. It may still be damaged.
pub fn is_snapshot(path: &Path) -> bool {
    path.is_file() && File::open(path).is_ok_and(|file| bolt::has_magic(&file))
}

/// Loads a file from `etcdctl snapshot save`, or a copy of a member's `member/snap/db`.
///
/// A copy has no checksum, and lacks the writes that were only in the member's WAL. The store has a new secret, so clients
/// must authenticate again.
///
/// # Errors
///
/// [`Error`].
pub fn load_snapshot(path: &Path) -> Result<State, Error> {
    let file = open_locked(path)?;
    let bytes = file.metadata().map_err(Error::io(path))?.len();
    match bytes % SECTOR_BYTES {
        0 => {}
        HASH_BYTES if has_valid_hash(&file, bytes).map_err(Error::io(path))? => {}
        HASH_BYTES => return Err(Error::damaged(path, "it fails its SHA-256 check")),
        _ => return Err(Error::damaged(path, "it is truncated")),
    }
    Database::open(path, file)?.load()?.finish(path)
}

fn has_valid_hash(file: &File, bytes: u64) -> io::Result<bool> {
    let mut input = BufReader::with_capacity(1 << 16, file);
    let (mut hasher, mut stored) = (Sha256::new(), [0; 32]);
    let mut database = input.by_ref().take(bytes - HASH_BYTES);
    while let chunk @ [_, ..] = database.fill_buf()? {
        hasher.update(chunk);
        let length = chunk.len();
        database.consume(length);
    }
    input.read_exact(&mut stored)?;
    Ok(hasher.finalize()[..] == stored)
}

/// A key-value store as a snapshot file that etcd 3.4 to 3.7 can restore. [Read](Read) it to get the file.
///
/// It shares the keys and values with the store, and adds 4 bytes of memory per version and about 2% of the file's size.
/// Versions that the store frees meanwhile stay in memory until it is dropped.
pub struct Snapshot {
    writer: Writer<Records>,
    /// Taken when the database has ended.
    hasher: Option<Sha256>,
    buffer: Vec<u8>,
    /// The bytes of the buffer that were already read.
    consumed: usize,
}

impl Snapshot {
    /// Lays out the file. This visits and sorts all versions, but reads no values.
    #[expect(clippy::needless_pass_by_value, reason = "a released signature")]
    pub fn new(view: View) -> Self {
        let auth = view.auth();
        let no_space = AlarmMember {
            member_id: 0,
            alarm: AlarmMember::NO_SPACE,
        };
        let alarm = view.is_full().then(|| (no_space.encode_to_vec(), vec![]));
        let status = [
            (AUTH_ENABLED.into(), vec![auth.is_enabled().into()]),
            (AUTH_REVISION.into(), auth.revision().to_be_bytes().into()),
        ];
        let compaction = [FINISHED_COMPACTION, SCHEDULED_COMPACTION]
            .map(|name| (name.into(), revision_key(view.compacted())));
        let compaction = compaction.into_iter().filter(|_| view.compacted() > 0);
        let meta = compaction.chain([(STORAGE_VERSION.into(), WRITTEN_VERSION.into())]);
        // A restore sets the members and the consistent index.
        let writer = Writer::new(vec![
            (ALARMS, Records::sorted(alarm)),
            (AUTH, Records::sorted(status)),
            (
                ROLES,
                Records::sorted(auth.roles().map(|name| role(auth, name))),
            ),
            (
                USERS,
                Records::sorted(auth.users().map(|name| user(auth, name))),
            ),
            (CLUSTER, Records::sorted([])),
            (KEYS, Records::versions(&view)),
            (LEASES, Records::leases(&view)),
            (MEMBERS, Records::sorted([])),
            (REMOVED_MEMBERS, Records::sorted([])),
            (META, Records::sorted(meta)),
        ]);
        Self {
            writer,
            hasher: Some(Sha256::new()),
            buffer: Vec::new(),
            consumed: 0,
        }
    }

    /// The length of the file without the 32 bytes of its hash.
    pub fn database_bytes(&self) -> u64 {
        self.writer.file_bytes()
    }

    /// Leaves the buffer empty at the end of the file.
    fn refill(&mut self) {
        self.consumed = 0;
        if !self.writer.next_page(&mut self.buffer) {
            let hash = self.hasher.take().map(Sha256::finalize);
            self.buffer.extend(hash.into_iter().flatten());
        } else if let Some(hasher) = &mut self.hasher {
            hasher.update(&self.buffer);
        }
    }
}

impl Read for Snapshot {
    /// Never fails, and fills `out` unless the file ends.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < out.len() {
            if self.consumed == self.buffer.len() {
                self.refill();
            }
            let count = (&self.buffer[self.consumed..]).read(&mut out[filled..])?;
            if count == 0 {
                break;
            }
            self.consumed += count;
            filled += count;
        }
        Ok(filled)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("database_bytes", &self.database_bytes())
            .finish_non_exhaustive()
    }
}

fn user(auth: &Auth, name: &str) -> (Vec<u8>, Vec<u8>) {
    let hash = auth.hash_of(name);
    let user = User {
        name: name.to_owned(),
        hash: hash.map(|hash| hash.0.clone()).unwrap_or_default(),
        roles: auth.roles_of(name).into_iter().flatten().cloned().collect(),
        options: Some(UserAddOptions {
            no_password: hash.is_none(),
        }),
    };
    (name.into(), user.encode_to_vec())
}

fn role(auth: &Auth, name: &str) -> (Vec<u8>, Vec<u8>) {
    let permissions = auth.permissions_of(name).into_iter().flatten();
    let permissions = permissions.map(|(keys, access)| Permission {
        perm_type: match access {
            Access::Read => Permission::READ,
            Access::Write => Permission::WRITE,
            Access::Both => Permission::READ_WRITE,
        },
        key: keys.key.clone(),
        range_end: keys.end.clone(),
    });
    let role = Role {
        name: name.to_owned(),
        permissions: permissions.collect(),
    };
    (name.into(), role.encode_to_vec())
}
