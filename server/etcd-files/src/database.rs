//! etcd's buckets: what they are called, how their keys are encoded, and how they become a store.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::Path;

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_state::kv::{BuildError, Builder, Pair, Secret};
use rand::Rng as _;

use crate::Error;
use crate::auth::Accounts;
use crate::bolt::Reader;
use crate::proto::{AlarmMember, KeyValue, Lease, Role, User};
use crate::replay::Machine;

pub(crate) const ALARMS: &str = "alarm";
pub(crate) const AUTH: &str = "auth";
pub(crate) const ROLES: &str = "authRoles";
pub(crate) const USERS: &str = "authUsers";
pub(crate) const CLUSTER: &str = "cluster";
pub(crate) const KEYS: &str = "key";
pub(crate) const LEASES: &str = "lease";
pub(crate) const MEMBERS: &str = "members";
pub(crate) const REMOVED_MEMBERS: &str = "members_removed";
pub(crate) const META: &str = "meta";

pub(crate) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(crate) const AUTH_REVISION: &[u8] = b"authRevision";
pub(crate) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(crate) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The last etcd 3.x whose files and apply-time behaviour are known.
pub(crate) const MINOR_MAX: u32 = 7;

/// The key of a version: its revision, its place in that revision, and whether it is a deletion.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Revision {
    pub(crate) main: i64,
    pub(crate) sub: i64,
    pub(crate) is_deletion: bool,
}

impl Revision {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mark: &[u8] = if self.is_deletion { b"t" } else { b"" };
        [
            &self.main.to_be_bytes()[..],
            b"_",
            &self.sub.to_be_bytes(),
            mark,
        ]
        .concat()
    }

    fn decode(mut key: &[u8]) -> Option<Self> {
        let main = key.try_get_i64().ok().filter(|main| *main >= 0)?;
        key = key.strip_prefix(b"_")?;
        let sub = key.try_get_i64().ok()?;
        matches!(key, b"" | b"t").then_some(Self {
            main,
            sub,
            is_deletion: !key.is_empty(),
        })
    }

    fn follows(self, before: Self) -> bool {
        match self.sub {
            0 => self.main - 1 == before.main,
            sub => self.main == before.main && sub.checked_sub(1) == Some(before.sub),
        }
    }
}

/// A database that etcd cannot open while this exists.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) bolt: Reader,
    /// The last entry that it contains. etcd 3.4 does not count entries that changed no key, and applies them again.
    pub(crate) index: u64,
    /// The term of that entry. Written since etcd 3.5.
    pub(crate) term: Option<u64>,
    /// The x of its storage version 3.x. Written since etcd 3.6.
    pub(crate) minor: Option<u32>,
    compacted: i64,
}

/// Opens a file with a shared `flock`, which excludes bbolt's.
pub(crate) fn open_locked(path: &Path) -> Result<File, Error> {
    let file = File::open(path).map_err(Error::io(path))?;
    match file.try_lock_shared() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(Error::io(path)(error)),
    }
}

/// Returns the x of a version 3.x.y.
pub(crate) fn supported_minor(path: &Path, version: &[u8]) -> Result<u32, Error> {
    let version = String::from_utf8_lossy(version).into_owned();
    let mut numbers = version.split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(3)), Some(Ok(minor @ ..=MINOR_MAX))) => Ok(minor),
        (Some(Ok(2)), Some(Ok(_))) => Ok(0),
        (Some(Ok(_)), Some(Ok(_))) => Err(Error::TooNew {
            path: path.to_owned(),
            version,
        }),
        _ => Err(Error::damaged(path, "its etcd version is not valid")),
    }
}

/// Returns true if etcd 3.4 or 3.5 has run on the database, or etcd 3.4 has restored it. That restore puts no members into it.
fn is_of_older_etcd(bolt: &Reader) -> Result<bool, Error> {
    Ok(match bolt.bucket(CLUSTER)?.get(&b"clusterVersion"[..]) {
        Some(version) => version.starts_with(b"3.4.") || version.starts_with(b"3.5."),
        None => bolt.bucket(MEMBERS)?.is_empty(),
    })
}

fn number(bolt: &Reader, value: Option<&Bytes>) -> Result<Option<u64>, Error> {
    let number = value.map(|value| value[..].try_into().map(u64::from_be_bytes));
    let number = number.transpose();
    number.map_err(|_| bolt.damaged("a counter does not have 8 bytes"))
}

impl Database {
    pub(crate) fn open(path: &Path, file: File) -> Result<Self, Error> {
        let bolt = Reader::open(path, file)?;
        let meta = bolt.bucket(META)?;
        let version = meta.get(STORAGE_VERSION).filter(|it| !it.is_empty());
        let minor = version.map(|it| supported_minor(path, it)).transpose()?;
        // etcd 3.4 and 3.5 keep the storage version of a snapshot from Quorate, but do not follow it.
        let minor = match minor {
            Some(6) if is_of_older_etcd(&bolt)? => None,
            minor => minor,
        };
        let mut compacted = 0;
        // etcd resumes an unfinished compaction at startup.
        for name in [FINISHED_COMPACTION, SCHEDULED_COMPACTION] {
            let revision = meta.get(name).map(|it| Revision::decode(it));
            let revision = revision.unwrap_or(Some(Revision::default()));
            let revision = revision.ok_or_else(|| bolt.damaged("its compaction is not valid"))?;
            compacted = compacted.max(revision.main);
        }
        Ok(Self {
            index: number(&bolt, meta.get(&b"consistent_index"[..]))?.unwrap_or(0),
            term: number(&bolt, meta.get(&b"term"[..]))?,
            minor,
            compacted,
            bolt,
        })
    }

    pub(crate) fn load(&self) -> Result<Machine, Error> {
        let mut store = Builder::new(Secret::drawn(|bytes| rand::rng().fill_bytes(bytes)));
        self.load_keys(&mut store)?;
        self.for_each(LEASES, |key, value| {
            let lease = Lease::decode(value).ok()?;
            (key[..] == lease.id.to_be_bytes()).then_some(())?;
            store.add_lease(lease.id, lease.ttl_s).ok()
        })?;
        let mut alarms = BTreeSet::new();
        self.for_each(ALARMS, |key, _| {
            let alarm = AlarmMember::decode(key).ok()?;
            alarms.insert((alarm.alarm, alarm.member_id));
            Some(())
        })?;
        Ok(Machine {
            store,
            accounts: self.load_accounts()?,
            alarms,
            minor_min: self.minor.unwrap_or(4 + u32::from(self.term.is_some())),
            has_peers: true,
        })
    }

    /// Visits the records of a bucket. `visit` returns `None` for one that is not valid.
    pub(crate) fn for_each(
        &self,
        bucket: &str,
        mut visit: impl FnMut(Bytes, Bytes) -> Option<()>,
    ) -> Result<(), Error> {
        let invalid = || {
            let why = format_args!("a record in the bucket {bucket:?} is not valid");
            self.bolt.damaged(why)
        };
        self.bolt
            .for_each(bucket, |key, value| visit(key, value).ok_or_else(invalid))
    }

    fn load_keys(&self, store: &mut Builder) -> Result<(), Error> {
        let misfit = |error: BuildError| self.bolt.damaged(error);
        let mut last = Revision {
            main: self.compacted.max(1),
            ..Revision::default()
        };
        self.bolt.for_each(KEYS, |key, value| {
            let revision = Revision::decode(&key);
            let revision = revision.ok_or_else(|| self.bolt.damaged("a revision is not valid"))?;
            let damaged = |why| {
                let main = revision.main;
                self.bolt.damaged(format_args!("revision {main} {why}"))
            };
            // A record without a value only advances the revision, as after `etcdutl snapshot restore --bump-revision`.
            if revision.main > self.compacted {
                if !value.is_empty() && !revision.follows(last) {
                    return Err(damaged("follows a gap in the history"));
                }
                last = revision;
            }
            if value.is_empty() {
                return Ok(());
            }
            let pair = pair_of(revision, value).ok_or_else(|| damaged("is not valid"))?;
            store.add_version(&pair).map_err(misfit)
        })?;
        store
            .set_revisions(self.compacted, last.main)
            .map_err(misfit)
    }

    fn load_accounts(&self) -> Result<Accounts, Error> {
        let status = self.bolt.bucket(AUTH)?;
        let mut accounts = Accounts {
            is_enabled: match status.get(AUTH_ENABLED).map(|flag| &flag[..]) {
                None | Some([0]) => false,
                Some([1]) => true,
                Some(_) => return Err(self.bolt.damaged("its authEnabled flag is not valid")),
            },
            revision: number(&self.bolt, status.get(AUTH_REVISION))?.map_or(1, |it| it.max(1)),
            ..Accounts::default()
        };
        self.for_each(USERS, |name, value| {
            let user = User::decode(value).ok().filter(|it| name == it.name)?;
            accounts.users.insert(user.name.clone(), user);
            Some(())
        })?;
        self.for_each(ROLES, |name, value| {
            let role = Role::decode(value).ok().filter(|it| name == it.name)?;
            accounts.roles.insert(role.name, role.permissions);
            Some(())
        })?;
        Ok(accounts)
    }
}

fn pair_of(revision: Revision, value: Bytes) -> Option<Pair> {
    let stored = KeyValue::decode(value).ok()?;
    let is_valid = match revision.is_deletion {
        true => stored.version == 0,
        false => stored.version > 0 && stored.mod_revision == revision.main,
    };
    is_valid.then_some(Pair {
        key: stored.key,
        value: stored.value,
        create_revision: stored.create_revision,
        mod_revision: revision.main,
        version: stored.version,
        lease: stored.lease,
    })
}
