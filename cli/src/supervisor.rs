//! Notifies systemd of the server's state (ready, reloading, stopping) and sends watchdog
//! keep-alives (`sd_notify(3)`).
//!
//! Notifications require `NOTIFY_SOCKET`, and keep-alives also require `WATCHDOG_USEC`. A running
//! server never blocks on systemd: a separate thread sends the messages, and waits while systemd's
//! queue is full. Newer states replace unsent ones, so systemd always ends up with the current
//! state.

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
/// The process that the watchdog applies to. If unset, it applies to the whole unit.
const WATCHDOG_PROCESS_VARIABLE: &str = "WATCHDOG_PID";

/// Keep-alives per watchdog interval, so that one may be late.
const SIGNS_PER_INTERVAL: u32 = 3;
/// The retry delay while the socket is missing, as it may be during a systemd upgrade.
const RETRY: Duration = Duration::from_secs(1);
/// How long an exiting process waits for its last message to be sent.
const PATIENCE: Duration = Duration::from_secs(5);
/// Keeps systemd from killing a server that waits for its peers, or copies their data.
const START_EXTENSION: Duration = Duration::from_hours(7 * 24);

/// `None` if `NOTIFY_SOCKET` is unset or unusable.
static OUTBOX: OnceLock<Option<&'static Outbox>> = OnceLock::new();
/// Reloads are not reported until this is set, because their `READY=1` would signal the end of
/// startup.
static IS_READY: AtomicBool = AtomicBool::new(false);

/// Reports that local startup is complete. `systemctl status` shows `status`.
pub(crate) fn ready(status: &str) {
    IS_READY.store(true, Relaxed);
    tell(|unsent| {
        unsent.state = Some("READY=1");
        unsent.status = Some(status.to_owned());
    });
}

/// Reports the start of a reload. Must be followed by [`reloaded`], or systemd considers the reload
/// stuck.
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

/// Waits for pending messages to be sent, because the sender thread ends with the process.
pub(crate) fn flush() {
    if let Some(Some(outbox)) = OUTBOX.get() {
        let is_left = |unsent: &mut Unsent| *unsent != Unsent::default();
        let mut unsent = outbox.unsent.lock();
        outbox
            .changed
            .wait_while_for(&mut unsent, is_left, PATIENCE);
    }
}

/// Reports that the server has finished its local startup and is waiting for its peers.
///
/// The peers may be started only once this server is ready, so it reports readiness. An etcd member
/// does not, because its launchers write as soon as they are notified.
pub(crate) fn waiting(is_etcd: bool) {
    const STATUS: &str = "waiting for the other servers: see the log";
    match is_etcd {
        true => tell(|unsent| unsent.waiting = Some(STATUS)),
        false => ready(STATUS),
    }
}

/// Sends keep-alives during startup, and calls [`waiting`] after `patience`. Pass `None` while the
/// server is still loading its own data.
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

/// Sends watchdog keep-alives for as long as `server` is responsive.
pub(crate) async fn watch(server: &Server) -> Infallible {
    give_signs(|| server.moves()).await
}

async fn give_signs<F: Future<Output = ()>>(moves: impl Fn() -> F) -> Infallible {
    let Some(interval) = watchdog_interval() else {
        pending().await
    };
    loop {
        moves().await;
        tell(|unsent| unsent.moves = true);
        sleep(interval / SIGNS_PER_INTERVAL).await;
    }
}

/// Returns the watchdog timeout, after which systemd restarts a silent server, if the watchdog is
/// enabled for this process.
fn watchdog_interval() -> Option<Duration> {
    let micros = std::env::var(WATCHDOG_VARIABLE).ok()?.parse().ok()?;
    let process = std::env::var(WATCHDOG_PROCESS_VARIABLE).ok();
    let is_ours = process.is_none_or(|id| id == std::process::id().to_string());
    (is_ours && micros > 0).then(|| Duration::from_micros(micros))
}

/// The notifications that have not been sent yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unsent {
    /// Sent first, because the state that follows it ends the reload.
    reloading: Option<String>,
    /// The status of a server that is not ready, and needs more time.
    waiting: Option<&'static str>,
    state: Option<&'static str>,
    /// The human-readable status that accompanies `state`.
    status: Option<String>,
    moves: bool,
    /// The sender thread has taken a message and has not finished sending it.
    is_sending: bool,
}

impl Unsent {
    /// Removes and returns the next message.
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

/// State shared by the server and the sender thread.
#[derive(Debug, Default)]
struct Outbox {
    unsent: Mutex<Unsent>,
    changed: Condvar,
}

/// Applies `change` to the pending notifications and wakes the sender thread, if notifications are
/// enabled.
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

/// Starts the sender thread. An address that begins with `@` is an abstract socket.
fn begin(address: &[u8]) -> io::Result<&'static Outbox> {
    let address = match address {
        [b'@', name @ ..] => crate::platform::abstract_socket(name)?,
        path => SocketAddr::from_pathname(OsStr::from_bytes(path))?,
    };
    let socket = UnixDatagram::unbound()?;
    // Fail immediately if nothing listens on the socket.
    UnixDatagram::unbound()?.connect_addr(&address)?;
    // The outbox lives as long as the process.
    let outbox: &'static Outbox = Box::leak(Box::default());
    std::thread::Builder::new()
        .name("systemd".to_owned())
        .spawn(move || {
            loop {
                let message = outbox.wait();
                // Sending blocks while systemd's queue is full.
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
    fn reloading_is_sent_before_the_state_that_ends_it() {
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
