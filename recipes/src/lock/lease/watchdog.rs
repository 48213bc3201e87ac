//! Enforces [`Overrun`]: ends the process rather than let the lock pass while its work is still running.
//!
//! One thread watches all leases of the process, because a runtime may be blocked or shut down while the work continues.
//! It starts with the first grant, and sleeps while there is no lease. [`Grace`] decides when work is overdue.

use std::io::Write as _;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_client::{LeaseInstant, SessionState};

use crate::Error;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::lease::handle::{Lease, WeakLease};
use crate::lock::rules::grace::Grace;
use crate::lock::rules::policy::Overrun;
use crate::lock::rules::timing::Phase;

/// The exit code of the libraries for other languages, and of `quorate lock` after a loss.
const EXIT_CODE: i32 = 123;
/// The longest time between two checks. A new lease and a loss are noticed at the next check.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for the final message, during which other leases are not checked.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

const STILL_RUNNING: &str = "its work is still running after the lease has ended; check the stop signal between shorter \
    steps, or set Overrun::Tolerate if the store checks fencing tokens";
pub(crate) const CANCELLED: &str = "its work was dropped at an await and may have left something running, and \
    protect_cancelled_work is set with Overrun::Abort; to avoid this, wait with Lease::idle and return on the stop signal";

/// The leases granted since the last check, or `None` until the thread has started.
static GRANTED: Mutex<Option<Vec<Watched>>> = Mutex::new(None);
static HAS_GRANTED: Condvar = Condvar::new();

/// Watches `lease`, if its policy requires that, until it is over and its work has returned.
pub(crate) fn watch(lease: &Lease) -> Result<(), Error> {
    let failed = |why: String| Error::NoWatchdog {
        path: lease.path().to_owned(),
        why,
    };
    // Only the runtime's own threads can read simulated time.
    match (lease.overrun(), lease.client().clock().is_system()) {
        (Overrun::Tolerate, _) | (Overrun::Exit, false) => return Ok(()),
        (Overrun::Abort, false) => {
            let why = "Overrun::Abort requires the system clock, but the client uses a custom one";
            return Err(failed(why.to_owned()));
        }
        (Overrun::Abort | Overrun::Exit, true) => {}
    }
    let mut granted = GRANTED.lock();
    if granted.is_none() {
        let thread = thread::Builder::new().name("lease-watchdog".to_owned());
        thread.spawn(run).map_err(|it| failed(it.to_string()))?;
    }
    granted.get_or_insert_default().push(Watched {
        lease: lease.downgrade(),
        _kept: aborts_cancelled_work(lease).then(|| lease.clone()),
        grace: Grace::new(lease.schedule()),
        ended_at: None,
    });
    HAS_GRANTED.notify_one();
    Ok(())
}

fn run() {
    let mut watched = Vec::new();
    loop {
        let mut granted = GRANTED.lock();
        while watched.is_empty() && granted.as_ref().is_none_or(Vec::is_empty) {
            HAS_GRANTED.wait(&mut granted);
        }
        watched.append(granted.get_or_insert_default());
        drop(granted);
        let mut nap = CHECK_INTERVAL;
        watched.retain_mut(|it| it.check().inspect(|next| nap = nap.min(*next)).is_some());
        thread::sleep(nap);
    }
}

struct Watched {
    /// Weak, because a lease keeps its client's session open.
    lease: WeakLease,
    /// What cancelled work has left running can outlive every handle of its lease.
    _kept: Option<Lease>,
    grace: Grace,
    /// When the lock was first seen to be in doubt.
    ended_at: Option<LeaseInstant>,
}

impl Watched {
    /// Ends the process if the work is overdue. Returns the time until the next check, or `None` if none is needed.
    fn check(&mut self) -> Option<Duration> {
        let lease = &self.lease.upgrade()?;
        // This raises the stop signal if it is due.
        let phase = lease.look();
        let is_signalled = lease.stop_reason().is_some();
        let now = lease.client().clock().lease_now();
        self.grace.observe(now, is_signalled);
        let left = match phase {
            Phase::Held { left } | Phase::Stopping { left } => left,
            Phase::Over => self.check_ended(lease, now)?,
        };
        Some(left.min(lease.schedule().session_timeout / 24))
    }

    fn check_ended(&mut self, lease: &Lease, now: LeaseInstant) -> Option<Duration> {
        // The owner of a guard may be idle, or waiting for the lock again. Only `Abort` assumes that it is working.
        let (is_at_work, running_since) = match lease.overrun() {
            Overrun::Abort => (lease.is_at_work(), lease.running_since()),
            Overrun::Exit | Overrun::Tolerate => {
                let tracker = lease.tracker();
                (tracker.has_parts_except(&[]), tracker.running_since())
            }
        };
        // Work that ends between these two reads has recorded its cancellation.
        let may_be_cancelled = aborts_cancelled_work(lease)
            && (lease.has_work() || lease.tracker().cancelled_at().is_some());
        if !is_at_work && !may_be_cancelled {
            return None;
        }
        let certain_until = self.certain_until(lease, now);
        let limit = self.grace.limit(certain_until, now);
        if now < limit {
            return Some(limit.since(now));
        }
        if running_since.is_some_and(|since| self.grace.is_overdue(since, limit, now)) {
            end_process(lease, STILL_RUNNING);
        }
        if may_be_cancelled {
            end_process(lease, CANCELLED);
        }
        Some(lease.schedule().margin / 2)
    }

    /// Returns the time from which the work under an ended lease counts as unprotected.
    fn certain_until(&mut self, lease: &Lease, now: LeaseInstant) -> LeaseInstant {
        let reason = lease.over();
        let is_lost = reason.as_ref().is_some_and(StopReason::is_loss);
        let kept_until = match lease.overrun() {
            // After a missed progress deadline, the lock stays taken for as long as the session lasts.
            Overrun::Exit if !is_lost => lease.session_deadline(),
            _ => lease.kept_until(),
        };
        kept_until.unwrap_or_else(|| match lease.client().state() {
            // The runtime has shut down under the work, which leaves the session to expire.
            SessionState::Closed if reason != Some(StopReason::NodeDeleted) => lease.deadline(),
            _ => lease.deadline().min(*self.ended_at.get_or_insert(now)),
        })
    }
}

fn aborts_cancelled_work(lease: &Lease) -> bool {
    lease.overrun() == Overrun::Abort && lease.cancelled_work_hold().is_some()
}

/// Prints the reason, and exits or aborts as the policy of `lease` requires.
pub(crate) fn end_process(lease: &Lease, why: &'static str) -> ! {
    let (path, aborts) = (lease.path().to_owned(), lease.overrun() == Overrun::Abort);
    let action = if aborts { "aborting" } else { "ending" };
    let (reporting, reported) = mpsc::channel::<()>();
    // Standard error or the log may be blocked, which must not keep the process alive.
    let report = move || {
        let message = format!("quorate: {action} the process, which holds {path}: {why}\n");
        std::io::stderr().write_all(message.as_bytes()).ok();
        tracing::error!(path, "{action} the process: {why}");
        drop(reporting);
    };
    thread::Builder::new().spawn(report).ok();
    let timeout = REPORT_TIMEOUT.min(lease.schedule().margin / 4);
    reported.recv_timeout(timeout).ok();
    if aborts {
        std::process::abort();
    }
    // `std::process::exit` runs exit handlers, which can wait for the work.
    signal_hook::low_level::exit(EXIT_CODE)
}
