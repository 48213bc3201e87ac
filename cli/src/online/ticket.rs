//! Session tickets, with which a supervisor closes the session of a process that it has seen die.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use quorate_client::internal::{TicketLock, job_ticket_path};
use quorate_client::{ConnectError, SessionId, SessionTicket, TicketFile, TicketFileError};
use quorate_server::config::encoding;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Options;
use super::failure::of_connecting;
use super::verb::*;

/// The variable in which a command under a lock receives the holder's session id.
pub(super) const SESSION_VARIABLE: &str = "QUORATE_LOCK_SESSION";
/// How often the holder's processes are polled for their exit.
const POLL: Duration = Duration::from_millis(20);
/// How long recording the cause may delay the release of a dead holder's locks.
const REPORT_TIME: Duration = Duration::from_secs(1);

/// Keeps the ticket of the client's current session in a file.
pub(super) fn keep(client: &Client, path: &Path) -> Result<TicketFile, Failure> {
    TicketFile::keep(client, path).map_err(|error| match error {
        TicketFileError::InUse { .. } => Failure::new(Exit::Conflict, error),
        error => failure!(Usage: "--ticket-file: {error}"),
    })
}

/// Takes one of the locks of a [`TicketFile`] until the result is dropped. Returns `None` if a process holds it.
fn try_lock<T>(
    path: &Path,
    suffix: &str,
    take: fn(&Path) -> io::Result<Option<T>>,
) -> Result<Option<T>, Failure> {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    let name = Path::new(&name);
    take(name).map_err(|error| failure!(Usage: "cannot lock {}: {error}", name.display()))
}

fn try_flock(path: &Path) -> io::Result<Option<File>> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Finds a process that was started under a lock of `session`, even if it has closed its inherited descriptors.
fn descendant_of(session: SessionId) -> Option<u32> {
    let mark = format!("{SESSION_VARIABLE}={session}");
    let mut entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.find_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let variables = std::fs::read(entry.path().join("environ")).ok()?;
        let mut variables = variables.split(|byte| *byte == 0);
        variables.any(|it| it == mark.as_bytes()).then_some(id)
    })
}

/// Waits at most `limit` until the children of the ticket's dead owner have exited.
async fn wait_for_children(
    path: &Path,
    session: SessionId,
    limit: Duration,
) -> Result<(), Failure> {
    if !crate::platform::TRACKS_DESCENDANTS {
        say(
            "warning: on this platform, a child of the holder is not detected if it has closed its inherited descriptors",
        );
    }
    let began = Instant::now();
    loop {
        let process = match (try_lock(path, ".busy", try_flock)?, descendant_of(session)) {
            (Some(_), None) => return Ok(()),
            (_, Some(id)) => format!("process {id}"),
            (None, None) => "a process".to_owned(),
        };
        if began.elapsed() >= limit {
            bail!(Conflict: "session {session} was not closed, because {process} that the owner of {} started is still \
                running: stop it, or raise --timeout", path.display());
        }
        sleep(POLL).await;
    }
}

/// Resumes a session and closes it. Returns false if it had already ended.
pub(super) async fn close(options: &Options, ticket: SessionTicket) -> Result<bool, Failure> {
    let session = ticket.session();
    match options.builder().ticket(ticket).connect().await {
        Ok(client) => {
            // Only the history depends on this.
            let _ = timeout(REPORT_TIME, quorate_recipes::report_killed(&client)).await;
            match timeout(options.timeout, client.close()).await {
                Ok(()) => Ok(true),
                Err(_) => Err(
                    failure!(Unavailable: "timed out closing session {session}: it expires after its timeout"),
                ),
            }
        }
        Err(ConnectError::TicketExpired) => Ok(false),
        Err(error) => Err(of_connecting(&options.server, &error)),
    }
}

/// `quorate sessions close`
pub(super) async fn close_by_file(cli: &Cli, path: &Path) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Closed {
        session: Option<String>,
        closed: bool,
    }
    // The owner's locks are beside the file itself, not beside a link to it.
    let target = std::fs::canonicalize(path)
        .ok()
        .filter(|_| path.is_symlink());
    let path = target.as_deref().unwrap_or(path);
    // Held to the end: a new owner must not put its own ticket into the file meanwhile.
    let claim = path
        .is_file()
        .then(|| try_lock(path, ".lock", TicketLock::try_take))
        .transpose()?;
    if let Some(None) = claim {
        bail!(Conflict: "{} belongs to a process that is still running: stop it first", path.display());
    }
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let nothing = Closed {
                session: None,
                closed: false,
            };
            return cli.output.done(
                &nothing,
                &format!("no session to close: {} does not exist", path.display()),
            );
        }
        read => read.map_err(|error| failure!(Usage: "cannot read {}: {error}", path.display()))?,
    };
    let text = encoding::decode(&bytes).unwrap_or_default();
    let ticket: SessionTicket = text.parse().map_err(|_| {
        failure!(Usage: "{} is not a valid ticket: expected one line of UTF-8 with SESSION-ZXID-PASSWORD in hexadecimal, \
            without 0x, and with 32 digits of password", path.display())
    })?;
    let session = ticket.session();
    wait_for_children(path, session, cli.options.timeout).await?;
    let closed = close(&cli.options, ticket).await?;
    // A library holds the locks of periodic jobs in a second session.
    let jobs = job_ticket_path(path);
    if let Some(ticket) = std::fs::read_to_string(&jobs)
        .ok()
        .and_then(|it| it.parse().ok())
    {
        close(&cli.options, ticket).await?;
        let _ = std::fs::remove_file(jobs);
    }
    // If it stays, the next call finds that the session has ended.
    let _ = std::fs::remove_file(path);
    let text = match closed {
        true => format!("closed session {session}"),
        false => format!("session {session} has already ended, or the ticket's password is wrong"),
    };
    let session = Some(session.to_string());
    cli.output.done(&Closed { session, closed }, &text)
}
