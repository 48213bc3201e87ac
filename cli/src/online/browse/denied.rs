//! What may not be read: said at the end, so that the rest goes on.

use crate::online::verb::*;

/// Named in full.
const NAMED: usize = 3;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Denied {
    first: Vec<String>,
    count: usize,
}

impl Denied {
    pub(super) fn add(&mut self, path: &str) {
        self.count += 1;
        if self.first.len() < NAMED {
            self.first.push(path.to_owned());
        }
    }

    /// Says what could not be read. The command ends as it would have, or with an exit code of its own.
    pub(super) fn tell(self, exit: Exit) -> Exit {
        if self.count == 0 {
            return exit;
        }
        let more = match self.count - self.first.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        say!(err: "quorate: not permitted to read {}{more}: authenticate with --auth",
            escaped(&self.first.join(", ")));
        Exit::Denied
    }
}
