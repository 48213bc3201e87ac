//! How far a long reading or writing has come.

use std::cell::Cell;
use std::io::{self, Read};

/// Nobody needs to hear of less.
const STEP: u64 = 1 << 20;

/// Bytes done of bytes in all.
pub(crate) struct Progress<'a> {
    total: u64,
    done: Cell<u64>,
    told: Cell<u64>,
    tell: &'a dyn Fn(u64, u64),
}

impl<'a> Progress<'a> {
    pub(crate) fn new(total: u64, tell: &'a dyn Fn(u64, u64)) -> Self {
        let (done, told) = (Cell::new(0), Cell::new(0));
        Self {
            total,
            done,
            told,
            tell,
        }
    }

    pub(crate) fn add(&self, bytes: u64) {
        // Files may grow, and what is passed over is read as well.
        let done = self.total.min(self.done.get().saturating_add(bytes));
        self.done.set(done);
        if done - self.told.get() >= STEP || done == self.total {
            self.told.set(done);
            (self.tell)(done, self.total);
        }
    }
}

/// A reader that tells how far it has come.
pub(crate) struct Tracked<'a, R> {
    pub(crate) inner: R,
    pub(crate) progress: &'a Progress<'a>,
}

impl<R: Read> Read for Tracked<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.progress.add(read as u64);
        Ok(read)
    }
}
