//! Credential cache files, in the format of version 4 that `kinit` writes. They are never modified.

use std::path::Path;

use crate::crypto::Key;
use crate::files::{self, FileError, Reader};
use crate::messages::Ticket;
use crate::principal::Principal;

const MAGIC: [u8; 2] = [5, 4];
/// Cache types that only the system's Kerberos library can read.
const OTHER_TYPES: [&str; 5] = ["KEYRING:", "KCM:", "API:", "MEMORY:", "DIR:"];

pub(crate) struct Cache {
    pub(crate) client: Principal,
    /// The client's tickets that have an AES session key.
    pub(crate) tickets: Vec<Ticket>,
}

impl Cache {
    pub(crate) fn read(name: &Path) -> Result<Self, FileError> {
        let text = name.to_string_lossy();
        if OTHER_TYPES.iter().any(|kind| text.starts_with(kind)) {
            let reason = "only credential caches of type FILE are supported: set KRB5CCNAME=FILE:PATH and run kinit again";
            return Err(FileError::new(name, reason));
        }
        let path = files::without_prefix(name);
        let bytes = files::read(path, "obtain a ticket with kinit, or set KRB5CCNAME")?;
        let invalid = "it is not a valid credential cache: run kinit again";
        Self::parse(&bytes).ok_or_else(|| FileError::new(path, invalid))
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes.strip_prefix(&MAGIC)?);
        let _header = reader.short()?;
        let client = principal(&mut reader)?;
        // Another process may be appending a ticket, so an incomplete last one is not an error.
        let tickets = std::iter::from_fn(|| ticket(&mut reader)).flatten();
        let tickets = tickets.filter(|ticket| ticket.client == client).collect();
        Some(Self { client, tickets })
    }
}

fn principal(reader: &mut Reader<'_>) -> Option<Principal> {
    let (_name_type, count) = (reader.u32()?, reader.u32()?);
    let realm = files::text(reader.long()?);
    let components = (0..count).map(|_| reader.long().map(files::text));
    Principal::new(components.collect::<Option<_>>()?, &realm)
}

/// The inner `None` is a valid entry that cannot be used, such as a configuration record.
fn ticket(reader: &mut Reader<'_>) -> Option<Option<Ticket>> {
    let (client, service) = (principal(reader)?, principal(reader)?);
    let key = Key::new(reader.u16()?.into(), reader.long()?);
    let (_authenticated, _start, end_s) = (reader.u32()?, reader.u32()?, reader.u32()?);
    let (_renewable, is_user_to_user, _flags) = (reader.u32()?, reader.take(1)?, reader.u32()?);
    // The addresses, then the authorization data.
    for _ in 0..2 {
        for _ in 0..reader.u32()? {
            let (_kind, _value) = (reader.u16()?, reader.long()?);
        }
    }
    let (encoded, _second_ticket) = (reader.long()?, reader.long()?);
    Some(key.filter(|_| is_user_to_user == [0]).map(|key| Ticket {
        client,
        service,
        key,
        end_s: end_s.into(),
        encoded: encoded.to_vec(),
    }))
}
