//! Tells systemd how the server is: ready, reloading, stopping, and that it moves (`sd_notify(3)`).
//!
//! Where nobody has asked for it, by `NOTIFY_SOCKET` and `WATCHDOG_USEC`, nothing happens. A server that runs never
//! waits for systemd: a thread sends, and waits while systemd's queue is full. What has changed meanwhile is told
//! instead of what was, so systemd ends with how the server is.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::future::pending;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_server::Server;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
const WATCHDOG_VARIABLE: &str = "WATCHDOG_USEC";
/// For which process the watchdog is meant, if not for all of the unit.
const WATCHDOG_PROCESS_VARIABLE: &str = "WATCHDOG_PID";

/// Signs of life for each one that systemd waits for: one may be late.
const SIGNS_PER_INTERVAL: u32 = 3;
/// How long to wait for a socket that is not there: systemd may just be replaced by a newer one.
const RETRY: Duration = Duration::from_secs(1);
/// How long a process that ends waits for its last message to be sent.
const PATIENCE: Duration = Duration::from_secs(5);
/// Keeps systemd from killing a server that waits for its peers, or copies their data.
const START_EXTENSION: Duration = Duration::from_hours(7 * 24);

/// `None` where nobody wants to know.
static OUTBOX: OnceLock<Option<&'static Outbox>> = OnceLock::new();
/// Before that, a reload must not be taken for the end of the start.
static IS_READY: AtomicBool = AtomicBool::new(false);

/// All that is in this server's own hands is done. `status` is what `systemctl status` shows.
pub(crate) fn ready(status: &str) {
    IS_READY.store(true, Relaxed);
    tell(|unsent| {
        unsent.state = Some("READY=1");
        unsent.status = Some(status.to_owned());
    });
}

/// To be followed by [`reloaded`], or systemd takes it for a reload that hangs.
pub(crate) fn reloading() {
    if IS_READY.load(Relaxed) {
        let now = clock_gettime(ClockId::Monotonic);
        let micros = i128::from(now.tv_sec) * 1_000_000 + i128::from(now.tv_nsec) / 1000;
        tell(|unsent| {
            unsent.reloading = Some(format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
            unsent.state = None;
        });
    }
}

pub(crate) fn reloaded() {
    if IS_READY.load(Relaxed) {
        tell(|unsent| unsent.state = Some("READY=1"));
    }
}

pub(crate) fn stopping() {
    tell(|unsent| {
        *unsent = Unsent {
            state: Some("STOPPING=1"),
            status: Some("stopping".to_owned()),
            is_sending: unsent.is_sending,
            ..Unsent::default()
        };
    });
}

/// Waits until all is told: the thread that sends ends with the process.
pub(crate) fn flush() {
    if let Some(Some(outbox)) = OUTBOX.get() {
        let is_left = |unsent: &mut Unsent| *unsent != Unsent::default();
        let mut unsent = outbox.unsent.lock();
        outbox
            .changed
            .wait_while_for(&mut unsent, is_left, PATIENCE);
    }
}

/// Reports that the server has done its own part, and waits for its peers.
///
/// Those may be started only once this one is ready, so it counts as ready. A member of etcd does not: its launchers
/// write as soon as they are notified.
pub(crate) fn waiting(is_etcd: bool) {
    const STATUS: &str = "waiting for the other servers: see the log";
    match is_etcd {
        true => tell(|unsent| unsent.waiting = Some(STATUS)),
        false => ready(STATUS),
    }
}

/// Speaks for a server that is not there yet, and is [`waiting`] after `patience`. `None` is for a server that still reads
/// its own data.
pub(crate) async fn starting(patience: Option<Duration>, is_etcd: bool) -> Infallible {
    let announce = async {
        if let Some(patience) = patience {
            sleep(patience).await;
            waiting(is_etcd);
        }
        pending().await
    };
    tokio::select! {
        never = announce => never,
        never = give_signs(|| async {}) => never,
    }
}

/// Has systemd know that `server` moves, for as long as it does.
pub(crate) async fn watch(server: &Server) -> Infallible {
    give_signs(|| server.moves()).await
}

async fn give_signs<F: Future<Output = ()>>(moves: impl Fn() -> F) -> Infallible {
    let Some(interval) = watchdog_interval() else {
        return pending().await;
    };
    loop {
        moves().await;
        tell(|unsent| unsent.moves = true);
        sleep(interval / SIGNS_PER_INTERVAL).await;
    }
}

/// How long the server may be silent before it is killed and started again, if anybody watches.
fn watchdog_interval() -> Option<Duration> {
    let micros = std::env::var(WATCHDOG_VARIABLE).ok()?.parse().ok()?;
    let process = std::env::var(WATCHDOG_PROCESS_VARIABLE).ok();
    let is_ours = process.is_none_or(|id| id == std::process::id().to_string());
    (is_ours && micros > 0).then(|| Duration::from_micros(micros))
}

/// What systemd has yet to be told.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unsent {
    /// It comes first, as a reload ends with the state behind it.
    reloading: Option<String>,
    /// The status of a server that is not ready, and needs more time.
    waiting: Option<&'static str>,
    state: Option<&'static str>,
    /// What people read beside the state.
    status: Option<String>,
    moves: bool,
    /// The thread has taken a message out, and not come back for the next.
    is_sending: bool,
}

impl Unsent {
    /// Takes the next message out.
    fn next(&mut self) -> Option<String> {
        if let Some(reloading) = self.reloading.take() {
            return Some(reloading);
        }
        if let Some(status) = self.waiting.take() {
            let micros = START_EXTENSION.as_micros();
            return Some(format!("STATUS={status}\nEXTEND_TIMEOUT_USEC={micros}"));
        }
        if let Some(state) = self.state.take() {
            let status = self.status.take();
            let status = status.map_or_else(String::new, |status| format!("\nSTATUS={status}"));
            return Some(format!("{state}{status}"));
        }
        std::mem::take(&mut self.moves).then(|| "WATCHDOG=1".to_owned())
    }
}

/// Between the server and the thread that sends.
#[derive(Debug, Default)]
struct Outbox {
    unsent: Mutex<Unsent>,
    changed: Condvar,
}

/// Has the thread tell what `change` adds, if anybody wants to know.
fn tell(change: impl FnOnce(&mut Unsent)) {
    let outbox = OUTBOX.get_or_init(|| {
        let address = std::env::var_os(SOCKET_VARIABLE)?;
        let begun = begin(address.as_bytes());
        let warn = |error: &io::Error| {
            let address = address.display();
            tracing::warn!(%address, %error, "{SOCKET_VARIABLE}: cannot send readiness notifications to systemd");
        };
        begun.inspect_err(warn).ok()
    });
    if let Some(outbox) = outbox {
        change(&mut outbox.unsent.lock());
        outbox.changed.notify_all();
    }
}

/// Starts the thread. An address that begins with `@` is a name that no file has.
fn begin(address: &[u8]) -> io::Result<&'static Outbox> {
    let address = match address {
        [b'@', name @ ..] => crate::platform::abstract_socket(name)?,
        path => SocketAddr::from_pathname(OsStr::from_bytes(path))?,
    };
    let socket = UnixDatagram::unbound()?;
    // To tell at once whether anybody is there.
    UnixDatagram::unbound()?.connect_addr(&address)?;
    // It lives as long as the process.
    let outbox: &'static Outbox = Box::leak(Box::default());
    std::thread::Builder::new()
        .name("systemd".to_owned())
        .spawn(move || {
            loop {
                let message = outbox.wait();
                // It waits while the queue is full.
                while let Err(error) = socket.send_to_addr(message.as_bytes(), &address) {
                    tracing::debug!(%error, message, "cannot notify systemd, retrying");
                    std::thread::sleep(RETRY);
                }
            }
        })?;
    Ok(outbox)
}

impl Outbox {
    /// Waits for the next message.
    fn wait(&self) -> String {
        let mut unsent = self.unsent.lock();
        loop {
            let message = unsent.next();
            unsent.is_sending = message.is_some();
            if let Some(message) = message {
                return message;
            }
            self.changed.notify_all();
            self.changed.wait(&mut unsent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_is_told_before_the_state_that_ends_it() {
        let mut unsent = Unsent {
            state: Some("READY=1"),
            status: Some("serving clients".to_owned()),
            moves: true,
            ..Unsent::default()
        };
        unsent.reloading = Some("RELOADING=1".to_owned());
        assert_eq!(unsent.next().as_deref(), Some("RELOADING=1"));
        let ready = "READY=1\nSTATUS=serving clients";
        assert_eq!(unsent.next().as_deref(), Some(ready));
        assert_eq!(unsent.next().as_deref(), Some("WATCHDOG=1"));
        assert_eq!(unsent.next(), None);
    }
}
