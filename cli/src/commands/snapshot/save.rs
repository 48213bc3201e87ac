//! `quorate snapshot save`

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use quorate_server::repair::backup::{SaveOptions, Source, receive, save, stream};
use quorate_server::repair::offline::Folders;
use quorate_server::storage::StorageError;
use quorate_server::system::clock::{Clock, SystemClock};

use super::{Backup, Words};
use crate::online::AdminLogin;
use crate::platform::VERIFIES_FROM_DISK;
use crate::shared::admin_port::AdminPort;
use crate::shared::backups::not_saved;
use crate::shared::files::{self, Form, Place};
use crate::shared::progress::{Line, bar};
use crate::{Failure, print};

/// A local server that does not respond within this time is backed up from its files.
const PROBE_LIMIT: Duration = Duration::from_secs(2);
/// For a server to write its snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);
const TAR: &str = "application/x-tar";

/// Back up a running or stopped server
#[derive(clap::Args)]
// A changed argument moves to the end, so FILE has to follow it.
#[command(mut_arg("DIR", |dir| dir.help("Data directory, the zoo.cfg that names it, or a server's admin port as \
    http(s)://HOST:8080")), mut_arg("FILE", |file| file), after_help = "Examples:\n  \
    quorate snapshot save /etc/quorate/zoo.cfg /backups\n  \
    quorate snapshot save /var/lib/quorate before-upgrade.tar\n  \
    quorate snapshot save https://zk1:8080 /backups --ca ca.pem --auth digest:super:password\n  \
    kubectl exec zk-quorate-0 -- quorate snapshot save /data - > backup.tar\n\n\
    A backup contains the current znodes and keys, as far as that server has them, and no log unless you pass \
    --with-history; a lagging server lacks the \
    most recent writes. The file is read back before it gets its final name, so a file with that name is complete. A \
    backup written to standard output is not read back: run 'quorate snapshot verify' at the destination.\n\n\
    Exit codes:\n  \
    0  success\n  \
    1  the backup cannot be written\n  \
    2  invalid arguments or configuration, or the file already exists\n  \
    3  the server's files are corrupt or missing")]
pub(crate) struct Save {
    #[command(flatten)]
    place: Place,
    /// Destination: a new file, a directory (the file name is generated), or - for standard output
    #[arg(id = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Include the log, and so past moments, with data that has since been overwritten or deleted
    #[arg(long)]
    with_history: bool,
    #[command(flatten)]
    login: AdminLogin,
    #[command(flatten)]
    form: Form,
}

/// Asks a server for a backup: one at a URL, or a local one that responds.
fn download(given: &Save) -> Result<Option<impl io::Read>, Failure> {
    let place = &given.place.dir;
    let command = format!("backup?history={}", given.with_history);
    let port = AdminPort::find(place, &given.login);
    if place.to_string_lossy().contains("://") && !place.exists() {
        return port?.download(&command, TAR, SNAPSHOT_LIMIT).map(Some);
    }
    // A copy of a running server's directory has the original's key.
    let places = given.place.find()?;
    let is_running = matches!(
        Folders::lock(&places.data, &places.log),
        Err(StorageError::Locked { .. })
    );
    let port = port.ok().filter(|port| {
        is_running && !given.with_history && port.ask("GET", "ruok", PROBE_LIMIT).is_ok()
    });
    Ok(port.and_then(|port| port.download(&command, TAR, SNAPSHOT_LIMIT).ok()))
}

fn source(given: &Save) -> Result<Source, Failure> {
    let places = given.place.find()?;
    let folders = places.beside_a_server()?;
    files::refuse_old(&places, None)?;
    match given.with_history {
        true => Source::with_history(&folders),
        false => Source::open(&folders).and_then(Source::without_history),
    }
    .map_err(not_saved)
}

pub(super) fn run(given: &Save) -> Result<(), Failure> {
    let time_ms = SystemClock::new().wall_ms();
    if given.file.as_os_str() == "-" {
        if io::stdout().is_terminal() {
            bail!(Usage: "refusing to write a backup to a terminal: give a file name, or redirect standard output");
        }
        let mut out = io::stdout().lock();
        return match download(given)? {
            Some(input) => copy_whole(input, &mut out)
                .map_err(|error| failure!(Other: "the backup is incomplete: {error}")),
            None => stream(&source(given)?, out, time_ms, &mut |_| {
                ControlFlow::Continue(())
            })
            .map(drop)
            .map_err(not_saved),
        };
    }
    if !VERIFIES_FROM_DISK {
        print::error("warning: on this platform, the backup is verified from the page cache, not from the disk".to_owned());
    }
    let options = SaveOptions {
        time_ms,
        force: given.force,
    };
    let mut line = Line::new();
    let saved = match download(given)? {
        Some(input) => receive(input, &given.place.find()?.data, &given.file, given.force),
        None => save(&source(given)?, &given.file, options, &mut |progress| {
            line.show(|| bar("saving", progress));
            ControlFlow::Continue(())
        }),
    };
    drop(line);
    let (path, manifest) = saved.map_err(not_saved)?;
    print::out(|out| match given.form.is_json() {
        true => {
            let backup = Backup {
                path: &path,
                manifest: &manifest,
            };
            files::print_json(out, &backup)
        }
        false => writeln!(out, "{}: {}", path.display(), Words(&manifest)),
    })
}

/// Copies a backup, and fails if it stops before its end: the manifest, and two blocks of zeros.
fn copy_whole(mut input: impl io::Read, out: &mut impl Write) -> io::Result<()> {
    const END_BYTES: usize = 1024;
    let (mut piece, mut tail) = (vec![0; 256 << 10], Vec::new());
    loop {
        let read = input.read(&mut piece)?;
        if read == 0 {
            break;
        }
        out.write_all(&piece[..read])?;
        tail.extend_from_slice(&piece[..read]);
        tail.drain(..tail.len().saturating_sub(2 * END_BYTES));
    }
    let zeros = tail.iter().rev().take_while(|byte| **byte == 0).count();
    match zeros >= END_BYTES && tail[..tail.len() - zeros].ends_with(b"\n}\n") {
        true => out.flush(),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
