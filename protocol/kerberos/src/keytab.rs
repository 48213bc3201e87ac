//! Keytab files, in the format of version 0x502 that MIT Kerberos, Heimdal and Active Directory write.

use std::cmp::Reverse;
use std::path::Path;

use crate::crypto::Key;
use crate::files::{self, FileError, Reader};
use crate::principal::Principal;

const MAGIC: [u8; 2] = [5, 2];

/// The AES keys in a keytab.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keytab {
    /// The newest key version first.
    pub(crate) entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) principal: Principal,
    pub(crate) version: u32,
    pub(crate) key: Key,
}

impl Keytab {
    /// Reads a keytab, which must have an AES key for the service `principal`, or with `None` for any principal.
    /// Service names are compared without regard to case.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the file is unreadable or invalid, or has no such key.
    pub fn read(path: &Path, principal: Option<&Principal>) -> Result<Self, FileError> {
        Self::read_matching(path, principal, Principal::is_service)
    }

    /// Reads a keytab, which must have an AES key for exactly this client, or with `None` for any principal.
    pub(crate) fn read_for_client(
        path: &Path,
        client: Option<&Principal>,
    ) -> Result<Self, FileError> {
        Self::read_matching(path, client, Principal::eq)
    }

    fn read_matching(
        path: &Path,
        wanted: Option<&Principal>,
        matches: fn(&Principal, &Principal) -> bool,
    ) -> Result<Self, FileError> {
        let (keytab, path) = (Self::read_any(path)?, files::without_prefix(path));
        let similar =
            wanted.and_then(|wanted| keytab.principals().find(|it| it.is_service(wanted)));
        let reason = match (similar.or_else(|| keytab.principals().next()), wanted) {
            (None, _) => "the keytab has no AES keys: export it again with AES enabled".to_owned(),
            (Some(other), Some(wanted)) if !keytab.principals().any(|it| matches(it, wanted)) => {
                format!(
                    "the keytab has no AES key for {wanted}, but has one for {other}: correct the principal, or list the \
                 keys with klist -ke"
                )
            }
            _ => return Ok(keytab),
        };
        Err(FileError::new(path, reason))
    }

    /// Reads a keytab, which may have no usable key.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the file is unreadable or invalid.
    pub fn read_any(path: &Path) -> Result<Self, FileError> {
        let path = files::without_prefix(path);
        let bytes = files::read(path, "check the keytab's path and permissions")?;
        let invalid = "it is not a valid keytab, or is truncated: export it again";
        Self::parse(&bytes).ok_or_else(|| FileError::new(path, invalid))
    }

    /// Returns the principal of each key.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.entries.iter().map(|entry| &entry.principal)
    }

    /// Returns a client's keys. Case matters: to an MIT KDC, `alice` and `Alice` are different principals.
    pub(crate) fn keys_of(&self, client: &Principal) -> impl Iterator<Item = &Key> {
        let entries = self.entries.iter();
        let entries = entries.filter(move |entry| entry.principal == *client);
        entries.map(|entry| &entry.key)
    }

    /// Returns the keys of a service, or with `None` all keys.
    pub(crate) fn service_keys(&self, service: Option<&Principal>) -> impl Iterator<Item = &Key> {
        let entries = self.entries.iter();
        let entries =
            entries.filter(move |entry| service.is_none_or(|it| entry.principal.is_service(it)));
        entries.map(|entry| &entry.key)
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes.strip_prefix(&MAGIC)?);
        let mut entries = Vec::new();
        while !reader.0.is_empty() {
            // A negative size marks a deleted entry, and zero the end.
            let size = reader.u32()?.cast_signed();
            let record = reader.take(size.unsigned_abs().try_into().ok()?)?;
            match size {
                0 => break,
                1.. => entries.extend(entry(Reader(record))?),
                _ => {}
            }
        }
        entries.sort_by_key(|entry: &Entry| Reverse(entry.version));
        Some(Self { entries })
    }
}

/// The inner `None` is a valid entry whose key is not supported.
fn entry(mut reader: Reader<'_>) -> Option<Option<Entry>> {
    let count = reader.u16()?;
    let realm = files::text(reader.short()?);
    let components = (0..count).map(|_| reader.short().map(files::text));
    let principal = Principal::new(components.collect::<Option<_>>()?, &realm);
    let (_name_type, _timestamp) = (reader.u32()?, reader.u32()?);
    let short_version = *reader.take(1)?.first()?;
    let key = Key::new(reader.u16()?.into(), reader.short()?);
    let version = reader.u32().filter(|version| *version != 0);
    Some(principal.zip(key).map(|(principal, key)| Entry {
        principal,
        version: version.unwrap_or(short_version.into()),
        key,
    }))
}
