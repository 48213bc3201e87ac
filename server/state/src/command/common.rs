//! A fast codec for the most common commands: client writes to a single znode.
//!
//! The bytes are identical to those of `rmp_serde`, but this codec avoids its variant name lookups and per-field
//! visitors, which on a busy server cost nearly as much as applying the commands. All other commands and encodings fall
//! back to `rmp_serde`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{AclEntry, Id, Perms, SessionId};
use rmp::decode::{read_array_len, read_bin_len, read_bool, read_int, read_map_len};
use rmp::encode::{ValueWriteError, write_array_len, write_bin, write_bool, write_map_len};
use rmp::encode::{write_nil, write_sint, write_str, write_uint};

use super::{Action, Connection, Origin, Rules, Write};

const NIL: u8 = 0xc0;

type Out = Vec<u8>;
type Written = Result<(), ValueWriteError>;

/// Appends the command to `out` and returns true, or returns false if it has no fast path.
pub(super) fn encode(
    out: &mut Out,
    origin: &Origin,
    rules: &Rules,
    action: &Action,
) -> Result<bool, rmp_serde::encode::Error> {
    let Action::Write {
        session,
        identities,
        write,
        ..
    } = action
    else {
        return Ok(false);
    };
    let mut begin = |name| -> Written {
        write_array_len(out, 3)?;
        write_origin(out, origin)?;
        write_rules(out, rules)?;
        write_variant(out, "Write")?;
        write_array_len(out, 3)?;
        write_sint(out, session.get())?;
        write_list(out, identities, |out, id| {
            write_array_len(out, 2)?;
            write_str(out, &id.scheme)?;
            write_str(out, &id.id)
        })?;
        write_variant(out, name)
    };
    match write {
        Write::Create(request) => {
            begin("Create")?;
            write_create(out, request)?;
        }
        Write::Create2(request) => {
            begin("Create2")?;
            write_create(out, request)?;
        }
        Write::Delete(request) => {
            begin("Delete")?;
            write_array_len(out, 2)?;
            write_str(out, &request.path)?;
            write_sint(out, request.version.into())?;
        }
        Write::SetData(request) => {
            begin("SetData")?;
            write_array_len(out, 3)?;
            write_str(out, &request.path)?;
            write_data(out, request.data.as_ref())?;
            write_sint(out, request.version.into())?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn write_origin(out: &mut Out, origin: &Origin) -> Written {
    write_array_len(out, 2)?;
    write_array_len(out, 2)?;
    write_uint(out, origin.connection.server)?;
    write_uint(out, origin.connection.number)?;
    write_uint(out, origin.sequence)?;
    Ok(())
}

fn write_rules(out: &mut Out, rules: &Rules) -> Written {
    let all = [
        rules.skip_acl,
        rules.enforce_quota,
        rules.ttl_disabled,
        rules.x509_enabled,
        rules.sasl_enabled,
    ];
    let stored = if rules.sasl_enabled {
        &all[..]
    } else {
        &all[..4]
    };
    write_list(out, stored, |out, &rule| {
        write_bool(out, rule).map_err(ValueWriteError::InvalidMarkerWrite)
    })
}

/// Writes an enum variant's name. The caller writes its value next.
fn write_variant(out: &mut Out, name: &str) -> Written {
    write_map_len(out, 1)?;
    write_str(out, name)
}

fn write_create(out: &mut Out, request: &Create) -> Written {
    write_array_len(out, 4)?;
    write_str(out, &request.path)?;
    write_data(out, request.data.as_ref())?;
    write_list(out, &request.acl, |out, entry| {
        write_array_len(out, 3)?;
        write_sint(out, entry.perms.0.into())?;
        for text in [&entry.scheme, &entry.id] {
            write_optional(out, text.as_deref(), write_str)?;
        }
        Ok(())
    })?;
    write_sint(out, request.flags.into())?;
    Ok(())
}

fn write_data(out: &mut Out, data: Option<&Bytes>) -> Written {
    write_optional(out, data.map(|data| &data[..]), write_bin)
}

fn write_optional<T: ?Sized>(
    out: &mut Out,
    value: Option<&T>,
    write: impl Fn(&mut Out, &T) -> Written,
) -> Written {
    match value {
        Some(value) => write(out, value),
        None => write_nil(out).map_err(ValueWriteError::InvalidMarkerWrite),
    }
}

fn write_list<T>(out: &mut Out, values: &[T], write: impl Fn(&mut Out, &T) -> Written) -> Written {
    // The frame size limit keeps the length within `u32`.
    write_array_len(out, u32::try_from(values.len()).unwrap_or(u32::MAX))?;
    values.iter().try_for_each(|value| write(out, value))
}

/// The previous command's identities and their stored form. The next command usually has the same ones.
pub(super) type LastIdentities = Option<(Vec<u8>, Arc<[Id]>)>;

/// Returns `None` if `rmp_serde` must decode the command or report the error. `stored` is a slice of `whole`, whose
/// memory the decoded data shares.
pub(super) fn decode(
    whole: &Bytes,
    stored: &[u8],
    last: &mut LastIdentities,
) -> Option<(Origin, Rules, Action)> {
    let stored = &mut &stored[..];
    read_fields(stored, 3)?;
    let origin = read_origin(stored)?;
    let rules = read_rules(stored)?;
    if read_variant(stored)? != "Write" {
        return None;
    }
    read_fields(stored, 3)?;
    let session = SessionId::new(read_int(stored).ok()?)?;
    let identities = read_identities(stored, last)?;
    let write = match read_variant(stored)? {
        "Create" => Write::Create(read_create(whole, stored)?),
        "Create2" => Write::Create2(read_create(whole, stored)?),
        "Delete" => {
            read_fields(stored, 2)?;
            Write::Delete(Delete {
                path: read_text(stored)?.to_owned(),
                version: read_int(stored).ok()?,
            })
        }
        "SetData" => {
            read_fields(stored, 3)?;
            Write::SetData(SetData {
                path: read_text(stored)?.to_owned(),
                data: read_data(whole, stored)?,
                version: read_int(stored).ok()?,
            })
        }
        _ => return None,
    };
    let action = Action::Write {
        session,
        identities,
        write,
        advances_enabled: false,
    };
    Some((origin, rules, action))
}

fn read_fields(stored: &mut &[u8], count: u32) -> Option<()> {
    (read_array_len(stored).ok()? == count).then_some(())
}

fn read_origin(stored: &mut &[u8]) -> Option<Origin> {
    read_fields(stored, 2)?;
    read_fields(stored, 2)?;
    Some(Origin {
        connection: Connection {
            server: read_int(stored).ok()?,
            number: read_int(stored).ok()?,
        },
        sequence: read_int(stored).ok()?,
    })
}

fn read_rules(stored: &mut &[u8]) -> Option<Rules> {
    let count = read_array_len(stored).ok()?;
    if !(4..=5).contains(&count) {
        return None;
    }
    Some(Rules {
        skip_acl: read_bool(stored).ok()?,
        enforce_quota: read_bool(stored).ok()?,
        ttl_disabled: read_bool(stored).ok()?,
        x509_enabled: read_bool(stored).ok()?,
        sasl_enabled: count == 5 && read_bool(stored).ok()?,
    })
}

fn read_variant<'a>(stored: &mut &'a [u8]) -> Option<&'a str> {
    if read_map_len(stored).ok()? != 1 {
        return None;
    }
    read_text(stored)
}

fn read_create(whole: &Bytes, stored: &mut &[u8]) -> Option<Create> {
    read_fields(stored, 4)?;
    Some(Create {
        path: read_text(stored)?.to_owned(),
        data: read_data(whole, stored)?,
        acl: read_list(stored, |stored| {
            read_fields(stored, 3)?;
            Some(AclEntry {
                perms: Perms(read_int(stored).ok()?),
                scheme: read_optional(stored, read_text)?.map(str::to_owned),
                id: read_optional(stored, read_text)?.map(str::to_owned),
            })
        })?,
        flags: read_int(stored).ok()?,
    })
}

fn read_data(whole: &Bytes, stored: &mut &[u8]) -> Option<Option<Bytes>> {
    read_optional(stored, |stored| {
        let length = read_bin_len(stored).ok()?;
        let (data, rest) = stored.split_at_checked(usize::try_from(length).ok()?)?;
        *stored = rest;
        Some(whole.slice_ref(data))
    })
}

fn read_identities(stored: &mut &[u8], last: &mut LastIdentities) -> Option<Arc<[Id]>> {
    // An encoded list is self-delimiting, so a matching prefix is the same list.
    if let Some((form, identities)) = last
        && let Some(rest) = stored.strip_prefix(&form[..])
    {
        *stored = rest;
        return Some(Arc::clone(identities));
    }
    let from = *stored;
    let identities: Arc<[Id]> = read_list(stored, |stored| {
        read_fields(stored, 2)?;
        Some(Id {
            scheme: read_text(stored)?.to_owned(),
            id: read_text(stored)?.to_owned(),
        })
    })?;
    let form = from[..from.len() - stored.len()].to_vec();
    *last = Some((form, Arc::clone(&identities)));
    Some(identities)
}

fn read_text<'a>(stored: &mut &'a [u8]) -> Option<&'a str> {
    let (text, rest) = rmp::decode::read_str_from_slice(*stored).ok()?;
    *stored = rest;
    Some(text)
}

fn read_optional<'a, T>(
    stored: &mut &'a [u8],
    read: impl Fn(&mut &'a [u8]) -> Option<T>,
) -> Option<Option<T>> {
    if let Some((&NIL, rest)) = stored.split_first() {
        *stored = rest;
        return Some(None);
    }
    read(stored).map(Some)
}

fn read_list<T, L: FromIterator<T>>(
    stored: &mut &[u8],
    read: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<L> {
    let count = read_array_len(stored).ok()?;
    (0..count).map(|_| read(stored)).collect()
}
