//! `quorate export --format jsonl`: the tree, or a part of it, as lines for people and for `quorate import`.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use quorate_protocol::ZnodePath;
use quorate_server::locks::ETCD_PREFIX;
use quorate_server::storage::file::sync_name;
use quorate_server::system::ownership::create_file;

use super::{Export, keys};
use crate::shared::{lines, past};
use crate::{Failure, print};

pub(super) fn run(given: &Export) -> Result<(), Failure> {
    let (top, prefix) = (&given.path, given.path.strip_prefix(ETCD_PREFIX));
    if let (None, Err(error)) = (prefix, ZnodePath::check(top)) {
        bail!(Usage: "--path {top}: {error}");
    }
    let (place, log_dir) = (&given.place.dir, given.place.log_dir.as_deref());
    let state = past::read_below((place, log_dir), given.when.moment(), top)?;
    let write = |out: &mut dyn Write| match prefix {
        Some(prefix) => keys::write(&state, prefix, out),
        None => lines::write(&state.view(), state.last_zxid(), top, out),
    };

    // Unknown if the reader has gone away before the end.
    let mut count = None;
    match &given.to {
        None => print::out(|out| {
            count = Some(write(out)?);
            Ok(())
        })?,
        Some(path) => {
            let written = write_file(path, write);
            count = Some(
                written
                    .map_err(|error| failure!(Other: "cannot write {}: {error}", path.display()))?,
            );
        }
    }
    match count {
        Some(0) if prefix.is_some() => Err(failure!(Usage: "no such keys: {top}")),
        Some(0) => Err(failure!(Usage: "no such znode: {top}")),
        _ => Ok(()),
    }
}

/// For its owner alone, as it has what ACLs keep from others. A file that exists is left alone, and one that
/// cannot be written whole is removed.
fn write_file(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<u64>,
) -> io::Result<u64> {
    let file = create_file(path, 0o600)?;
    let mut out = BufWriter::new(file);
    let written = write(&mut out).and_then(|count| {
        out.flush()?;
        out.get_ref().sync_all()?;
        sync_name(path)?;
        Ok(count)
    });
    if !matches!(written, Ok(1..)) {
        fs::remove_file(path)?;
    }
    written
}
