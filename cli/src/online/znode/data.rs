//! Where data to write come from: an argument, a file, standard input. They stay the bytes they are.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::fs::{FileType, fstat};

use crate::online::verb::*;

const STANDARD_INPUT: &str = "-";

/// Servers take far less in one request. What never ends is not read for ever.
const BYTES_MAX: u64 = 64 << 20;

#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Data {
    #[arg(id = "DATA", allow_negative_numbers = true)]
    pub(super) data: Option<OsString>,
    /// Read the data from this file
    #[arg(long, value_name = "FILE", conflicts_with = "DATA")]
    pub(super) file: Option<PathBuf>,
}

/// What was given. Nobody has to wait for it: it is read before a session begins.
pub(super) fn given(cli: &Cli, given: &Data) -> Result<Option<Vec<u8>>, Failure> {
    if let Some(path) = &given.file {
        let data = File::open(path).and_then(read);
        return data
            .map(Some)
            .map_err(|error| failure!(Usage: "--file {}: {error}", path.display()));
    }
    match &given.data {
        Some(data) if data == STANDARD_INPUT => standard_input(cli).map(Some),
        Some(data) => Ok(Some(data.as_bytes().to_vec())),
        None => Ok(None),
    }
}

/// The same, or what a pipe brings where nothing was given. If there is none, `missing` says what to do.
pub(super) fn given_or_piped(cli: &Cli, data: &Data, missing: &str) -> Result<Vec<u8>, Failure> {
    match given(cli, data)? {
        Some(data) => Ok(data),
        None if !cli.in_shell && is_fed() => standard_input(cli),
        None => Err(Failure::new(Exit::Usage, missing)),
    }
}

/// Whether somebody has put a pipe or a file there. What runs without a terminal has neither.
fn is_fed() -> bool {
    let kind = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    matches!(
        kind,
        Ok(FileType::Fifo | FileType::Socket | FileType::RegularFile)
    )
}

pub(super) fn is_standard_input(given: &Data) -> bool {
    given
        .data
        .as_ref()
        .is_some_and(|data| data == STANDARD_INPUT)
}

/// Whether there is a pipe whose end tells that somebody has gone: one that has not given the data.
pub(super) fn is_held_by_pipe(given: &Data) -> bool {
    if is_standard_input(given) {
        return false;
    }
    let kind = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::Socket))
}

pub(super) fn standard_input(cli: &Cli) -> Result<Vec<u8>, Failure> {
    if cli.in_shell {
        bail!(Usage: "commands in the shell cannot read standard input: use --file");
    }
    let data = read(io::stdin().lock());
    data.map_err(|error| failure!(Usage: "standard input: {error}"))
}

fn read(input: impl Read) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    input.take(BYTES_MAX).read_to_end(&mut data)?;
    Ok(data)
}
