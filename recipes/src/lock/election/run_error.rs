//! The error that ends an election, which may wrap the error of the leader's work.

use std::any::Any;
use std::error::Error as StdError;
use std::fmt;

use crate::Error;

type Boxed = Box<dyn StdError + Send + Sync>;

/// The error returned by [`Election::run`](crate::Election::run).
///
/// The work's error type only has to implement `Display`, so it is exposed as the
/// [source](std::error::Error::source) only if it is a boxed error. [`RunError::boxed`] does that
/// conversion:
///
/// ```no_run
/// # use quorate_recipes::Election;
/// # use quorate_recipes::election::RunError;
/// # async fn example(election: Election) -> Result<(), Box<dyn std::error::Error>> {
/// let led = election.run(async |_term| std::fs::read("/etc/billing.toml")).await;
/// led.map_err(RunError::boxed)?; // the chain has the `io::Error`
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum RunError<E> {
    /// The election cannot continue: a server rejected it permanently (ACL, quota), the path is not
    /// an election, the session ended and is not replaced, or a task of the leader [panicked](Error::TaskPanicked).
    Election(Error),
    /// The leader's work returned an error.
    Work(E),
}

impl<E: Into<Boxed>> RunError<E> {
    /// Boxes the work's error so that it appears in the source chain and can be downcast.
    pub fn boxed(self) -> RunError<Boxed> {
        match self {
            Self::Election(error) => RunError::Election(error),
            Self::Work(error) => RunError::Work(error.into()),
        }
    }
}

impl<E> From<Error> for RunError<E> {
    fn from(error: Error) -> Self {
        Self::Election(error)
    }
}

impl<E: fmt::Display> fmt::Display for RunError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Election(error) => error.fmt(f),
            Self::Work(error) => write!(f, "the leader's work failed: {error}"),
        }
    }
}

impl<E: fmt::Debug + fmt::Display + 'static> StdError for RunError<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            Self::Election(error) => error.source(),
            Self::Work(error) => {
                let error: &dyn Any = error;
                let boxed = error.downcast_ref::<Boxed>();
                let boxed = boxed.map(|boxed| &**boxed as &dyn StdError);
                let local = error.downcast_ref::<Box<dyn StdError>>();
                boxed.or_else(|| local.map(|boxed| &**boxed))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn full() -> io::Error {
        io::ErrorKind::StorageFull.into()
    }

    /// The `io::Error` in the chain.
    fn found(error: &dyn StdError) -> Option<io::ErrorKind> {
        error.source()?.downcast_ref().map(io::Error::kind)
    }

    #[test]
    fn boxed_work_error_is_in_the_source_chain() {
        let kind = Some(io::ErrorKind::StorageFull);
        assert_eq!(found(&RunError::Work(full()).boxed()), kind);
        let of_the_work: Boxed = full().into();
        assert_eq!(found(&RunError::Work(of_the_work)), kind);
        let of_the_work: Box<dyn StdError> = full().into();
        assert_eq!(found(&RunError::Work(of_the_work)), kind);
    }

    #[test]
    fn work_error_only_needs_display() {
        let error = RunError::Work("no ink");
        assert!(error.source().is_none());
        assert!(error.to_string().contains("no ink"), "{error}");
    }
}
