//! `quorate export --format jsonl`: the tree, or a part of it, as lines for people and for `quorate import`.

use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorate_protocol::ZnodePath;
use quorate_server::backup::Source;
use quorate_server::founding::Legacy;
use quorate_server::storage::file::sync_name;

use super::super::files;
use super::super::{lines, snapshot};
use super::Export;
use crate::print;
use crate::{Exit, Failure, OrFail as _};

/// Where a tar file says that it is one, and how.
const TAR: (u64, &[u8]) = (257, b"ustar");

pub(super) fn run(given: &Export) -> Result<(), Failure> {
    let top = &given.path;
    if let Err(error) = ZnodePath::check(top) {
        bail!(Usage: "--path {top}: {error}");
    }
    let place = &given.place.dir;
    let folders = match is_backup(place) {
        true => snapshot::open(place)?.folders(),
        // It may be running.
        false => {
            let places = given.place.find()?;
            files::refuse_old(&places, None)?;
            let source = Source::open(&places.beside_a_server()?);
            source.map_err(snapshot::not_saved)?.folders()
        }
    };
    let legacy = Legacy::read(&folders.map_err(files::unusable)?).or_fail(Exit::DataDirectory)?;
    let state = legacy.into_state();
    let last = state.last_zxid();
    let view = state.view();
    drop(state);

    // Unknown if the reader has gone away before the end.
    let mut count = None;
    match &given.to {
        None => print::out(|out| {
            count = Some(lines::write(&view, last, top, out)?);
            Ok(())
        })?,
        Some(path) => {
            let written = write_file(path, |out| lines::write(&view, last, top, out));
            count = Some(
                written
                    .map_err(|error| failure!(Other: "cannot write {}: {error}", path.display()))?,
            );
        }
    }
    match count {
        Some(0) => Err(failure!(Usage: "no such znode: {top}")),
        _ => Ok(()),
    }
}

fn is_backup(place: &Path) -> bool {
    let mut begin = Vec::new();
    let read = fs::File::open(place)
        .map(|file| file.take(TAR.0 + TAR.1.len() as u64))
        .and_then(|mut file| file.read_to_end(&mut begin));
    read.is_ok() && begin.ends_with(TAR.1)
}

/// For its owner alone, as it has what ACLs keep from others. A file that exists is left alone, and one that
/// cannot be written whole is removed.
fn write_file(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<u64>,
) -> io::Result<u64> {
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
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
