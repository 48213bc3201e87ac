//! The audit log, which records changes, failed authentication and administrative actions.
//!
//! Each line is a JSON object with ZooKeeper's fields and operation names. One server records each
//! event: the client's server, or the leader for time-triggered events. Records never contain data
//! or secrets.
//!
//! Requests never wait for the audit log: records pass through a bounded queue to a dedicated
//! thread. Records dropped because the queue or the disk is full are counted, and a later line
//! reports the count.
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

use crate::config::{AuditConfig, Config};
use crate::system::clock::Clock;
use files::{Batch, Files};

/// Queue limits: enough records for one second on a busy server, with `QUEUE_BYTES` capping their
/// memory.
const QUEUE_RECORDS: usize = 32_768;
const QUEUE_BYTES: usize = 16 << 20;
/// Failure records are dropped once the queue reaches this size, which holds fewer than
/// `QUEUE_RECORDS` of the smallest records.
const QUEUE_BYTES_FOR_FAILURES: usize = QUEUE_BYTES / 4;
/// The size at which a batch of records is written.
const BATCH_BYTES: usize = 64 << 10;
/// Minimum interval between logged write errors, since a disk can stay full for a long time.
const COMPLAINT_MS: i64 = 60_000;

/// The default path, relative to the data directory.
pub(crate) const DEFAULT_FILE: [&str; 2] = ["audit", "audit.log"];

/// The audit log is enabled but cannot be opened, which prevents startup.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the audit log {} ({source}): make its directory writable, or set quorate.auditLog", path.display())]
pub struct AuditError {
    pub path: PathBuf,
    pub source: std::io::Error,
}

/// A handle to the audit log. Clones share one writer. The default value is disabled.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<Shared>>);

struct Shared {
    queue: SyncSender<Message>,
    queued_bytes: Arc<AtomicUsize>,
    lost: Arc<Lost>,
    clock: Arc<dyn Clock>,
    /// Prevents duplicate records when the Raft log is replayed at startup.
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

/// The extent of the records written before this process started.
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
    pub(crate) fn new(config: &Config, clock: &Arc<dyn Clock>) -> Result<Self, AuditError> {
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

    /// Returns true if auditing is enabled. Callers can otherwise skip building a record.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Queues a record if auditing is enabled. Never blocks. A record without a timestamp gets the
    /// current time.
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

    /// Returns true if an earlier run of this server already applied and recorded the command, or
    /// if auditing is disabled.
    fn has_written(&self, zxid: Zxid, time_ms: i64) -> bool {
        let Some(Shared { written, .. }) = self.0.as_deref() else {
            return true;
        };
        let was_written = written.zxid.is_none_or(|last| zxid <= last);
        was_written && time_ms < written.started_ms
    }

    /// Writes the queued records and stops the writer thread. Blocks on disk I/O.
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
            // All senders are gone: the server was dropped without a shutdown.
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
