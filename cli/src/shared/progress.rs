//! A line on the terminal that says how far something is.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use quorate_server::repair::backup::Progress;

/// What is done by then needs no line.
const PATIENCE: Duration = Duration::from_millis(500);
/// More often would be a flicker.
const INTERVAL: Duration = Duration::from_millis(100);
const WIDTH: u64 = 30;

/// Written to standard error while that is a terminal, and gone when it is dropped.
pub(crate) struct Line {
    is_terminal: bool,
    next: Instant,
    is_shown: bool,
}

impl Line {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: io::stderr().is_terminal(),
            next: Instant::now() + PATIENCE,
            is_shown: false,
        }
    }

    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if !self.is_terminal || now < self.next {
            return;
        }
        self.next = now + INTERVAL;
        self.is_shown = true;
        // Nobody is harmed if it cannot be shown.
        let _ = write!(io::stderr(), "\r{}\x1b[K", text());
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if self.is_shown {
            // Back to the beginning, and erased to the end.
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

/// How much of a server's data is done.
pub(crate) fn bar(what: &str, progress: Progress) -> String {
    let of = |whole: u64| {
        let part = u128::from(progress.done) * u128::from(whole);
        u64::try_from(part / u128::from(progress.total.max(1)))
            .map_or(whole, |part| part.min(whole))
    };
    let full = usize::try_from(of(WIDTH)).unwrap_or(0);
    let empty = usize::try_from(WIDTH).unwrap_or(0) - full;
    format!(
        "{what} [{}{}] {:3} % of {} MiB",
        "#".repeat(full),
        " ".repeat(empty),
        of(100),
        progress.total >> 20
    )
}
