//! The guard for a term of leadership.

use std::time::Duration;

use crate::Error;
use crate::lock::election::term::Term;
use crate::lock::election::transfer_task;
use crate::lock::guard::handle::Guard;
use crate::lock::layout::stop_reason::StopReason;
use crate::lock::layout::token::FencingToken;
use crate::lock::lease::handle::Lease;
use crate::lock::options::Options;

/// A guard for leadership, held until it is resigned, dropped or lost. Returned by
/// [`Election::campaign`](crate::Election::campaign).
#[must_use = "dropping it resigns leadership immediately"]
#[derive(Debug)]
pub struct Leadership {
    guard: Guard,
    term: Term,
}

impl AsRef<Lease> for Leadership {
    fn as_ref(&self) -> &Lease {
        self.term.lease()
    }
}

impl Leadership {
    pub(super) fn new(guard: Guard, options: &Options, prefer_after: Duration) -> Self {
        let term = Term {
            lease: guard.lease().clone(),
            line: options.line.clone(),
        };
        transfer_task::start(&term, prefer_after, options.rank);
        Self { guard, term }
    }

    /// The term, for the leader's work.
    pub fn term(&self) -> &Term {
        &self.term
    }

    /// Returns the term's fencing token. See [`Lease::token`].
    pub fn token(&self) -> FencingToken {
        self.term.token()
    }

    /// Returns true if this candidate still leads, as far as it can tell. See [`Lease::is_held`].
    pub fn is_held(&self) -> bool {
        self.term.is_held()
    }

    /// Waits for the stop signal and returns its reason. Cancel safe.
    pub async fn stopping(&self) -> StopReason {
        self.term.stopping().await
    }

    /// Waits until leadership has ended and returns the reason. [`StopReason::is_loss`]
    /// distinguishes a loss from a resignation.
    ///
    /// Cancel safe.
    pub async fn lost(&self) -> StopReason {
        self.term.lease().lost().await
    }

    /// Publishes a value for observers, such as an address. See [`Term::proclaim`].
    ///
    /// # Errors
    ///
    /// Same as [`Term::proclaim`].
    pub async fn proclaim(&self, value: impl Into<String>) -> Result<(), Error> {
        self.term.proclaim(value).await
    }

    /// Transfers leadership to another candidate. See [`Term::transfer_to`].
    ///
    /// # Errors
    ///
    /// Same as [`Term::transfer_to`].
    pub async fn transfer_to(&self, candidate: &str) -> Result<(), Error> {
        self.term.transfer_to(candidate).await
    }

    /// Resigns and waits until another candidate can lead. Cancel safe: the resignation continues
    /// in the background.
    ///
    /// # Errors
    ///
    /// Same as [`Guard::release`].
    pub async fn resign(self) -> Result<(), Error> {
        self.guard.release().await
    }

    /// Returns the guard, for [`Guard::run`]. Not a stable API.
    #[doc(hidden)]
    pub fn into_guard(self) -> Guard {
        self.guard
    }
}
