//! The audit log: who has changed what, who has failed to prove who it is, and what administrators did.
//!
//! One JSON object a line, with ZooKeeper's fields and operations. Each event is written by one server: that of the client,
//! or the leader for what happens by the clock. Never data, never a secret.
//!
//! Requests never wait for it: records go through a bounded queue to a thread of their own. What does not fit, or finds no
//! room on the disk, is counted, and the next line says how many are missing.
//!
//! Failed requests get only a share of the queue and of the files, so they cannot displace the record of a change.

mod commands;
mod file;
pub(crate) mod files;
mod kv;
mod record;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use quorate_protocol::Zxid;

pub(crate) use commands::Draft;
pub use record::{Outcome, Record};

use crate::config::{AuditConfig, Settings};
use crate::system::clock::Clock;
use files::{Batch, Files};

/// What may wait to be written: a second of a busy server, and no more memory than this.
const QUEUE_RECORDS: usize = 32_768;
const QUEUE_BYTES: usize = 16 << 20;
/// A failure is queued only up to here. That is fewer than `QUEUE_RECORDS` of the smallest records.
const QUEUE_BYTES_FOR_FAILURES: usize = QUEUE_BYTES / 4;
/// So much is written at once.
const BATCH_BYTES: usize = 64 << 10;
/// Disks stay full for long, and one line in so many milliseconds says it.
const COMPLAINT_MS: i64 = 60_000;

/// The default place in the data directory.
pub(crate) const DEFAULT_FILE: [&str; 2] = ["audit", "audit.log"];

/// Why a server that is to keep an audit log does not start.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the audit log {} ({source}): make its directory writable, or set quorate.auditLog", path.display())]
pub struct AuditError {
    pub path: PathBuf,
    pub source: std::io::Error,
}

/// Where records go. Clones share it. By default there is no log.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<Shared>>);

struct Shared {
    queue: SyncSender<Message>,
    queued_bytes: Arc<AtomicUsize>,
    lost: Arc<Lost>,
    clock: Arc<dyn Clock>,
    /// What was written before this server's start is not written again when its log is read.
    written: Written,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// Records that were dropped and have not been reported yet.
#[derive(Default)]
struct Lost {
    failures: AtomicU64,
    others: AtomicU64,
}

impl Lost {
    fn of(&self, is_failure: bool) -> &AtomicU64 {
        match is_failure {
            true => &self.failures,
            false => &self.others,
        }
    }
}

enum Message {
    Record(Box<Record>, usize),
    End,
}

/// What an earlier run has written.
#[derive(Clone, Copy, Debug)]
struct Written {
    /// The zxid of the last record that has one.
    zxid: Option<Zxid>,
    started_ms: i64,
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog")
            .field("is_on", &self.0.is_some())
            .finish()
    }
}

impl AuditLog {
    /// Opens the audit log, if it is enabled.
    pub(crate) fn new(config: &Settings, clock: &Arc<dyn Clock>) -> Result<Self, AuditError> {
        let Some(audit) = &config.authentication.audit else {
            return Ok(Self::default());
        };
        let path = audit.file.clone().unwrap_or_else(|| {
            let [folder, file] = DEFAULT_FILE;
            config.data_dir.join(folder).join(file)
        });
        Self::start(&path, audit, clock).map_err(|source| AuditError { path, source })
    }

    fn start(path: &Path, config: &AuditConfig, clock: &Arc<dyn Clock>) -> std::io::Result<Self> {
        let (files, last) = Files::open(path, config.file_bytes_max, config.files_kept)?;
        let (queue, records) = sync_channel(QUEUE_RECORDS);
        let (queued_bytes, lost) = (Arc::<AtomicUsize>::default(), Arc::<Lost>::default());
        let writer = Writer {
            records,
            queued_bytes: Arc::clone(&queued_bytes),
            lost: Arc::clone(&lost),
            clock: Arc::clone(clock),
            files,
            complained_ms: None,
        };
        let writer = std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run())?;
        let written = Written {
            zxid: last,
            started_ms: clock.wall_ms(),
        };
        Ok(Self(Some(Arc::new(Shared {
            queue,
            queued_bytes,
            lost,
            clock: Arc::clone(clock),
            written,
            writer: Mutex::new(Some(writer)),
        }))))
    }

    /// Whether there is a log, so that it is worth making a record.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a record, if there is a log. Never waits. A record without a time gets that of now.
    pub fn add(&self, mut record: Record) {
        let Some(shared) = &self.0 else {
            return;
        };
        if record.time_ms == 0 {
            record.time_ms = shared.clock.wall_ms();
        }
        let bytes = record.bytes();
        let is_failure = record.result == Outcome::Failure;
        let bytes_max = match is_failure {
            true => QUEUE_BYTES_FOR_FAILURES,
            false => QUEUE_BYTES,
        };
        let queued = shared.queued_bytes.fetch_add(bytes, Relaxed);
        let message = Message::Record(Box::new(record), bytes);
        if queued + bytes > bytes_max || shared.queue.try_send(message).is_err() {
            shared.queued_bytes.fetch_sub(bytes, Relaxed);
            shared.lost.of(is_failure).fetch_add(1, Relaxed);
        }
    }

    /// Whether a command with this time was recorded by an earlier run of this server, which then applied it.
    fn has_written(&self, zxid: Zxid, time_ms: i64) -> bool {
        let Some(Shared { written, .. }) = self.0.as_deref() else {
            return true;
        };
        let was_written = written.zxid.is_none_or(|last| zxid <= last);
        was_written && time_ms < written.started_ms
    }

    /// Writes what is queued, and ends the thread. Waits for the disk.
    pub fn close(&self) {
        let Some(shared) = &self.0 else {
            return;
        };
        if let Some(writer) = shared.writer.lock().take()
            && shared.queue.send(Message::End).is_ok()
            && writer.join().is_err()
        {
            tracing::error!("the audit log thread has failed");
        }
    }
}

struct Writer {
    records: Receiver<Message>,
    queued_bytes: Arc<AtomicUsize>,
    lost: Arc<Lost>,
    clock: Arc<dyn Clock>,
    files: Files,
    complained_ms: Option<i64>,
}

impl Writer {
    fn run(mut self) {
        let mut batch = Batch::default();
        loop {
            // All have gone without a word: a server that was dropped.
            let Ok(first) = self.records.recv() else {
                return;
            };
            let mut count = 0;
            let mut next = Some(first);
            let mut is_over = false;
            while let Some(message) = next {
                match message {
                    Message::Record(record, bytes) => {
                        let is_failure = record.result == Outcome::Failure;
                        self.files
                            .add(&mut batch, is_failure, |out| record.write(out));
                        self.queued_bytes.fetch_sub(bytes, Relaxed);
                        count += 1;
                    }
                    Message::End => is_over = true,
                }
                next = match is_over || batch.bytes() >= BATCH_BYTES {
                    true => None,
                    false => self.records.try_recv().ok(),
                };
            }
            self.write(&mut batch, count);
            if is_over {
                return;
            }
        }
    }

    fn write(&mut self, batch: &mut Batch, count: u64) {
        let mut lost = 0;
        for is_failure in [false, true] {
            let dropped = self.lost.of(is_failure).swap(0, Relaxed);
            if dropped > 0 {
                let record = Record::of_lost(self.clock.wall_ms(), dropped);
                self.files.add(batch, is_failure, |out| record.write(out));
            }
            lost += dropped;
        }
        if let Err(error) = self.files.write(batch) {
            self.lost.others.fetch_add(lost + count, Relaxed);
            let now_ms = self.clock.wall_ms();
            if self
                .complained_ms
                .is_none_or(|last| (now_ms - last).abs() >= COMPLAINT_MS)
            {
                self.complained_ms = Some(now_ms);
                let path = self.files.path().display();
                tracing::error!(%error, lost = lost + count, "cannot write the audit log {path}: records are being lost");
            }
        }
    }
}

#[cfg(test)]
mod tests;
