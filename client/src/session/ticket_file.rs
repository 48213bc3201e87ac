//! A file with the ticket of a client's current session, for the supervisor of the process.
//!
//! Two files beside it carry locks, which the kernel releases however a process dies. The owner holds `FILE.lock`
//! as a [`TicketLock`]. It also holds `FILE.busy` shared, through a descriptor that its children inherit, so that lock is free only
//! when all of them have exited. A restarted owner can take the first lock while children of the old one are still stopping.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::{FdFlags, fcntl_setfd};
use tokio::task::JoinHandle;

use super::ticket_lock::{TicketLock, is_granted, open};
use crate::{Client, SessionId, SessionState, SessionTicket};

/// Keeps the [ticket](SessionTicket) of a client's current session in a file, so that a supervisor can release the locks of
/// a dead process with `quorate sessions close --ticket-file FILE`.
///
/// The file is rewritten for every new session, and `FILE.job` has the ticket of the session that holds the locks of
/// periodic jobs. The command refuses to use it while this value exists, or while any child
/// process that was started meanwhile is running. Dropping the value removes the file if the session has ended.
///
/// ```no_run
/// # use quorate_client::{Client, TicketFile};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let ticket = TicketFile::keep(&client, "/run/billing/ticket")?;
/// // ... work under locks ...
/// client.close().await;
/// drop(ticket);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the file is kept up to date only while this value is held"]
pub struct TicketFile {
    client: Client,
    /// Taken by the drop, after which nothing is written.
    path: Arc<Mutex<Option<PathBuf>>>,
    follower: JoinHandle<()>,
    _locks: (TicketLock, File),
}

/// An error from [`TicketFile::keep`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TicketFileError {
    /// Another process uses the file.
    #[error("{} belongs to a process that is still running: give each process its own ticket file", path.display())]
    #[non_exhaustive]
    InUse {
        /// The path of the ticket file.
        path: PathBuf,
    },
    /// The ticket file, or one of the lock files beside it, cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    #[non_exhaustive]
    Io {
        /// The path of the file that cannot be written.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl TicketFile {
    /// Writes the ticket to `path`, which only the file's owner can read, and follows the client's sessions.
    ///
    /// # Errors
    ///
    /// [`TicketFileError`]. A failure to write a later ticket is logged.
    pub fn keep(client: &Client, path: impl AsRef<Path>) -> Result<Self, TicketFileError> {
        let path = path.as_ref();
        let owner = lock(path, ".lock", TicketLock::try_take)?;
        let busy = lock(path, ".busy", |name| {
            let file = open(name)?;
            Ok(is_granted(flock(&file, FlockOperation::NonBlockingLockShared))?.then_some(file))
        })?;
        fcntl_setfd(&busy, FdFlags::empty()).map_err(|error| failed(path, error.into()))?;
        let ticket = client.ticket();
        if let Some(ticket) = &ticket {
            ticket.save(path).map_err(|error| failed(path, error))?;
        }
        // Like the first ticket, that of an earlier owner's jobs is replaced.
        let _ = std::fs::remove_file(job_ticket_path(path));
        let path = Arc::new(Mutex::new(Some(path.to_owned())));
        let (followed, file) = (client.clone(), Arc::clone(&path));
        let follow_both = async move {
            let jobs = async {
                if let Some(jobs) = followed.shared().job_session.opened().await {
                    follow(&jobs, None, &file, job_ticket_path).await;
                }
            };
            let saved = ticket.as_ref().map(SessionTicket::session);
            tokio::join!(follow(&followed, saved, &file, Path::to_owned), jobs);
        };
        let _runtime = client.runtime().enter();
        Ok(Self {
            client: client.clone(),
            path,
            follower: client.process().spawn(follow_both),
            _locks: (owner, busy),
        })
    }
}

/// Returns the path of the ticket for the session that holds the locks of periodic jobs.
pub fn job_ticket_path(path: &Path) -> PathBuf {
    path.with_added_extension("job")
}

/// Writes the ticket of each session other than `saved`, to the path that `name` derives from `file`.
async fn follow(
    client: &Client,
    mut saved: Option<SessionId>,
    file: &Mutex<Option<PathBuf>>,
    name: fn(&Path) -> PathBuf,
) {
    let mut states = client.states();
    loop {
        let ticket = client.ticket().filter(|it| Some(it.session()) != saved);
        if let (Some(ticket), Some(path)) = (ticket, &*file.lock()) {
            let path = name(path);
            match ticket.save(&path) {
                Ok(()) => saved = Some(ticket.session()),
                Err(error) => tracing::warn!(path = %path.display(), %error,
                    "cannot update the ticket file: if this process dies, its session has to expire"),
            }
        }
        if states.next().await.is_none() {
            return;
        }
    }
}

impl Drop for TicketFile {
    fn drop(&mut self) {
        self.follower.abort();
        // After a panic or an early return, the supervisor still needs the tickets.
        let has_ended = |client: &Client| match client.state() {
            SessionState::Closed => client.is_closing(),
            state => state.is_over(),
        };
        let jobs = self.client.shared().job_session.get();
        let have_ended = has_ended(&self.client) && jobs.iter().all(has_ended);
        if let Some(path) = self.path.lock().take().filter(|_| have_ended) {
            let _ = std::fs::remove_file(job_ticket_path(&path));
            let _ = std::fs::remove_file(path);
        }
    }
}

fn lock<T>(
    ticket: &Path,
    suffix: &str,
    take: impl FnOnce(&Path) -> io::Result<Option<T>>,
) -> Result<T, TicketFileError> {
    let mut name = ticket.as_os_str().to_owned();
    name.push(suffix);
    let taken = take(name.as_ref()).map_err(|error| failed(name.as_ref(), error))?;
    taken.ok_or_else(|| TicketFileError::InUse {
        path: ticket.to_owned(),
    })
}

fn failed(path: &Path, source: io::Error) -> TicketFileError {
    let path = path.to_owned();
    TicketFileError::Io { path, source }
}
