//! `quorate recover`: bootstraps a new ensemble from the files of one stopped server.
//!
//! The command shows what it found and requires confirmation before it changes anything. The old
//! files are set aside, never deleted.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::PathBuf;

use clap::value_parser;
use quorate_protocol::Zxid;
use quorate_server::repair::bootstrap::{
    Holdings, LeftOut, OnUndecodable, RecoveredData, RenewError, Renewed,
};
use quorate_server::storage::DataDir;
use quorate_server::system::clock::{Clock as _, SystemClock};
use quorate_server::system::random::SystemRandomness;
use serde::Serialize;

use crate::shared::files::{self, Form, Place, Places};
use crate::shared::holdings;
use crate::{Exit, Failure, print};

/// Recover from permanent quorum loss, using one server's data
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate recover zoo.cfg --dry-run\n  \
    quorate recover /var/lib/quorate\n\n\
    Use this command only when the remaining servers can no longer form a quorum, or when a single backup is all that \
    is left. Choose the server with the highest zxid: writes that it lacks are lost. A lost write may have taken a lock, so \
    sessions expire, with their ephemeral znodes, and etcd leases can no longer be renewed. The new ensemble has a new ID, the members that its first start lists, and zxids \
    higher than any that clients have seen. The old files are set aside in the same directory and never deleted.\n\n\
    Afterwards, empty the other servers and start all servers with their usual server.N lines. To verify the data first, \
    start this server with only its own line. --format json never prompts, so it requires --yes or --dry-run.\n\n\
    Exit codes:\n  \
    0  success\n  \
    1  you declined at the prompt\n  \
    2  invalid arguments or configuration, or no terminal and no --yes; nothing was changed\n  \
    3  the files are unusable, in use, without data or their log, or older than ZooKeeper's data; nothing was changed")]
pub(crate) struct Recover {
    #[command(flatten)]
    place: Place,
    /// Server ID to assign, when the files were copied from another server
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=254))]
    server_id: Option<u8>,
    /// Show what would be recovered without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(long)]
    yes: bool,
    /// Keep sessions open and etcd leases renewable; safe only if this server has every acknowledged write
    #[arg(long)]
    keep_sessions: bool,
    /// Recover even though ZooKeeper has newer data, which is then left out
    #[arg(long)]
    ignore_zookeeper_data: bool,
    /// Recover even though the log is missing, and lose all writes since the last snapshot
    #[arg(long)]
    ignore_missing_log: bool,
    /// Continue above this zxid or fencing token (decimal or 0x...); needed if this server has missed a rollback to ZooKeeper
    #[arg(long, value_name = "ZXID", value_parser = holdings::parse_min_zxid)]
    min_zxid: Option<i64>,
    /// Recover even though the log has entries that cannot be decoded
    #[arg(long, value_name = "ACTION")]
    undecodable: Option<Undecodable>,
    #[command(flatten)]
    form: Form,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Undecodable {
    /// Leave out the first such entry and everything after it
    Stop,
    /// Leave out only those entries
    Skip,
}

/// The contents of the files.
struct Found {
    holdings: Holdings,
    left_out: LeftOut,
}

/// The JSON output.
#[derive(Serialize)]
struct Outcome<'a> {
    found: &'a Holdings,
    left_out: &'a LeftOut,
    /// `None` if nothing was changed.
    renewed: Option<Summary<'a>>,
}

#[derive(Serialize)]
struct Summary<'a> {
    cluster: u64,
    server: u64,
    first_zxid: i64,
    old_data_dir: &'a PathBuf,
    old_log_dir: &'a PathBuf,
}

pub(crate) fn run(given: &Recover) -> Result<(), Failure> {
    let places = given.place.find()?;
    let is_json = given.form.is_json();
    let is_sure = given.yes;
    let policy = given.undecodable.map(|action| match action {
        Undecodable::Stop => OnUndecodable::Stop,
        Undecodable::Skip => OnUndecodable::Skip,
    });
    let may_ask = !is_json && io::stdin().is_terminal();
    if given.dry_run || !(is_sure || may_ask) {
        let (_, found) = summarize(RecoveredData::read_with(&places.lock()?, policy))?;
        show(&found, is_json)?;
        refuse_old(given, &places, &found.holdings)?;
        refuse_empty(&found.holdings)?;
        refuse_missing_log(given, &places)?;
        if given.dry_run {
            return Ok(());
        }
        bail!(Usage: "nothing was changed: cannot prompt for confirmation; pass --yes to continue");
    }

    // `DataDir::open` would create missing directories, so first check that they exist.
    drop(places.lock()?);
    let mut data_dir = DataDir::open(&places.data, &places.log).map_err(files::unusable)?;
    let (mut recovered, found) = summarize(RecoveredData::of_with(&data_dir, policy))?;
    recovered.raise_zxid(Zxid(given.min_zxid.unwrap_or(0)));
    let server = server(given, &places, &found.holdings)?;
    if !is_json {
        show(&found, false)?;
    }
    refuse_old(given, &places, &found.holdings)?;
    refuse_empty(&found.holdings)?;
    refuse_missing_log(given, &places)?;
    if !is_sure && !ask()? {
        bail!(Other: "nothing was changed");
    }
    let (clock, randomness) = (SystemClock::new(), SystemRandomness);
    let terms = places.terms(&clock, &randomness, server);
    if !given.keep_sessions {
        recovered.end_sessions(clock.wall_ms(), false);
    }
    // This must come first: after a crash between the two steps, ZooKeeper's files would otherwise
    // replace the recovered data.
    files::ignore_zookeeper(&places)?;
    let renewed = recovered.renew(&mut data_dir, &terms).map_err(refuse)?;
    print::out(|out| match is_json {
        true => print_json(&found, Some(&renewed), out),
        false => {
            if !given.keep_sessions {
                holdings::print_ended(&found.holdings, false, out)?;
            }
            print_renewed(&renewed, &places, out)
        }
    })
}

fn summarize(
    read: Result<(RecoveredData, LeftOut), RenewError>,
) -> Result<(RecoveredData, Found), Failure> {
    let (recovered, left_out) = read.map_err(|error| match error {
        RenewError::Unreadable(_) => {
            failure!(DataDirectory: "{error}: use that release if there is one; otherwise pass \
            --undecodable stop or --undecodable skip, first with --dry-run to see what that loses")
        }
        _ => refuse(error),
    })?;
    let holdings = recovered.holdings().clone();
    Ok((recovered, Found { holdings, left_out }))
}

/// Returns the server ID for the recovered files: `--server-id`, or else their previous ID. Rejects
/// a mismatch with the configuration that would make the next startup fail.
fn server(given: &Recover, places: &Places, holdings: &Holdings) -> Result<u8, Failure> {
    if let Some(asked) = given.server_id {
        return Ok(asked);
    }
    let was = u8::try_from(holdings.server).unwrap_or_default();
    match places.server_id() {
        Some(is) if is != was => Err(
            failure!(Usage: "the files belong to server {was}, but myid or zoo.cfg specifies {is}: pass --server-id \
                {is} to reassign them, or correct the configuration"),
        ),
        _ => Ok(was),
    }
}

/// Rejects data that is older than ZooKeeper's, whose newer writes would be silently lost.
fn refuse_old(given: &Recover, places: &Places, holdings: &Holdings) -> Result<(), Failure> {
    if given.ignore_zookeeper_data {
        return Ok(());
    }
    let unless = "; to recover without ZooKeeper's newer writes, pass --ignore-zookeeper-data";
    files::refuse_old_unless(places, Some(Zxid(holdings.zxid)), unless)
}

/// Files with neither a zxid nor members hold no entry of their ensemble. Recovering them would replace it with an empty one.
fn refuse_empty(holdings: &Holdings) -> Result<(), Failure> {
    if holdings.zxid == 0 && holdings.members.is_empty() {
        bail!(DataDirectory: "{} has no data to recover: the server had not yet received any from its ensemble, or its \
            log is lost or in another directory; recover from another server or a backup, or specify the zoo.cfg that \
            names the dataLogDir", holdings.data_dir.display());
    }
    Ok(())
}

/// Rejects a server's directory without a log, because the log is most likely intact elsewhere. A
/// bare snapshot file never had a log and is accepted.
fn refuse_missing_log(given: &Recover, places: &Places) -> Result<(), Failure> {
    if DataDir::is_used(&places.data) && !DataDir::has_log(&places.log) && !given.ignore_missing_log
    {
        bail!(DataDirectory: "nothing was changed: {} has no log, so all writes since the last snapshot would be lost; \
            pass --log-dir with the server's dataLogDir or --wal-dir; only if the log is permanently lost, pass \
            --ignore-missing-log", places.log.display());
    }
    Ok(())
}

fn refuse(error: RenewError) -> Failure {
    Failure::new(Exit::DataDirectory, error)
}

/// Prompts for confirmation. Any answer other than "y" or "yes" declines.
fn ask() -> Result<bool, Failure> {
    let failed = |error| failure!(Other: "cannot use the terminal: {error}");
    let mut terminal = io::stderr();
    write!(
        terminal,
        "Replace the ensemble with a new one that begins with this data? (yes/no) "
    )
    .and_then(|()| terminal.flush())
    .map_err(failed)?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).map_err(failed)?;
    let answer = answer.trim();
    Ok(["y", "yes"]
        .iter()
        .any(|yes| answer.eq_ignore_ascii_case(yes)))
}

fn show(found: &Found, is_json: bool) -> Result<(), Failure> {
    print::out(|out| match is_json {
        true => print_json(found, None, out),
        false => holdings::print(&found.holdings, out)
            .and_then(|()| print_left_out(&found.left_out, out)),
    })
}

fn print_left_out(left_out: &LeftOut, out: &mut dyn Write) -> io::Result<()> {
    for zxid in &left_out.undecodable {
        say!(out: "LEFT OUT: the entry at zxid {zxid:#x} cannot be decoded; the request in it is lost");
    }
    if left_out.later_entries > 0 {
        say!(out: "LEFT OUT: {} later entries, of which {} are writes of clients", left_out.later_entries,
            left_out.later_writes);
    } else if !left_out.undecodable.is_empty() {
        say!(out: "later requests from the same ZooKeeper connection have no effect either; all others are applied");
    }
    Ok(())
}

fn print_json(found: &Found, renewed: Option<&Renewed>, out: &mut dyn Write) -> io::Result<()> {
    let renewed = renewed.map(|renewed| Summary {
        cluster: renewed.identity.cluster,
        server: renewed.identity.server,
        first_zxid: renewed.first_zxid.0,
        old_data_dir: &renewed.aside.data,
        old_log_dir: &renewed.aside.log,
    });
    let (found, left_out) = (&found.holdings, &found.left_out);
    files::print_json(
        out,
        &Outcome {
            found,
            left_out,
            renewed,
        },
    )
}

fn print_renewed(renewed: &Renewed, places: &Places, out: &mut dyn Write) -> io::Result<()> {
    holdings::print_begun(renewed.identity, renewed.first_zxid, out)?;
    write!(out, "the old files are in {}", renewed.aside.data.display())?;
    if renewed.aside.log != renewed.aside.data {
        write!(out, " and {}", renewed.aside.log.display())?;
    }
    say!(out: ": keep them until you have verified the recovery");
    holdings::print_next(renewed.identity, places, out)
}
