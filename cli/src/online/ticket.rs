//! Session tickets, with which a supervisor closes the session of a process that it has seen die.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_client::{ConnectError, SessionTicket};
use tokio::task::JoinHandle;

use super::connection::Options;
use super::failure::of_connecting;
use super::verb::*;

/// A file that has the ticket of a client's current session. Dropping it removes the file.
pub(super) struct TicketFile {
    path: PathBuf,
    follower: JoinHandle<()>,
    _claim: File,
}

/// Locks `PATH.lock` until the result is dropped. Only the holder of that lock may write the ticket or use it: otherwise
/// one process's supervisor could close the session of another that is alive.
fn claim(path: &Path) -> Result<File, Failure> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let failed = |error| failure!(Usage: "cannot lock {}: {error}", Path::new(&name).display());
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(&name).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!(Conflict: "{} belongs to a process that is still running: give each process its own ticket file",
                path.display())
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

impl TicketFile {
    pub(super) fn keep(client: &Client, path: &Path) -> Result<Self, Failure> {
        let claim = claim(path)?;
        let save = |ticket: &SessionTicket, path: &Path| {
            let saved = ticket.save(path);
            saved.map_err(
                |error| failure!(Usage: "cannot write --ticket-file {}: {error}", path.display()),
            )
        };
        let (mut states, mut saved) = (client.states(), client.ticket());
        saved.iter().try_for_each(|ticket| save(ticket, path))?;
        let (client, file) = (client.clone(), path.to_owned());
        let follow = async move {
            while states.next().await.is_some() {
                let is_new = |it: &SessionTicket| {
                    saved.as_ref().map(SessionTicket::session) != Some(it.session())
                };
                if let Some(ticket) = client.ticket().filter(is_new) {
                    save(&ticket, &file).unwrap_or_else(|failure| say(&failure.message));
                    saved = Some(ticket);
                }
            }
        };
        Ok(Self {
            path: path.to_owned(),
            follower: tokio::spawn(follow),
            _claim: claim,
        })
    }
}

impl Drop for TicketFile {
    fn drop(&mut self) {
        self.follower.abort();
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Resumes a session and closes it. Returns false if it had already ended.
pub(super) async fn close(options: &Options, ticket: SessionTicket) -> Result<bool, Failure> {
    let session = ticket.session();
    match options.builder().ticket(ticket).connect().await {
        Ok(client) => match tokio::time::timeout(options.timeout, client.close()).await {
            Ok(()) => Ok(true),
            Err(_) => Err(
                failure!(Unavailable: "timed out closing session {session}: it expires after its timeout"),
            ),
        },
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
    let _claim = path.is_file().then(|| claim(path)).transpose()?;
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
    let text = String::from_utf8_lossy(&bytes);
    let ticket: SessionTicket = text.trim_start_matches('\u{feff}').parse().map_err(|_| {
        failure!(Usage: "{} is not a valid ticket: expected one line of UTF-8 with SESSION-ZXID-PASSWORD in hexadecimal, \
            without 0x, and with 32 digits of password", path.display())
    })?;
    let session = ticket.session();
    let closed = close(&cli.options, ticket).await?;
    // If it stays, the next call finds that the session has ended.
    let _ = std::fs::remove_file(path);
    let text = match closed {
        true => format!("closed session {session}"),
        false => format!("session {session} has already ended, or the ticket's password is wrong"),
    };
    let session = Some(session.to_string());
    cli.output.done(&Closed { session, closed }, &text)
}
