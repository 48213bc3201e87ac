//! `quorate snapshot restore`

use std::io::{self, Write};
use std::path::PathBuf;

use clap::value_parser;
use quorate_server::backup::{
    Archive, Continuation, RestoreError, Restored, Sessions, restore, restore_at,
};
use quorate_server::clock::{Clock, SystemClock};
use quorate_server::founding::{Holdings, Terms};
use quorate_server::random::SystemRandomness;
use quorate_server::repair::history::{Past, Timeline};
use serde::Serialize;

use super::super::files::{self, Form, Place, Places};
use super::super::{holdings, past};
use super::open;
use crate::{Exit, Failure, print};

/// Restore a backup into an empty data directory, as a new ensemble
#[derive(clap::Args)]
#[command(mut_arg("DIR", |dir| dir.help("Empty data directory to restore into, or the zoo.cfg that names it")), after_help = "Examples:\n  \
    quorate snapshot restore /backups/quorate-210cebda1f211be5-1-20261220T113417Z.tar zoo.cfg\n  \
    quorate snapshot restore backup.tar /srv/copy\n  \
    quorate snapshot restore /archive /srv/copy --at 2026-12-20T14:02:00Z\n\n\
    The restored ensemble has a new ID, this server as its only member, and zxids higher than any that clients have \
    seen. Sessions are expired and their ephemeral znodes deleted, because clients may have seen state that is newer \
    than the backup. Clients are notified of the expiry and must open new sessions. Leases of the etcd API are kept, except \
    those that have no keys or a lock's key.\n\n\
    Stop all servers of the old ensemble first. After the restore, start this server with only its own server.N line \
    and verify the data. Then add the other servers with empty data directories.\n\n\
    Exit codes:\n  \
    0  success\n  \
    2  invalid arguments or configuration, or the system clock is behind; nothing was changed\n  \
    3  the backup is corrupt, or the directory is not empty; nothing was changed\n  \
    6  the moment is not retained; nothing was changed")]
pub(crate) struct Restore {
    /// Backup file or archive directory; with --at or --before, also a server's data directory
    #[arg(id = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    place: Place,
    /// Server ID to assign [default: from myid or zoo.cfg, otherwise from the backup]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Keep sessions open; safe only if nothing was written after the backup
    #[arg(long, conflicts_with_all = ["at", "before"])]
    keep_sessions: bool,
    #[command(flatten)]
    when: past::When,
    /// Revoke all etcd leases, and not only those that have no keys or a lock's key
    #[arg(long, conflicts_with = "keep_sessions")]
    end_leases: bool,
    /// Continue the etcd API above this revision, if clients have seen one that the backup's age does not explain
    #[arg(long, value_name = "REVISION", value_parser = value_parser!(i64).range(1..))]
    min_revision: Option<i64>,
    #[command(flatten)]
    form: Form,
}

/// What is printed as JSON by `restore`.
#[derive(Serialize)]
struct Outcome<'a> {
    found: &'a Holdings,
    cluster: u64,
    server: u64,
    first_zxid: i64,
}

/// What is restored.
enum Origin {
    Backup(Archive),
    /// With a time until which the state has all writes.
    Moment(Box<(Timeline, Past)>, i64),
}

pub(super) fn run(given: &Restore) -> Result<(), Failure> {
    let (moment, is_archive) = (given.when.moment(), past::is_only_archive(&given.file));
    let archive = (moment.is_none() && !is_archive)
        .then(|| open(&given.file))
        .transpose()?;
    let origin = match archive {
        Some(archive) if given.min_revision.is_none() && !given.end_leases => {
            Origin::Backup(archive)
        }
        archive => {
            let timeline = past::open(&given.file, None)?;
            let past = past::read(&timeline, moment)?;
            if given.min_revision.is_some() && past.state.kv().is_none() {
                bail!(Usage: "--min-revision cannot be applied, because the etcd API was not enabled at that moment: restore \
                    without it, and restart all etcd clients");
            }
            // Without any known time, the new zxids and revisions allow for a day of writes.
            let copied_ms = archive.map(|it| it.manifest().time_ms).or(past.time_ms);
            let copied_ms = copied_ms.unwrap_or_else(|| SystemClock::new().wall_ms() - 86_400_000);
            Origin::Moment(Box::new((timeline, past)), copied_ms)
        }
    };
    let places = given.place.find()?;
    let was = match &origin {
        Origin::Backup(archive) => archive.manifest().server,
        Origin::Moment(read, _) => read.0.identity().server,
    };
    let was = u8::try_from(was).unwrap_or_default();
    let server = given.server_id.or(places.server_id()).unwrap_or(was);
    let mut data_dir = places.open_to_fill()?;
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let terms = Terms {
        past_damage: false,
        ..places.terms(&clock, &randomness, server)
    };
    let sessions = match given.keep_sessions {
        true => Sessions::GoOn,
        false => Sessions::End,
    };
    let restored = match origin {
        Origin::Backup(archive) => restore(&archive, &mut data_dir, sessions, &terms),
        Origin::Moment(read, copied_ms) => {
            let ((timeline, past), mut continuation) = (*read, Continuation::default());
            continuation.copied_ms = copied_ms;
            continuation.revision_min = given.min_revision.unwrap_or(0);
            continuation.ends_all_leases = given.end_leases;
            restore_at(
                (&timeline, past),
                continuation,
                &mut data_dir,
                sessions,
                &terms,
            )
        }
    };
    let restored = restored.map_err(|error| {
        let exit = match &error {
            RestoreError::Clock { .. } => Exit::Usage,
            _ => Exit::DataDirectory,
        };
        Failure::new(exit, error)
    })?;
    files::ignore_zookeeper(&places)?;
    print::out(|out| match given.form.is_json() {
        true => {
            let outcome = Outcome {
                found: &restored.found,
                cluster: restored.identity.cluster,
                server: restored.identity.server,
                first_zxid: restored.first_zxid.0,
            };
            files::print_json(out, &outcome)
        }
        false => print_restored(&restored, given, &places, out),
    })
}

fn print_restored(
    restored: &Restored,
    given: &Restore,
    places: &Places,
    out: &mut dyn Write,
) -> io::Result<()> {
    let found = &restored.found;
    holdings::print_contents(found, out)?;
    if !given.keep_sessions && found.sessions > 0 {
        say!(out: "these sessions were expired and their ephemeral znodes deleted");
    }
    if !given.keep_sessions && found.store.is_some_and(|store| store.leases > 0) {
        say!(out: "{}", match given.end_leases {
            true => "these leases were revoked and their keys deleted",
            false => "leases without keys or with a lock's key were revoked; the others are kept, so restart clients that take \
                locks with a lease that has other keys too",
        });
    }
    holdings::print_begun(restored.identity, restored.first_zxid, out)?;
    holdings::print_next(restored.identity, places, out)
}
