//! The policies for a lost session and for work that outlives its lease.

/// What a waiter does when its session ends or its place in the queue is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnSessionLoss {
    /// Rejoin at the back of the queue once there is a new session. With
    /// [`quorate_client::OnExpiry::Stay`] no new session follows, so the wait fails.
    #[default]
    Requeue,
    /// Fail the wait.
    Fail,
}

/// What to do if work is still running when its lease ends.
///
/// Asynchronous work is dropped in time, and a future that was dropped has ended. This policy covers work that cannot be
/// dropped: a poll or destructor that does not return, the closure of `run_blocking`, and a tracked thread.
///
/// The process ends half the timing margin after the lease, which in a partition is before the session can expire. But the
/// work always gets a quarter of the session timeout after its stop signal, also after a pause, unless its
/// [`Timing`](crate::Timing) leaves less. Closing the client waits for tracked work instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Overrun {
    /// Log a warning and let the work continue beside the next holder. Use it only if the store checks fencing tokens.
    Tolerate,
    /// Like [`Overrun::Exit`], but abort the process, and also if the program still has a [`Guard`](crate::Guard), or if the
    /// work has only missed its [progress deadline](crate::Mutex::progress_deadline).
    ///
    /// To abort also when work is dropped at an `.await`, set
    /// [`protect_cancelled_work`](crate::Mutex::protect_cancelled_work).
    Abort,
    /// Print the reason to standard error and exit with code 123, without running destructors or exit handlers.
    ///
    /// In a long outage, this also ends a holder whose steps outlast the grace period. It has no effect on a client with a
    /// [simulated clock](quorate_client::ClientBuilder::clock).
    #[default]
    Exit,
}
